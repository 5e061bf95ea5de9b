// This file writes the line of an event.

package ledger

import (
	"context"
	"log/slog"
	"strings"

	"github.com/swactor/provisioning"
	"github.com/swactor/provisioning/cmd/provisiond/internal/remedies"
)

// logEvent logs an event with the name of its agent, which may be empty, and with a remedy if it waits for the operator.
// The remedy for a halt depends on the status of its group.
func logEvent(e provisioning.Event, group provisioning.GroupStatus, agent string) {
	if e.Kind == provisioning.EventStarted { // The rest names the Go interfaces of the backend.
		e.Reason, _, _ = strings.Cut(e.Reason, "; ")
	}
	logger := slog.Default()
	if remedy := remedies.ForEvent(e, group); remedy != "" {
		logger = logger.With("remedy", remedy)
	}
	// A group that follows its jobs changes its count and drops a slot for nearly every job.
	line := amended{Handler: logger.Handler(), isRoutine: e.Kind == provisioning.EventReaped || e.Kind == provisioning.EventUpdateAccepted && e.Group != ""}
	if agent != "" {
		line.last = []slog.Attr{slog.String("agent", agent)}
	}
	provisioning.LogEvents(slog.New(line))(e)
}

// amended is a handler that changes the line of one event.
type amended struct {
	slog.Handler
	isRoutine bool        // the line is logged at Debug
	last      []slog.Attr // follow the line's own, so that a search for "Ready node=" still finds it
}

func (a amended) Enabled(ctx context.Context, level slog.Level) bool {
	if a.isRoutine {
		level = slog.LevelDebug
	}
	return a.Handler.Enabled(ctx, level)
}

func (a amended) Handle(ctx context.Context, r slog.Record) error {
	r = r.Clone()
	if r.AddAttrs(a.last...); a.isRoutine {
		r.Level = slog.LevelDebug
	}
	return a.Handler.Handle(ctx, r)
}

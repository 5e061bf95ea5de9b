// This file logs stops and starts to slog.Default. To the controller a stopped machine is a ready node, so
// no event shows them. The keys are those of provisioning.LogEvents, so that one search finds all lines of a node.

package reserve

import (
	"errors"
	"log/slog"
	"time"

	"github.com/swactor/provisioning"
)

// The reasons for which a new term gives a machine up.
var (
	errUnfinished = errors.New("its stop was interrupted, or its stop or start has failed")
	errUnwanted   = errors.New("its lease is over, or the group has no reserve any more")
)

func logOf(key provisioning.ExternalKey) *slog.Logger {
	return slog.With("node", key.Node, "attempt", uint64(key.Attempt))
}

// logBegin takes Stopping or Starting as call, and so does logEnd.
func logBegin(key provisioning.ExternalKey, call State) {
	logOf(key).Info(string(call) + " a machine of the reserve")
}

func logEnd(key provisioning.ExternalKey, call State, took time.Duration, err error) {
	verb, done := "stop", "stopped"
	if call == Starting {
		verb, done = "start", "started"
	}
	if err != nil {
		logOf(key).Warn("cannot "+verb+" a machine of the reserve", "took", took, "error", err)
		return
	}
	logOf(key).Info(done+" a machine of the reserve", "took", took)
}

func logGivenUp(key provisioning.ExternalKey, why error) {
	logOf(key).Warn("giving up a machine of the reserve", "reason", why)
}

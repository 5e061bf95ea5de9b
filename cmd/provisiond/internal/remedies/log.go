// This file adds a remedy to what the library logs by itself.

package remedies

import (
	"context"
	"errors"
	"log/slog"
	"sync"

	"github.com/swactor/provisioning/internal/supervise/outputs"
)

const largeOutputs = "to get the outputs, raise task.maxOutputsGB and run provisiond reload; " +
	"to give them up, run provisiond cancel GROUP, and meanwhile provisiond drain -force SLOT"

// Logger returns the logger for one controller. It logs outputs above their limit once for each slot, although a machine
// sends them again every few seconds.
func Logger(next *slog.Logger) *slog.Logger { return slog.New(handler{next.Handler(), new(sync.Map)}) }

type handler struct {
	slog.Handler
	told *sync.Map // has the name of each slot
}

func (h handler) WithAttrs(attrs []slog.Attr) slog.Handler {
	return handler{h.Handler.WithAttrs(attrs), h.told}
}

func (h handler) WithGroup(name string) slog.Handler {
	return handler{h.Handler.WithGroup(name), h.told}
}

func (h handler) Handle(ctx context.Context, r slog.Record) error {
	slot, isTooLarge := "", false
	for attr := range r.Attrs {
		if err, is := attr.Value.Any().(error); is && errors.Is(err, outputs.ErrTooLarge) {
			isTooLarge = true
		} else if attr.Key == "node" {
			slot = attr.Value.String()
		}
	}
	if isTooLarge {
		if _, isRepeated := h.told.LoadOrStore(slot, true); isRepeated {
			return nil
		}
		r = r.Clone()
		r.Add("remedy", largeOutputs)
	}
	return h.Handler.Handle(ctx, r)
}

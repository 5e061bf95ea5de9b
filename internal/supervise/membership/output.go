// This file lets provisiond keep the output of health checks from some readers of its status page.

package membership

import "context"

type hidesOutputKey struct{}

// HideOutput marks the context of a request to a status.Page, whose answer then lacks what health checks have printed.
func HideOutput(ctx context.Context) context.Context {
	return context.WithValue(ctx, hidesOutputKey{}, true)
}

// HidesOutput reports whether a context has the mark of [HideOutput].
func HidesOutput(ctx context.Context) bool { return ctx.Value(hidesOutputKey{}) != nil }

// This file lets package kube choose the words of a manager, which has no such setting.

package seam

import (
	"context"

	"github.com/swactor/provisioning/internal/conditions/wording"
)

type wordingKey struct{}

// WithWording returns a context for clusters.Open whose manager writes for r.
func WithWording(ctx context.Context, r wording.Reader) context.Context {
	return context.WithValue(ctx, wordingKey{}, r)
}

// WordingOf returns the argument of [WithWording], or [wording.GoService].
func WordingOf(ctx context.Context) wording.Reader {
	if r, has := ctx.Value(wordingKey{}).(wording.Reader); has {
		return r
	}
	return wording.GoService
}

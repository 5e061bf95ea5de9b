// Package lookup lets a backend ask for the next call of LookupEndpoint before it is due.
//
// The controller polls for the address of a machine, at intervals of seconds that grow with the boot. phonehome
// learns at once that a machine has booted, but has no sink before the bootstrap. So the executor puts a function
// into the context of each look-up, which also passes through the wrappers of a backend.
package lookup

import "context"

type key struct{}

// WithHurry returns a context for a look-up. hurry must not block, and may be called after the look-up has ended.
func WithHurry(ctx context.Context, hurry func()) context.Context {
	return context.WithValue(ctx, key{}, hurry)
}

// Hurry returns the function that makes the next look-up due, or nil.
func Hurry(ctx context.Context) func() {
	hurry, _ := ctx.Value(key{}).(func())
	return hurry
}

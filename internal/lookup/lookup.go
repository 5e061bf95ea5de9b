// Package lookup lets a backend ask for the next call of LookupEndpoint before it is due. It also has the
// placeholder for a machine without an address.
//
// The controller polls for the address of a machine, at intervals of seconds that grow with the boot. phonehome
// learns at once that a machine has booted, but has no sink before the bootstrap. So the executor puts a function
// into the context of each look-up, which also passes through the wrappers of a backend.
package lookup

import (
	"context"
	"strings"
)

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

// Placeholder returns the host that lets the machine of a token start without an address. It stays on record.
func Placeholder(token string) string { return token + placeholderDomain }

const placeholderDomain = ".invalid"

// IsPlaceholder reports whether host is the [Placeholder] of a key. It computes no token for a real address.
func IsPlaceholder[Key interface{ Token() string }](host string, key Key) bool {
	token, found := strings.CutSuffix(host, placeholderDomain)
	return found && token == key.Token()
}

// AddressUser is a tenant whose machines get the addresses of other machines.
type AddressUser interface {
	// NeedsAddressesOf reports whether the new machines of a group must wait for a real address.
	NeedsAddressesOf(group string) bool
}

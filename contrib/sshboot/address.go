// This file chooses the address at which the controller reaches a machine.

package sshboot

import "cmp"

// AddressKind says which address of a machine the controller connects to. The zero
// value takes the first that the machine has, in the order public, private, IPv6.
type AddressKind string

// The kinds of addresses.
const (
	PublicAddress  AddressKind = "public"  // IPv4
	PrivateAddress AddressKind = "private" // in a private network
	IPv6Address    AddressKind = "ipv6"

	// PreferPrivateAddress is the private address, or else what the zero value takes.
	PreferPrivateAddress AddressKind = "prefer-private"
)

// Valid reports whether k is zero or one of the constants.
func (k AddressKind) Valid() bool {
	return k == "" || k == PublicAddress || k == PrivateAddress || k == IPv6Address || k == PreferPrivateAddress
}

// Choose returns the address of this kind. An address that the machine lacks is empty.
// Only the zero kind and PreferPrivateAddress fall back to another one.
func (k AddressKind) Choose(public, private, ipv6 string) string {
	switch k {
	case PublicAddress:
		return public
	case PrivateAddress:
		return private
	case IPv6Address:
		return ipv6
	case PreferPrivateAddress:
		return cmp.Or(private, public, ipv6)
	}
	return cmp.Or(public, private, ipv6)
}

// This file chooses the address by which a provider lists a machine. The service itself never connects to one.

package providers

import "github.com/swactor/provisioning/contrib/sshboot"

// checkAddress checks the key "address", which chooses the address of a machine that the others get. A kind
// that the machines cannot have would leave each of them without any.
func checkAddress(c Checker, kind sshboot.AddressKind, noPublicAddress bool) {
	switch {
	case !kind.Valid() || kind == sshboot.PreferPrivateAddress:
		c.Fault("address", "is not a kind of address; write private, public or ipv6")
	case kind == sshboot.PublicAddress && noPublicAddress:
		c.Fault("address", "is public, and noPublicAddress rents machines without one; write private")
	}
}

// addressOf returns the key "address", and false for a kind of provider that lacks it.
func addressOf(s Settings) (sshboot.AddressKind, bool) {
	switch s := s.(type) {
	case *Azure:
		return s.Address, true
	case *EC2:
		return s.Address, true
	case *GCE:
		return s.Address, true
	case *Hetzner:
		return s.Address, true
	case *Libvirt:
		return s.Address, true
	case *OpenStack:
		return s.Address, true
	case *VSphere:
		return s.Address, true
	}
	return "", false
}

// NamesAddress reports whether the settings have the key "address".
func NamesAddress(s Settings) bool {
	kind, _ := addressOf(s)
	return kind != ""
}

// MayPreferPrivate reports whether the settings leave the kind of address open, and the machines may have a private one.
func MayPreferPrivate(s Settings) bool {
	if hetzner, is := s.(*Hetzner); is && len(hetzner.Networks) == 0 {
		return false
	}
	kind, hasKey := addressOf(s)
	return hasKey && kind == ""
}

// address returns the kind of address with which to open a provider.
func (in Inputs) address(s Settings) sshboot.AddressKind {
	kind, _ := addressOf(s)
	if !in.PrefersPrivate || !MayPreferPrivate(s) {
		return kind
	}
	if _, is := s.(*Hetzner); is { // a server may be listed before it has joined its networks, so wait for that
		return sshboot.PrivateAddress
	}
	return sshboot.PreferPrivateAddress
}

// ListsAddresses reports whether a provider is sure to list an address for each machine. The program of a [Command]
// need not, libvirt knows none in a bridged network without the guest agent, and vast.ai lists only a way in for SSH.
func ListsAddresses(s Settings) bool {
	switch s.(type) {
	case nil, *Command, *Libvirt, *VastAI:
		return false
	}
	return true
}

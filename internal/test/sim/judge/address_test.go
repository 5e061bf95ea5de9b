//go:build proof

// This file gives a machine with data a new address when it boots again, as DHCP or a public address may.

package judge

import (
	"slices"
	"strings"

	"github.com/stretchr/testify/require"

	"github.com/swactor/provisioning"
)

// newAddress is counted in verdict.seen.
const newAddress incident = "machine that boots with a new address"

// addresses are those that a machine has had. Programs keep the machines at the addresses that they were given, so a former
// address is represented by a machine that is gone.
type addresses struct {
	former  []*machine
	movedTo *machine // nil unless this is a former address
}

func (m *machine) host() string {
	return string(m.lease) + strings.Repeat("x", m.starts+len(m.former)) + ".test"
}

// changeAddress leaves the clients of a machine with an address at which nothing answers.
func (w *world) changeAddress(m *machine) {
	old := &machine{key: m.key, lease: m.lease, group: m.group, image: m.image, health: gone, addresses: addresses{m.former, m}}
	m.former = append(m.former, old)
	w.logf("%v has the address %s", m, m.host())
	w.verdict.seen[newAddress]++
	for _, client := range w.machines {
		if c := client.command; c != nil && slices.Contains(c.servers, m) {
			c.servers[slices.Index(c.servers, m)] = old
		}
	}
}

func (m *machine) isFormerAddress() bool { return m.movedTo != nil }

// at returns the machine or one of its former addresses, or nil if it has never had this one.
func (m *machine) at(host string) *machine {
	if m.host() == host {
		return m
	}
	if i := slices.IndexFunc(m.former, func(old *machine) bool { return old.host() == host }); i >= 0 {
		return m.former[i]
	}
	return nil
}

func (w *world) machineAt(host string) *machine {
	lease := strings.TrimRight(strings.TrimSuffix(host, ".test"), "x")
	m := w.leases[provisioning.ProviderLeaseID(lease)]
	if m == nil || m.at(host) == nil {
		require.FailNow(w.t, "no machine has had this address", host)
	}
	return m.at(host)
}

// peersOf returns the machines in a member's list of its own group. A database knows them by name, whatever their addresses.
func (w *world) peersOf(m *machine) []*machine {
	peers := w.machinesIn(m.model.Own)
	for i, peer := range peers {
		if peer.isFormerAddress() {
			peers[i] = peer.movedTo
		}
	}
	return peers
}

// hasOldAddress reports whether the last list of a machine has an address that is no longer in use.
func (w *world) hasOldAddress(m *machine) bool {
	return slices.ContainsFunc(slices.Concat(w.machinesIn(m.model.Own), w.machinesIn(m.model.Needed)), (*machine).isFormerAddress)
}

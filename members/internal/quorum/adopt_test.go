package quorum_test

import (
	"testing"

	"github.com/stretchr/testify/require"
	"github.com/swactor/provisioning"
	"github.com/swactor/provisioning/internal/core/lifecycle"
	"github.com/swactor/provisioning/members/internal/group"
)

// recordOf returns the record of a slot, as far as a return depends on it.
func recordOf(s *scene, m member) *lifecycle.Node {
	h := m.in(s)
	if s.ByKey[h.Key] == nil {
		return &lifecycle.Node{Phase: lifecycle.Vacant}
	}
	return &lifecycle.Node{Key: h.Key, Phase: lifecycle.Up, Doubt: h.Doubt, Machine: lifecycle.Machine{Lease: h.Lease}}
}

// M16. The forgotten machine of a is newer than the first members, and older than their successors.
func TestWhichForgottenMachineReturns(t *testing.T) {
	returns := func(s *scene) bool {
		returns, _ := s.JudgeReturn(a.key(55), recordOf(s, a))
		return returns
	}
	check(t, returns, nil, rows[bool]{
		{"the machine on record is gone", steps{a.isUnlisted}, true},
		{"the machine on record exists", steps{leaveCommand}, false},
		{"the record is later news", steps{a.isNew, a.serves, a.isUnlisted}, false},
		{"the record is no older", steps{a.rents(55), a.serves, a.isUnlisted}, false},
		{"an old store has its slot as vacant", steps{a.isGone, oldStore}, true},
		{"a sound store has it so", steps{a.isGone}, false},
		{"the old store has got as far as its attempt", steps{a.isGone, b.rents(55), b.serves, serviceRestarts, oldStore}, false},

		{"the others can do without it", steps{a.isNew}, false},
		{"one healthy older member is enough for that", steps{a.isNew, c.fails, twoMinutes}, false},
		{"they lack its shards", steps{a.isNew, leaveCommand}, true},
		{"most of them are gone", steps{a.isNew, b.isUnlisted}, true},
		{"most of them were forgotten", steps{a.isNew, b.isAdopted}, true},
		{"most of them have no data", steps{a.isNew, b.isNew}, true},
		{"none of them is older", steps{a.isNew, b.rents(55), b.serves, c.rents(55), c.serves}, true},
		{"none of them is healthy", steps{a.isNew, b.fails, c.fails, twoMinutes}, true},
	})
}

// M16. The successor is destroyed for it.
func TestAForgottenMachineDisplacesOnlyAnEmptySuccessor(t *testing.T) {
	displaces := func(s *scene) bool {
		returns, beatsNone := s.JudgeReturn(a.key(55), recordOf(s, a))
		require.Equal(s.t, returns, beatsNone)
		return returns
	}
	check(t, displaces, steps{leaveCommand}, rows[bool]{
		{"it has never started", steps{a.isNew, a.isSilent}, true},
		{"it says that it has never caught up", steps{a.copies, a.isUnproven}, true},
		{"it has served", steps{a.isNew, a.serves}, false},
		{"it may have caught up in silence", steps{a.copies, a.isSilent, soon}, false},
		{"it has no script that could tell", steps{a.isNew, a.hasNoScript}, false},
		{"it was taken back itself", steps{a.isNew, a.isAdopted}, false},
		{"it has just begun to found", steps{neverUp, a.copies}, false},
		{"a later machine may have another database", steps{a.isNew, b.isNew, b.serves}, false},
		{"that later machine was forgotten too", steps{a.isNew, b.isNew, b.serves, b.isAdopted}, true},
	})
}

// M16
func TestAForgottenMachineAndASlotThatRents(t *testing.T) {
	var record lifecycle.Node
	renting := func(*scene) { record = lifecycle.Node{Key: a.key(110), Phase: lifecycle.Renting} }
	inFlight := func(*scene) { record.Create.InFlight = true }
	returns := func(s *scene) bool {
		returns, _ := s.JudgeReturn(a.key(55), &record)
		return returns
	}
	check(t, returns, steps{leaveCommand, a.isGone, renting}, rows[bool]{
		{"no machine is on its way", nil, true},
		{"a create is in flight", steps{inFlight}, false},
		{"a create may have succeeded", steps{func(*scene) { record.Create.Unclear = true }}, false},
		{"a machine only lacks its address", steps{func(*scene) { record.Machine.Lease = "vm" }}, false},
		{"the create is older than the forgotten machine", steps{inFlight, func(*scene) { record.Key = a.key(10) }}, true},
	})
}

// M16
func TestTwoForgottenMachinesContestASlot(t *testing.T) {
	s := &scene{t: t}
	s.play(size(3), c.hasOrphan(57))
	contested := func(forgotten ...provisioning.ExternalKey) string { return string(s.ContestedSlot(forgotten)) }
	require.Empty(t, contested(a.key(55), b.key(56), c.key(57)), "each slot has one")
	require.Equal(t, "b", contested(a.key(55), b.key(56), b.key(58)))
	require.Equal(t, "b", contested(b.key(56), b.key(56)), "two machines may have the same key")
	require.Equal(t, "c", contested(c.key(58)), "the other one is an orphan already")
}

// M16
func TestWhichForgottenMachineIsExpectedBack(t *testing.T) {
	unheard := all(a.isSilent, serviceRestarts)
	check(t, func(s *scene) bool { return s.IsExpectedBack(a.key(55)) }, nil, rows[bool]{
		{"the machine on record may be gone", steps{unheard}, true},
		{"a list would have shown that by now", steps{unheard, after(group.SilenceTime)}, false},
		{"the machine on record reports", steps{b.isSilent, serviceRestarts}, false},
		{"the machine on record is no older", steps{a.rents(55), unheard}, false},

		{"it follows one that has returned", steps{a.isNew, b.isAdopted}, true},
		{"none has returned", steps{a.isNew, b.isNew}, false},
		{"its slot has a member", steps{leaveCommand, b.isAdopted}, false},
		{"its slot has taken another back", steps{a.isNew, a.isAdopted, b.isAdopted}, false},
		{"the others can replace it", steps{size(5), a.isNew, b.isAdopted}, false},
		{"a later machine may have another database", steps{a.isNew, b.isAdopted, c.isNew, c.serves}, false},
	})
}

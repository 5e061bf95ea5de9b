// This file says which slots of a task are to have machines (M14). WantsSlots says whether the task needs any. The gang then
// chooses the count for ranks, and SlotsOfShares for shares. For example, once the store has share 1 of 3 as done, the group
// gets a Count of 3 with 1 in Except, so that only that machine goes.

package task

import (
	"time"

	"github.com/swactor/provisioning/members/internal/clock"
	"github.com/swactor/provisioning/members/internal/gang"
	"github.com/swactor/provisioning/members/internal/group"
)

// WantsSlots reports whether the task needs machines. As a rule it needs none if it is over, or waits for the machines of its
// last run to go. decided is false while the count has to stay as it is, for example until the store has the result. owesCancel
// says that a cancellation has yet to reach the memo.
func (t *Task) WantsSlots(isServed, owesCancel bool) (needs, decided bool) {
	switch {
	case t.Version == "": // the shape lacks the group, but the service may be about to offer it
		return false, isServed && t.HasHadAdoptTime()
	case t.HasUnknownProgram():
		return false, !t.mayRunUnknown() || t.Run.KeepsNone && t.IsRunStored()
	case t.Run.Over && t.Ranks != nil && len(t.IdleSlots()) > 0:
		return true, false
	}
	needs = !t.Run.Over && !t.Run.Clearing
	isAboutToEnd := needs && (t.isOverdue() || owesCancel || t.Run.isCanceling())
	return needs, t.IsCurrent() && t.IsRunStored() && !isAboutToEnd
}

// isStarved reports whether shares have waited for a needed group for as long as a boot may take. They then give their
// machines back until that group is up, or a head that never works would keep all of them billed.
func (t *Task) isStarved() bool {
	return t.Ranks == nil && t.starved.HasRun(max(t.BootTimeout, group.LeastCatchUpTime), t.Now)
}

// SlotsOfShares returns the Count and Except of the group. A share has a slot until the store has it as over.
func (t *Task) SlotsOfShares(needs bool) (count int, except []int) {
	idle := t.IdleSlots()
	if !needs && len(idle) == 0 || t.isStarved() {
		return 0, nil
	}
	count = t.Count
	for i := range count {
		if (!needs || t.StoredRun.isOver(i)) && !idle[i] {
			except = append(except, i)
		}
	}
	// Exceptions at the end lower the count instead, as in ClusterShape.Release.
	for len(except) > 0 && except[len(except)-1] == count-1 {
		count--
		except = except[:len(except)-1]
	}
	return count, except
}

func (t *Task) WantsMachines() (d group.Demand) {
	d.Needs, d.IsDecided = t.WantsSlots(t.IsServed, t.Keeper.OwesCancel())
	return d
}

// ChooseCount returns the count that the group is to have, and whether it has to be set.
func (t *Task) ChooseCount(d group.Demand, now clock.Instant, wall time.Time) (r group.Resize, isDue bool) {
	if t.Ranks != nil {
		return t.Ranks.ChooseCount(d, now, wall)
	}
	r.Count, r.Except = t.SlotsOfShares(d.Needs)
	return r, d.IsDecided && t.DiffersFromShape(r)
}

// IsAtSize reports whether so many slots are what the task wants in the end. It allows for the shares that are over, and for
// the machines that are kept for the next run.
func (t *Task) IsAtSize(slots int, d group.Demand) bool {
	if t.Count > 0 && (t.Run.Clearing || !t.IsPresentRun()) {
		return false
	}
	idle := len(t.IdleSlots())
	switch {
	case !d.Needs || t.Run.Over:
		return slots == idle && (d.IsDecided || idle > 0)
	case t.Ranks != nil:
		return slots == t.Count
	}
	return slots >= t.Count-len(t.OverSlots(&t.StoredRun))
}

// AsGang returns the gang of the ranks, or nil for shares. Only ranks are rented together, and can rest.
func (t *Task) AsGang() *gang.Gang { return t.Ranks }

func (t *Task) Rests() bool           { return t.Ranks != nil && t.Ranks.Rests() }
func (t *Task) RestsForBadSpec() bool { return t.Ranks != nil && t.Ranks.RestsForBadSpec() }

func (t *Task) EndRest() {
	if t.Ranks != nil {
		t.Ranks.EndRest()
	}
}

func (t *Task) EndRestSoon() {
	if t.Ranks != nil {
		t.Ranks.EndRestSoon()
	}
}

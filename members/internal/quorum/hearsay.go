// This file lets the living members say what has become of a member that only an old store still has (M23).
//
// Suppose that db-1 has replaced db-0 since the backup. The restored store waits for db-0, which no longer exists, and its provider
// needs a quarter of an hour to confirm that. Meanwhile the database would seem to be down, and its clients would get the old address.
// But db-1 still has the list that it got from the lost store, and that does not name db-0.
//
// We call such a list an echo, and what the echoes say hearsay. lookAtHearsay collects them, and fateByHearsay reads them. A member
// that has handed over gets its turn back. One that has left, and that the provider does not list, is dismissed: the controller
// forgets it without a destroy.

package quorum

import (
	"fmt"
	"slices"
	"time"

	"github.com/swactor/provisioning"
	"github.com/swactor/provisioning/members/internal/clock"
	"github.com/swactor/provisioning/members/internal/group"
	"github.com/swactor/provisioning/members/internal/machine"
)

// catchUpTime is how long after the resume nobody is called about unlisted members; see catchesUp. It is well above the time in
// which the lists of a provider confirm that a machine is gone.
const catchUpTime = 30 * time.Minute

// fate is what the living members say about an unheard one.
type fate uint8

const (
	unknownFate fate = iota // they still count on it, or disagree, or are too few
	hasHandedOver
	hasLeft
)

// hearsay is what this process has made of the lists that the members had at its start.
type hearsay struct {
	resumed clock.Stopwatch // the controller is neither held nor paused for its store
	reader  group.EchoReader
	echoes  []group.Echo // of the healthy members; empty unless those are a majority
}

// isOnlyOnRecord reports whether this process has a machine only from a store that is known to be old, and has never heard from
// it.
func (q *Quorum) isOnlyOnRecord(m *machine.Machine) bool {
	isOfEarlierProcess := m.Contact.IsInherited() || m.Attempt() <= q.FirstNewest // its address may have been looked up only now
	return q.MayBeOld && m.Scripted && isOfEarlierProcess && !m.Contact.IsHeard()
}

// isUnaccountedFor reports whether hearsay has to tell what has become of a machine. That is so if it is only on record, unless
// the store already has it on its way out and its provider still lists it.
func (q *Quorum) isUnaccountedFor(m *machine.Machine) bool {
	hasHandedOver := q.TurnHolder() == m && q.Memo.Turn.HandedOver
	isOnItsWay := m.Leave.Forfeited || m.Leave.WasLetGo || hasHandedOver
	return q.isOnlyOnRecord(m) && (!isOnItsWay || m.HasVanished)
}

// lookAtHearsay reads the lists that the healthy members had at the start of this process, and updates the memo by them. One
// member may have an old list, but no list changes without a majority of those in it. So the echoes count only if they come
// from a majority of the members that they have as up.
func (q *Quorum) lookAtHearsay() {
	h := &q.hearsay
	h.resumed.Set(!q.Doubted && !q.Held, q.Now)
	h.echoes = nil
	if !h.resumed.Runs || !slices.ContainsFunc(q.Machines, q.isUnaccountedFor) {
		return
	}
	voters := 0
	for _, m := range q.Machines {
		if !m.Passes(q.Now) || m.Contact.FirstList() == "" {
			continue
		}
		if echo := h.reader.Read(q.View, m.Contact.FirstList()); echo.States != nil {
			h.echoes = append(h.echoes, echo)
			voters = max(voters, echo.CountUp())
		}
	}
	if len(h.echoes) <= voters/2 || !q.HasListened(machine.ReportLife) {
		h.echoes = nil
	}

	// Both steps go by the echoes, so they come after those are settled.
	q.noteForgottenHandover()
	for _, m := range q.departed() {
		q.Memo.Dismissed = max(q.Memo.Dismissed, m.Attempt())
	}
}

// fateByHearsay returns what has become of a member. The result is unknownFate unless all echoes agree.
func (q *Quorum) fateByHearsay(m *machine.Machine) fate {
	if len(q.hearsay.echoes) == 0 || !q.isUnaccountedFor(m) {
		return unknownFate
	}
	said := q.fateIn(q.hearsay.echoes[0], m)
	if slices.ContainsFunc(q.hearsay.echoes, func(e group.Echo) bool { return q.fateIn(e, m) != said }) {
		return unknownFate
	}
	return said
}

// fateIn returns what one list says about a member. A list that lacks the member may be from before that joined. This is ruled
// out if the list has a younger machine. Otherwise the group has to have shrunk since, which the present count must bear out.
func (q *Quorum) fateIn(e group.Echo, m *machine.Machine) fate {
	hasShrunk := m.HasServed() && len(e.States) >= q.Slots
	switch state, isNamed := e.States[m.Attempt()]; {
	case state == machine.Leaving:
		return hasHandedOver
	case !isNamed && (e.Newest > m.Attempt() || hasShrunk):
		return hasLeft
	}
	return unknownFate
}

// handedOver returns a member that the lost store has let go, or nil. A list shows a member as leaving only after its hand-over.
func (q *Quorum) handedOver() *machine.Machine {
	for _, m := range q.Machines {
		if q.fateByHearsay(m) == hasHandedOver && !m.HasVanished {
			return m
		}
	}
	return nil
}

// takeHandedOver returns the result of handedOver as a list, if that member has yet to begin to leave.
func (q *Quorum) takeHandedOver() []*machine.Machine {
	if m := q.handedOver(); m != nil && !m.Leaves() {
		return []*machine.Machine{m}
	}
	return nil
}

// noteForgottenHandover gives the result of handedOver its turn back, with the hand-over done, because it has stopped and
// cannot repeat its leave command. All later checks of stage.go still apply, so its disk stays until the others work without
// it.
func (q *Quorum) noteForgottenHandover() {
	m := q.handedOver()
	if m == nil || !m.Leaves() {
		return
	}
	if holder := q.TurnHolder(); holder != nil && holder != m {
		return
	}
	q.Memo.Turn = group.Turn{Attempt: m.Attempt(), HandedOver: true}
	if q.Switchover {
		q.noteTurn(m)
	}
}

// departed returns the members that do not report, that their provider does not list, and that have left according to the others.
func (q *Quorum) departed() []*machine.Machine {
	if len(q.hearsay.echoes) == 0 || q.Switchover && slices.ContainsFunc(q.Machines, q.lagsOnRecord) {
		return nil
	}
	mayExist := func(m *machine.Machine) bool { return !m.HasVanished || q.fateByHearsay(m) == unknownFate }
	return slices.DeleteFunc(slices.Clone(q.Machines), mayExist)
}

// Dismissed returns the departed members that the controller is to forget. All evidence may be wrong together, so the store first
// has to know that they must not be destroyed if they turn up again.
func (q *Quorum) Dismissed() []*machine.Machine {
	return slices.DeleteFunc(q.departed(), func(m *machine.Machine) bool { return m.Attempt() > q.Stored.Dismissed })
}

// MayBeDismissed reports whether a machine that no slot has may have been forgotten by mistake. It may then have the latest data.
func (q *Quorum) MayBeDismissed(key provisioning.ExternalKey) bool {
	return key.Attempt <= q.Memo.Dismissed
}

// lagsOnRecord reports whether a machine may have taken the place of a departed one, but is still booting on record. The controller
// would fill the empty slot meanwhile, and then retire a good member as one too many.
func (q *Quorum) lagsOnRecord(m *machine.Machine) bool {
	mayWork := m.Passes(q.Now) || !q.hearsay.resumed.HasRun(group.ListingTime, q.Now)
	return !m.WasReady && !m.HasVanished && !m.Leaves() && mayWork
}

// AwaitsHearsay reports whether the machines keep the lists that they have, because those may be better than ours.
func (q *Quorum) AwaitsHearsay() bool {
	return !q.hearsay.resumed.HasRun(group.ListingTime, q.Now) && slices.ContainsFunc(q.Machines, q.isUnaccountedFor)
}

// catchesUp reports whether an outage may be only apparent, because an old store has members that are long gone. If the lists
// of the others cannot settle that, those of the provider will, so nobody has to be called.
func (q *Quorum) catchesUp() bool {
	if !q.MayBeOld || q.hearsay.resumed.HasRun(catchUpTime, q.Now) {
		return false
	}
	silent := q.silentInOutage()
	mayExist := func(m *machine.Machine) bool { return !m.IsGoneUnheard() }
	return len(silent) > 0 && !slices.ContainsFunc(silent, mayExist) && q.HasWorkingMember()
}

func (q *Quorum) describeCatchingUp() string {
	return fmt.Sprintf("The quorum %s catches up after a restore: the provider no longer lists %s, and further lists have to confirm that",
		q.ID, nameMachines(q.silentInOutage()))
}

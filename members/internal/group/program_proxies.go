// This file keeps requests away from the machines that a deploy has down (M20).
//
// A user of a group is another group that needs it, and its machines are proxies if all of them have a change command. A
// proxy drops a server before that gets SIGTERM, and has it back once it is healthy. Other users keep all addresses, because
// they would have to restart for new ones.
//
// Offer withdraws the servers of a batch from the list of a proxy, and enlist delays their stop until that list is applied,
// but for at most unlistTime.

package group

import (
	"slices"
	"time"

	"github.com/swactor/provisioning"
	"github.com/swactor/provisioning/members/internal/machine"
)

// unlistTime is how long a restart or a planned stop waits for the proxies.
const unlistTime = 20 * time.Second

// Proxy is a machine of a user, with the last list that it has applied.
type Proxy struct {
	attempt provisioning.NodeAttemptID
	applied string
}

// OffersLessTo reports whether a deploy of this group may withdraw addresses from the list of user.
func (v *View) OffersLessTo(user *View) bool {
	isDeploying := v.HasTrial() || len(v.Program.Permits) > 0
	mayWithdraw := v.Own != nil && isDeploying && !v.StartsTogether
	return mayWithdraw && user.FollowsLists()
}

// FollowsLists reports whether all machines have a change command. If their own hooks are not known, those of the program count.
func (v *View) FollowsLists() bool {
	lacksHook := func(m *machine.Machine) bool {
		hasFormerHooks := m.Report.HooksOf != "" && v.Programs[m.Report.HooksOf] == nil
		if v.Own != nil && (!m.Command.HasStarted() || hasFormerHooks) {
			return len(v.Own.Change) == 0
		}
		return !m.Changes
	}
	return len(v.Machines) > 0 && !slices.ContainsFunc(v.Machines, lacksHook)
}

// Offer returns s, the section of this group in a list, as user is to get it. A proxy sees the servers that are withdrawn as
// suspected, unless that would leave it without any address.
func (v *View) Offer(s Section, user *View) Section {
	s = v.withoutUnlisted(s, user)
	if !v.OffersLessTo(user) {
		return s
	}
	offer := Section{Group: s.Group, Members: slices.Clone(s.Members)}
	for i, member := range s.Members {
		m := v.ByKey[member.Key]
		switch isWithdrawn := m != nil && v.isWithdrawn(m); {
		case isWithdrawn && member.State == machine.Up:
			offer.Members[i].State = machine.Suspected
		case !isWithdrawn && slices.Contains(s.Faltering, member.Key.Attempt):
			offer.Faltering = append(offer.Faltering, member.Key.Attempt)
		}
	}
	if user.HostsOf(offer) == nil {
		return s
	}
	return offer
}

// isWithdrawn reports whether the proxies should send no requests to a machine, because a deploy has it down or is about to.
// It goes by the permit, which is stored, so a new process does not offer a stopped server while it waits for its report. It
// also covers a machine that the controller would suspect, but for the trial of its program.
func (v *View) isWithdrawn(m *machine.Machine) bool {
	_, hasPermit := v.permitOf(m)
	if !m.Passes(v.Now) {
		return hasPermit || v.IsSick(m) || m.Program.Track().Crashes > 1
	}
	mayBeStopping := m.Command.Stops() || m.Command.MayRestart()
	if !hasPermit {
		return false
	}
	return mayBeStopping || v.permits(&v.Program, m) && v.Kind.IsBehind(m)
}

// LaggingProxies returns the machines of a user that have yet to apply the offer for a section of this group.
func (v *View) LaggingProxies(s Section, user *View) (all []Proxy) {
	offer := v.Offer(s, user)
	if offer.equal(s) {
		return nil
	}
	isListed := slices.ContainsFunc(user.List.Sections, offer.equal)
	for _, u := range user.Machines {
		hasApplied := isListed && withoutHookMark(u.Report.Applied) == user.List.Version &&
			withoutHookMark(u.Listing.Sent()) == user.List.Version
		sendsRequests := u.Reports(user.Now) && u.RunsCommand()
		if user.MayYetReport(u) || sendsRequests && !hasApplied {
			all = append(all, Proxy{u.Attempt(), u.Report.Applied})
		}
	}
	return all
}

// enlist sets the place of each machine in the batch, which has positions in Machines. A machine that serves gets its turn to
// stop once the proxies have dropped it, or after unlistTime. The others in the batch get theirs at once, as do all in a
// group that restarts together.
func (v *View) enlist(batch []int, around Surroundings) {
	var serving []*machine.Machine
	for i, m := range v.Machines {
		switch {
		case !slices.Contains(batch, i):
			m.Program.Enlist(machine.NotInBatch)
		case v.restartsTogether(), !m.RunsCommand(), m.Program.Place() == machine.InTurn:
			m.Program.Enlist(machine.InTurn)
		default:
			m.Program.BeginUnlisting(v.Now)
			serving = append(serving, m)
		}
	}
	isOverdue := slices.ContainsFunc(serving, func(m *machine.Machine) bool { return m.Program.IsUnlistedFor(unlistTime, v.Now) })
	if len(serving) > 0 && !v.awaitsProxies(around.LaggingProxies(), isOverdue) {
		for _, m := range serving {
			m.Program.Enlist(machine.InTurn)
		}
	}
}

// awaitsProxies reports whether a stop has to wait for one of the lagging proxies. If isOverdue, it gives up on them, and
// remembers each as stuck until that applies another list. A broken change command would otherwise delay each batch. Having
// the present list shows nothing, because the same list returns after each batch.
func (v *View) awaitsProxies(lagging []Proxy, isOverdue bool) bool {
	if isOverdue {
		v.stuckProxies = lagging
	}
	return slices.ContainsFunc(lagging, func(p Proxy) bool { return !slices.Contains(v.stuckProxies, p) })
}

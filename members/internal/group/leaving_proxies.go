// This file keeps requests away from a server that leaves as planned (M19).
//
// A proxy is a machine that needs the group of the server, and follows its list with a change command, as a load balancer does.
// It learns of a new list only with its next report, and then needs time to reload. So the server leaves the lists at the moment
// that it is free to go, and its SIGTERM waits until the proxies have applied such a list. As in a deploy, the wait is limited to
// unlistTime; see program_proxies.go.

package group

import (
	"slices"

	"github.com/swactor/provisioning/internal/core/wait"
	"github.com/swactor/provisioning/members/internal/machine"
)

// AwaitProxies takes a machine out of the lists of its proxies, and reports whether its stop has to wait for them. Call it only
// once nothing else holds the machine. proxies are the groups that need this one, and follow their lists.
func (v *View) AwaitProxies(m *machine.Machine, proxies []*View) (waits bool) {
	if !slices.ContainsFunc(proxies, (*View).hasWorkingProxy) || !v.canHandRequestsOver(m) {
		return false
	}
	m.Departure.Unlist(v.Now)
	var lagging []Proxy
	for _, user := range proxies {
		for _, u := range user.Machines {
			if user.isWorkingProxy(u) && !user.hasAppliedListAfter(u, m.Departure.Unlisted().StartAt) {
				lagging = append(lagging, Proxy{u.Attempt(), u.Report.Applied})
			}
		}
	}
	return v.awaitsProxies(lagging, m.Departure.Unlisted().HasRun(unlistTime, v.Now))
}

// ProxyWait returns the cause of a hold for which AwaitProxies has asked.
func (v *View) ProxyWait(m *machine.Machine, why string) wait.Cause {
	left := unlistTime - v.Now.Since(m.Departure.Unlisted().StartAt)
	return wait.Cause{Reason: wait.Proxies, Detail: why, Until: v.WallIn(left)}
}

// canHandRequestsOver reports whether a wait would save any requests. The machine has to work, nothing may force it to go
// now, and another server has to stay.
func (v *View) canHandRequestsOver(m *machine.Machine) bool {
	canWait := m.Leave.Planned && !m.HasNotice()
	mayHaveHadSignal := m.Departure.IsReleased() || m.Leave.Busy
	works := m.Scripted && (m.Passes(v.Now) || v.MayYetReport(m))
	canServeOn := canWait && works && !mayHaveHadSignal
	stopsAsAWhole := v.Ends || v.HasRounds
	return canServeOn && !stopsAsAWhole && v.HasOtherServer(m)
}

// HasOtherServer reports whether another machine stays that can take the requests of m.
func (v *View) HasOtherServer(m *machine.Machine) bool {
	return slices.ContainsFunc(v.Machines, func(other *machine.Machine) bool {
		// A member of a quorum and a drained server stay until the group can spare them.
		stays := !other.Leaves() || v.KeepsData || v.IsDrainedAtWork(other)
		serves := other.Passes(v.Now) || v.settledStateOf(&other.Node) == machine.Up
		return other != m && stays && serves
	})
}

func (v *View) hasWorkingProxy() bool { return slices.ContainsFunc(v.Machines, v.isWorkingProxy) }

// isWorkingProxy reports whether a machine of this group may be sending requests, and is not about to be stopped itself.
func (v *View) isWorkingProxy(m *machine.Machine) bool {
	isInService := !m.Leaves() || v.IsHeld(&m.Node)
	return isInService && (v.MayYetReport(m) || m.Reports(v.Now) && m.RunsCommand())
}

// withoutUnlisted returns the section s of a quorum as the group user is to see it. If the holder of the turn waits for its
// proxies, they see it as leaving, unless that would leave them without an address.
//
// Only the proxies see that. The member may still have to give its turn back, and its peers would have removed it from their
// cluster by then.
func (v *View) withoutUnlisted(s Section, user *View) Section {
	if v.Memo.Turn.Attempt == 0 {
		return s
	}
	leaver := v.TurnHolder()
	if leaver == nil || !leaver.Departure.IsUnlisted() || !user.FollowsLists() {
		return s
	}
	offer := Section{Group: s.Group, Members: slices.Clone(s.Members)}
	for i, member := range s.Members {
		if member.Key == leaver.Key {
			offer.Members[i].State = machine.Leaving
		} else if slices.Contains(s.Faltering, member.Key.Attempt) {
			offer.Faltering = append(offer.Faltering, member.Key.Attempt)
		}
	}
	if user.HostsOf(offer) == nil {
		return s
	}
	return offer
}

// This file gives a group the rules and the options of its edition. The table is in package internal/supervise/membership.

package members

import (
	"cmp"
	"maps"

	"github.com/swactor/provisioning"
	"github.com/swactor/provisioning/internal/supervise/membership"
)

// withOptions returns the group with the options that its edition turns on for its kind.
func (g Group) withOptions() Group {
	if !membership.RulesOf(g.Edition).SetsOptions {
		return g
	}
	g.Retained = g.Retained || g.Membership == Quorum
	if g.Task == nil { // a task counts its restarts, and its output travels with its reports
		g.RestartUnhealthy = g.RestartUnhealthy || g.Membership == ""
		g.SkipReports = true
	}
	return g
}

// inheritEdition gives a group that is only needed the rules of its newest user, whose work those rules protect.
func (t *tenant) inheritEdition(user *Group) {
	t.given.Edition = max(t.given.Edition, user.Edition)
	t.Rules = membership.RulesOf(t.given.Edition)
}

// setStopTimeout gives a rank that stays as much time for its checkpoint as a rank that leaves. It keeps that
// time for a shutdown too.
func (t *tenant) setStopTimeout(own provisioning.RetryPolicy) {
	t.drainTimeout = own.DrainTimeout
	if t.Rules.SetsOptions && t.isSized() {
		t.StopTimeout = cmp.Or(t.StopTimeout, max(own.DrainTimeout, 0))
	}
}

// limitDrains gives a rank that leaves no more time than those that stay, because they are billed while they wait for it. A
// DrainTimeout of the group itself stays as it is.
func (t *tenant) limitDrains(config *provisioning.ControllerConfig) {
	policy := config.GroupRetry[t.ID]
	if !t.Rules.StopsRanksAlike || t.gang == nil || policy.DrainTimeout != 0 {
		return
	}
	t.DrainLimit = min(t.DrainLimit, membership.StopTime(t.StopTimeout))
	policy.DrainTimeout = t.DrainLimit
	config.GroupRetry = maps.Collect(maps.All(config.GroupRetry))
	config.GroupRetry[t.ID] = policy
}

// This file gives a group the rules and the options of its edition. The table is in package internal/membership.

package members

import (
	"cmp"
	"maps"

	"github.com/swactor/provisioning"
	"github.com/swactor/provisioning/internal/membership"
)

// applyEdition sets the rules of a group that was given to New, and the options that suit its kind.
func (v *view) applyEdition() {
	if v.rules = membership.RulesOf(v.Edition); !v.rules.SetsOptions {
		return
	}
	v.Retained = v.Retained || v.Membership == Quorum
	if v.Task == nil { // a task counts its restarts, and its output travels with its reports
		v.RestartUnhealthy = v.RestartUnhealthy || v.Membership == ""
		v.SkipReports = true
	}
}

// inheritEdition gives a group that is only needed the rules of its newest user, whose work those rules protect.
func (v *view) inheritEdition(user *Group) {
	v.Edition = max(v.Edition, user.Edition)
	v.rules = membership.RulesOf(v.Edition)
}

// setStopTimeout gives a rank that stays as much time for its checkpoint as a rank that leaves. It keeps that
// time for a shutdown too.
func (v *view) setStopTimeout(own provisioning.RetryPolicy) {
	v.drainTimeout = own.DrainTimeout
	if v.rules.SetsOptions && v.isSized() {
		v.StopTimeout = cmp.Or(v.StopTimeout, max(own.DrainTimeout, 0))
	}
}

// limitDrains gives a rank that leaves no more time than those that stay, because they are billed while they wait for it. A
// DrainTimeout of the group itself stays as it is.
func (v *view) limitDrains(config *provisioning.ControllerConfig) {
	policy := config.GroupRetry[v.ID]
	if !v.rules.StopsRanksAlike || v.Membership != Gang || policy.DrainTimeout != 0 {
		return
	}
	v.drainLimit = min(v.drainLimit, membership.StopTime(v.StopTimeout))
	policy.DrainTimeout = v.drainLimit
	config.GroupRetry = maps.Collect(maps.All(config.GroupRetry))
	config.GroupRetry[v.ID] = policy
}

// This file passes the drain and the destroy of a machine with data to the turns of its group (M7, M17).

package members

import (
	"context"
	"errors"
	"time"

	"github.com/swactor/provisioning"
	"github.com/swactor/provisioning/internal/core/seam"
	"github.com/swactor/provisioning/internal/core/wait"
	"github.com/swactor/provisioning/members/internal/group"
	"github.com/swactor/provisioning/members/internal/machine"
)

// advanceMember says why a machine of a quorum has to stay, or lets it go. The concern about the machine has the exact reason.
func (dr *drains) advanceMember(key provisioning.ExternalKey, stop *seam.DrainStop) wait.Cause {
	dr.keeper.mu.Lock()
	defer dr.keeper.mu.Unlock()
	dr.roster.look()
	m := dr.ByKey[key]
	if m == nil {
		return group.Because(wait.OtherMembers, dr.Kind.Turns().WhyKeepStranger(key))
	}
	before := dr.Memo.Turn
	var hold wait.Cause
	if why := dr.whyMemberAwaitsProxies(m, stop); why != "" {
		hold = dr.ProxyWait(m, why)
	} else if stop != nil {
		hold = group.Because(wait.OtherMembers, dr.Kind.Turns().Prepare(m))
		stop.IsBlank = dr.Kind.Turns().HasNothingToMove(m)
	} else {
		hold = group.Because(wait.OtherMembers, dr.Kind.Turns().Advance(m))
	}
	if dr.Memo.Turn != before {
		dr.rouse()
	}
	return hold
}

// whyMemberAwaitsProxies is the last step in the turn of a member. With a leave command it does not wait, because clients could
// then go on writing to a member that has handed its data over.
func (dr *drains) whyMemberAwaitsProxies(m *machine.Machine, stop *seam.DrainStop) string {
	turns := dr.Kind.Turns()
	stage := dr.StageOf(m)
	if !dr.Needed || turns.HasLeaveCommand() || stage > group.HandsOver {
		return ""
	}
	if stage < group.HandsOver || !turns.MayGo(m) {
		m.Departure.Relist() // it stays for now, so its proxies may use it again
		return ""
	}
	if !stop.IsBefore(seam.DrainHook) && dr.awaitProxies(m) {
		return "it has its turn, and waits until its proxies have dropped it"
	}
	return ""
}

// LastWord is asked just before a machine with data is destroyed. Only a quorum objects, and only for a member. Any other
// machine has had its verdict in its drain, and later failures of members do not change that.
func (dr *drains) LastWord(ctx context.Context, key provisioning.ExternalKey) error {
	if dr.Kind.Turns() == nil {
		return nil
	}
	for !dr.hasHeardEnough(key) {
		select {
		case <-time.After(leastLookGap):
			if dr.isReplaced.Load() { // it will hear nothing more
				return errors.New("members: the settings of its group have just changed")
			}
		case <-ctx.Done():
			return context.Cause(ctx)
		}
	}
	dr.keeper.mu.Lock()
	defer dr.keeper.mu.Unlock()
	if m := dr.ByKey[key]; m != nil {
		return dr.answerDrain(key, group.Because(wait.OtherMembers, dr.Kind.Turns().Advance(m)))
	}
	return nil
}

// hasHeardEnough takes a look. It is false while a new process would keep a disk only because it has yet to hear the others.
func (dr *drains) hasHeardEnough(key provisioning.ExternalKey) bool {
	dr.keeper.mu.Lock()
	defer dr.keeper.mu.Unlock()
	if dr.controller == nil {
		return false
	}
	dr.roster.look()
	m := dr.ByKey[key]
	return m == nil || dr.HasListened(machine.ReportLife) || dr.Kind.Turns().MayGo(m)
}

// This file lets a group that goes altogether wait for the groups that need it (M13).
//
// Suppose that a teardown begins while a job runs on a worker, and will store its result in a broker. Both machines
// have to leave at once, so the drain of the broker is held until that of the worker is over. That comes before all
// other reasons to hold a drain, and a quorum has none of its own left then: when it goes altogether, it takes no turns
// and hands nothing over.
//
// The wait ends. It is only for machines that leave too, and each of their drains has its DrainTimeout. The time of
// such a drain stands still only by this same rule, and needs have no cycle.
//
// A change that can wait is held in the same way, until it ends no work (M19). If a deploy gives the broker a new image, the
// scaler gives its machines back after their jobs, and only then does the broker go. A full queue cannot hold it for ever,
// because a drained worker takes no new job.

package members

import (
	"maps"
	"slices"
	"time"

	"github.com/swactor/provisioning"
	"github.com/swactor/provisioning/internal/core/lifecycle"
	"github.com/swactor/provisioning/internal/core/wait"
	"github.com/swactor/provisioning/internal/supervise/needs"
	"github.com/swactor/provisioning/members/internal/clock"
	"github.com/swactor/provisioning/members/internal/group"
	"github.com/swactor/provisioning/members/internal/machine"
)

// removalTime is how long a scaler may take to deregister its agents after their drains. It does that once their
// machines are destroyed, which has no limit of its own.
const removalTime = 5 * time.Minute

// relations knows how a group stands to the groups that it needs, and to those that need it.
type relations struct {
	*base

	scaler     needs.User      // the other tenant of the group, if it follows the needs of the group
	hasExisted bool            // this process has seen the group in the shape, or with a machine
	removing   clock.Stopwatch // runs while a needed group waits only for the scaler to deregister its agents
}

func (rel *relations) succeed(was *relations) {
	rel.hasExisted = was.hasExisted
	rel.removing = was.removing
}

// goesAltogether reports whether the group is torn down, is removed, or has a count of 0. A count that another tenant
// or the renting of a gang has chosen says nothing. A quorum that the controller retains stays.
func (rel *relations) goesAltogether(driver *provisioning.ClusterDriver) bool {
	spec := driver.ShapeOf(rel.ID).Group(rel.ID)
	if spec == nil {
		return !driver.StatusOf(rel.ID).Retained
	}
	isEmptied := spec.Count <= len(spec.Except) && !rel.hasOtherTenant && rel.Count == 0
	return isEmptied && !driver.StatusOf(rel.ID).Retained
}

// whyAwaitUsers says why a machine has to stay for the groups that need it, if it has to. Its health does not matter,
// because a machine that is silent may still serve them. If it is dead, they stop waiting for it; see MayAnswerAgain.
func (rel *relations) whyAwaitUsers(key provisioning.ExternalKey) wait.Cause {
	if !rel.Needed {
		return wait.Cause{}
	}
	rel.keeper.mu.Lock()
	defer rel.keeper.mu.Unlock()
	driver := rel.controller.Driver()
	rel.Ends = rel.Ends || rel.goesAltogether(driver) // a new look would cost too much when a large group leaves
	record, _ := driver.Node(key.Node)
	n, isMember := machine.NodeOf(&record)
	if !isMember || n.Key != key || !rel.MayAwaitUsers(&n) {
		return wait.Cause{}
	}
	if rel.Awaited.Group == "" || rel.Awaited.FoundAt != rel.Now {
		rel.Awaited = rel.findUser(driver)
	}
	isRolledOut := !rel.Ends && n.Leave.Why == lifecycle.Replaced && !n.Leave.Requested
	if rel.Awaited.Group == "" && isRolledOut && driver.Paused() {
		return group.Because(wait.Paused, group.WhyPaused)
	}
	return group.Because(wait.Users, rel.Awaited.DescribeWait())
}

// findUser returns the first group that needs this one, and has not finished. It also times the removals of the scalers up to that one.
func (rel *relations) findUser(driver *provisioning.ClusterDriver) group.User {
	if task := rel.findRunningTask(); task != "" && !rel.Ends {
		return group.User{Group: task, FoundAt: rel.Now, IsTask: true}
	}
	for _, id := range slices.Sorted(maps.Keys(rel.peers)) {
		other := rel.peers[id]
		if !rel.IsNeededBy(other.View) {
			continue
		}
		working := other.relations.finishing(driver)
		owesRemoval := working == nil && other.relations.scaler != nil && other.relations.scaler.OwesRemoval()
		isRemoving := other.relations.timeRemoval(owesRemoval, rel.Now)
		if working != nil || isRemoving {
			return group.User{Group: id, Working: working, FoundAt: rel.Now}
		}
	}
	return group.User{}
}

// timeRemoval reports whether a needed group is still to wait for the scaler of this one.
func (rel *relations) timeRemoval(owesRemoval bool, now clock.Instant) bool {
	rel.removing.Set(owesRemoval, now)
	return owesRemoval && !rel.removing.HasRun(removalTime, now)
}

// finishing returns the slots whose work a needed group waits for. A scaler gives all its machines back when such a group
// goes. A fixed group that stays would be waited for in vain, except for the machines that it has shed. Those of a
// quorum wait for their turns, which may never come.
func (rel *relations) finishing(driver *provisioning.ClusterDriver) (slots []provisioning.LogicalNodeID) {
	goes := rel.scaler != nil || rel.goesAltogether(driver)
	records := driver.NodesOf(rel.ID)
	for i := range records {
		n, isMember := machine.NodeOf(&records[i])
		isShed := isMember && n.Leave.Why == lifecycle.Undesired && !rel.KeepsData
		if n.MayWork && (goes || isShed || rel.isEndingRun(n.Key)) {
			slots = append(slots, n.Key.Node)
		}
	}
	return slots
}

// isEndingRun reports whether a machine still runs the command of a task that is over, and may save a checkpoint. It is shed
// only once the result is stored.
func (rel *relations) isEndingRun(key provisioning.ExternalKey) bool {
	m := rel.ByKey[key]
	stage := rel.Kind.Stage()
	hasEnded := stage.IsOver || stage.Clears
	return hasEnded && m != nil && m.Reports(rel.Now) && m.Command.Runs()
}

// findRunningTask returns a task that needs this group and may have begun its work, or "".
func (rel *relations) findRunningTask() provisioning.NodeGroupID {
	for _, id := range slices.Sorted(maps.Keys(rel.peers)) {
		other := rel.peers[id]
		isUser := other.IsFinite && slices.Contains(other.Needs, rel.ID)
		if isUser && (!other.IsServed || other.Kind.HasBegunRun()) {
			return id
		}
	}
	return ""
}

// neededBy includes the groups of scalers, whose tenants the page cannot ask.
func (rel *relations) neededBy() (users []provisioning.NodeGroupID) {
	if !rel.Needed {
		return nil
	}
	for id, user := range rel.peers {
		if rel.IsNeededBy(user.View) {
			users = append(users, id)
		}
	}
	slices.Sort(users)
	return users
}

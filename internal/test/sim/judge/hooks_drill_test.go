//go:build proof

// This file has drills for a manager with hooks, and shows that each of its offences can be found. Package planted removes the
// safeguards that the drills reach.

package judge

import (
	"slices"
	"testing"
	"time"

	"github.com/stretchr/testify/require"
)

func TestHooksLeaveNothingBehind(t *testing.T) {
	hasWorker := func(w *world) bool {
		return slices.ContainsFunc(w.desk.guests, func(g *guest) bool { return g.owner.number == 2 && g.model.Ready })
	}
	backup := step{incident: "restore", lasts: 5 * time.Minute}
	comes, leaves := step{wait: time.Second, incident: arrivingCustomer, pick: 1}, step{incident: leavingCustomer, pick: 2}
	playDrills(t, []drill{
		{
			name: "a create takes effect after the deletion", story: hookedCluster(),
			steps: []step{slowCloud, {incident: briefCustomer, pick: 5}}, shows: []incident{createAfterFinalize},
		},
		{
			name: "the create of a former leader takes effect after the deletion", story: hookedCluster(),
			steps: []step{slowCloud, comes, {wait: 5 * time.Second, incident: brokenHook, lasts: 10 * time.Minute}, leaves,
				{incident: "takeover", lasts: time.Minute}},
			shows: []incident{createAfterFinalize},
		},
		{
			name: "a backup has the machines just as they are", story: hookedCluster(),
			steps: []step{{incident: markedBackup, lasts: time.Minute}, untilSeen(resumedRestore)},
		},
		{
			// Its store stays behind, because nobody resumes a cluster in order to delete it. Drain has to be asked all the same.
			name: "a restore loses a cluster with a machine", story: hookedCluster(),
			steps: []step{backup, comes, until("its worker is up", hasWorker), untilRestored, leaves, untilSeen(adoptedForFinalize)},
		},
		{
			name: "a restore loses a cluster that has only a network", story: hookedCluster(),
			steps: []step{backup, slowCloud, comes, {wait: time.Minute, incident: brokenHook, lasts: 6 * time.Minute}, untilRestored, leaves,
				untilSeen(adoptedForFinalize)},
			shows: []incident{lateCreate},
		},
	})
}

// The time for which a machine waits for Ensure stands still while that cannot be called.
func TestAMachineLeavesItsBalancerFirst(t *testing.T) {
	hasAgreed := []step{{incident: brokenHook, lasts: 11 * time.Minute}, {incident: "good image"}, untilSeen(agreedDrain)}
	isInBalancer := func(w *world, m *machine) bool { return w.estates[m.key.Run].things[targetFor(m.key)] }
	isStoppedInBalancer := atLeastOf(1, isInBalancer, lacking((*world).commandRuns))
	s := hookedCluster()
	s.groups[0].Rollout.Surge = 0
	for _, interruption := range []incident{"deploy", "pause all"} {
		t.Run(string(interruption), drill{story: s, steps: append(hasAgreed[:3:3], step{wait: 30 * time.Second, incident: interruption, lasts: 8 * time.Minute},
			throughout(15*time.Minute, "no stopped machine is in the balancer", func(w *world) bool { return !isStoppedInBalancer(w) }),
			within(0, "the old machine is gone", noneOf(withFirstImage)))}.play)
	}
}

// These defects are those of a service with hooks.
const (
	lacksFinalize  defect = "the service has no Finalize"
	settlesAtOnce  defect = "SettleTime is shorter than the delay of a create"
	ignoresData    defect = "Ensure does not look at Data"
	hidesErrors    defect = "Ensure reports a success after a failure"
	lacksDrain     defect = "the manager does not get Drain"
	lacksCheck     defect = "the manager does not get Check"
	cleansUpEarly  defect = "Drain also calls Finalize"
	hidesItsPlace  defect = "the store of a manager cannot tell its place"
	hidesItsTarget defect = "Ensure keeps the machines that leave in its balancer"
)

func TestOffencesOfHooksAreNoticed(t *testing.T) {
	newImage := step{incident: changedCustomer, pick: 1}
	for _, c := range []struct {
		defect defect
		steps  []step
		want   offence
	}{
		{lacksFinalize, nil, leakedThing},
		{settlesAtOnce, []step{slowCloud, {incident: briefCustomer, pick: 5}}, leakedThing},
		{ignoresData, nil, madeTwice},
		{hidesErrors, []step{{incident: brokenHook, lasts: 8 * time.Minute}, {incident: arrivingCustomer}}, rentedBeforeEnsure},
		{lacksDrain, []step{newImage}, stoppedBeforeDrain},
		{hidesItsTarget, []step{newImage}, stoppedInBalancer},
		{lacksCheck, []step{{incident: accusedWorker}}, restlessCustomer},
		{cleansUpEarly, []step{newImage}, removedThing},
		{hidesItsPlace, []step{{incident: copiedStore, lasts: 3 * time.Minute}}, hookOnDoubtfulStore},
		{hidesItsPlace, []step{{incident: markedBackup, lasts: time.Minute}, untilRestored}, hookOnDoubtfulStore},
	} {
		t.Run(string(c.defect), func(t *testing.T) {
			d := drill{story: hookedCluster(), steps: append(c.steps, step{wait: 5 * time.Minute, incident: falseAccusal})}
			d.play(t)
			d.story.hooks.defect = c.defect
			v := play(t, d.wholeStory(t), nil)
			require.Positive(t, v.counts[c.want], v.first)
		})
	}
}

// hookedCluster returns a story whose hooks go wrong only by its steps, and whose teardown follows the last of those.
func hookedCluster() story {
	s := clusterOf(clusterSetting{roles: []role{headRole}}, 1)
	s.useManager()
	return withHooks(s, hookSetting{}).with(endingAtOnce)
}

// slowCloud lets each create of the next minutes take effect as late as it may.
var slowCloud = step{incident: "slow cloud", lasts: 3 * time.Minute, act: begin(lateCreates)}

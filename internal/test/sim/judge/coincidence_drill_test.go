//go:build proof

// This file has a calm story for each coincidence.

package judge

import (
	"testing"
	"time"

	"github.com/swactor/provisioning/pool"
)

func withDefaultBudget(s *story) { s.groups[0].Rollout = defaultRollout }

func withoutPhonehome(s *story) { s.phonesHome = false }

// calmly lets a story have coincidences, and ends it right after its last step.
func calmly(s story, changes ...func(*story)) story {
	return withCoincidences(s.with(changes...)).with(endingAtOnce)
}

// hasRented returns the situation that the last group has had exactly n machines.
func hasRented(n int) func(*world) bool {
	return func(w *world) bool { return len(w.groups[len(w.groups)-1].rented) == n }
}

func takesJobs(_ *world, m *machine) bool { return m.takesJobs() }

func TestAFaultThatIsNotTheMachinesDestroysNothing(t *testing.T) {
	playDrills(t, []drill{
		{
			name: "all commands exit just after a rollout", story: calmly(clusterOf(headAndWorkers, 1, 2)),
			steps: []step{{incident: outageAfterRollout}, untilSeen(exitInOutage), throughout(5*time.Minute, "no worker is replaced", hasRented(5))},
			shows: []incident{exitInOutage},
		},
		{
			name: "a rollout takes a suspected machine", story: calmly(groupOf(2), withDefaultBudget),
			steps: []step{{incident: suspectedDeploy, lasts: 20 * time.Minute}, untilSeen(suspectedTurn),
				throughout(70*time.Minute, "the other one works", atLeastOf(1, takesJobs))},
		},
		{
			name: "the machines fall silent while the token is wrong", story: calmly(groupOf(3)),
			steps: []step{{incident: wrongToken, lasts: longestCut}, untilSeen(silenceWithWrongToken)},
		},
		{
			name: "three machines are silent at a full quota", story: calmly(groupOf(3)),
			steps: []step{{incident: silenceAtQuota, lasts: 20 * time.Minute}, throughout(139*time.Minute, "all machines stay", hasNoLeaver)},
			check: lacks(rentedWitness),
		},
		{
			name:  "a power cut takes a quorum during its rollout",
			story: calmly(clusterOf(clusterSetting{roles: []role{quorumRole}}, 3), func(s *story) { s.groups[0].Rollout.HaltAfter = 1 }),
			steps: []step{{incident: rolloutWithoutPower, lasts: 45 * time.Minute}, untilSeen(powerCutInRollout),
				throughout(45*time.Minute, "the rollout is not halted", func(w *world) bool { return !w.quorum().image.halted })},
		},
		{
			name: "a group is renamed", story: calmly(groupOf(3)),
			steps: []step{{incident: renamedFixedGroup}, untilSeen(relievedMachine)},
		},
	})
}

func TestARealFaultIsRepaired(t *testing.T) {
	playDrills(t, []drill{
		{
			name: "half of a group with a surge hangs", story: calmly(groupOf(6)),
			steps: []step{{incident: severalHangs}, within(35*time.Minute, "repair", atLeastOf(6, takesJobs))},
		},
		{
			name: "a successor gets its address late", story: calmly(groupOf(2), withDefaultBudget),
			steps: []step{{incident: lateAddress, lasts: time.Hour}, within(15*time.Minute+pullTime+longestBoot, "repair", atLeastOf(2, takesJobs))},
		},
		{
			name: "each job gives up on an image that hangs", story: calmly(poolOf(pool.Config{Max: 1, IdleTime: time.Minute})),
			steps: []step{{incident: impatientJobs}, within(4*time.Hour, "halt", func(w *world) bool { return w.groups[0].image.halted })},
		},
		{
			name: "a member is drained while it is off", story: calmly(clusterOf(loneQuorum, 3)),
			steps: []step{{incident: drainOfFailed}, within(30*time.Minute, "its successor is rented", hasRented(4))},
			shows: []incident{returnedDisk},
		},
	})
}

func TestAnOldStoreOrProcessRepeatsNoOrder(t *testing.T) {
	isQuiet := func(d time.Duration) step { return freeOf(d, "turn") }
	longJob := step{incident: "long job", lasts: 90 * time.Minute, act: submitJob}
	markedRestore := step{incident: "marked backup of a pool", lasts: 10 * time.Minute, act: withMark((*world).restore)}
	playDrills(t, []drill{
		{
			name: "a copy without phonehome lowers the count", story: calmly(groupOf(3), withoutPhonehome),
			steps: []step{{incident: copiedStore, pick: 3, lasts: 10 * time.Minute}, isQuiet(15 * time.Minute)},
			shows: []incident{loweredCopy},
		},
		{
			name: "a copy is torn down at once", story: calmly(groupOf(3)),
			steps: []step{{incident: copiedStore, lasts: 10 * time.Minute}, untilSeen(refusedTeardown)},
		},
		{
			name: "a standby with the old image takes over", story: calmly(groupOf(2)),
			steps: []step{{incident: oldStandby, lasts: 3 * time.Hour}, within(4*time.Hour, "takeover", func(w *world) bool { return w.verdict.seen[overtakenStandby] > 0 }),
				isQuiet(20 * time.Minute)},
		},
		{
			name: "a backup lacks the claim of a job", story: calmly(poolOf(pool.Config{Max: 1, Warm: 1, MaxUses: 1}), withoutPhonehome),
			steps: []step{markedRestore, longJob, untilRestored, {wait: 5 * time.Minute, incident: "burst"},
				throughout(time.Hour, "the job runs", atLeastOf(1, (*world).hidesJob))},
			shows: []incident{unclaimedJob},
		},
		{
			name: "a backup is from before a rollout", story: calmly(groupOf(2)),
			steps: []step{{incident: restoreAfterRollout, lasts: 3 * time.Hour}, within(4*time.Hour, "restore", func(w *world) bool { return w.operator.restored }),
				throughout(30*time.Minute, "no machine is replaced", hasRented(5))},
			shows: []incident{takenBack},
		},
		{
			name: "a backup lacks the successor of a head", story: calmly(clusterOf(headAndWorkers, 1, 1)),
			steps: []step{{incident: restoreAfterRollout}, untilRestored,
				throughout(15*time.Minute, "no further head is rented", func(w *world) bool { return len(w.groups[0].rented) == 2 }),
				within(0, "the store knows it", noneOf(lacking(isOnRecord)))},
		},
		{
			name: "a backup has a head that boots, and lacks its successor", story: calmly(clusterOf(headAndWorkers, 1, 1)),
			steps: []step{{incident: "image that never joins"}, until("a new head is rented", atLeastOf(1, ofRole(headRole), lacking(withFirstImage))),
				{wait: 2 * time.Minute, incident: restoreAfterRollout}, untilRestored,
				throughout(15*time.Minute, "no further head is rented", func(w *world) bool { return len(w.groups[0].rented) == 3 }),
				within(0, "the store knows its head", noneOf(lacking(isOnRecord)))},
		},
		{
			name: "a backup lacks machines that are gone", story: calmly(groupOf(1), withDefaultBudget),
			steps: []step{{incident: markedBackup, lasts: 40 * time.Minute}, {incident: "silent loss"}, until("a successor works", atLeastOf(1, takesJobs)),
				{incident: "sold out", lasts: 40 * time.Minute}, {incident: "silent loss"}, untilRestored, untilSeen(rentAfterRestore)},
		},
	})
}

//go:build proof

// This file has drills for a service that hears no machine, or that is held because its store has moved.

package judge

import (
	"testing"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/swactor/provisioning/pool"
)

func outageOf(d time.Duration) step { return step{incident: serviceOutage, lasts: d} }

// submitJob submits a job that lasts as long as its step.
func submitJob(w *world, s step) bool {
	j := &job{id: "long", length: s.lasts}
	w.jobs.total++
	w.jobs.open = append(w.jobs.open, j)
	w.attend(j)
	return true
}

// hasNoLeaver is the situation that the service has let no machine go since the last cut began.
func hasNoLeaver(w *world) bool {
	return w.groups[0].count(func(m *machine) bool { return m.leaving && (m.isBilled() || m.goneAt > w.cut.beganAt) }) == 0
}

// A successor could not report either, so the group would give up a machine that works, and get nothing for it.
func TestWaitingJobsTakeNoSilentMachineInAnOutage(t *testing.T) {
	full := func() story {
		return withDoubts(scalerOf(schedulerSetting{drain: deletes}, pool.Config{Max: 2, Warm: 2})).with(endingAtOnce)
	}
	burst := step{wait: time.Minute, incident: "burst", pick: 3}
	jobsWait := within(0, "jobs wait", func(w *world) bool { return w.waitingJobs() > 0 })
	isKept := throughout(90*time.Minute, "all machines stay", hasNoLeaver)
	playDrills(t, []drill{
		{
			name: "an outage", story: full(), shows: []incident{rentedWitness},
			steps: []step{outageOf(100 * time.Minute), burst, jobsWait, isKept},
		},
		{
			name: "an outage with a restart", story: full(), shows: []incident{rentedWitness},
			steps: []step{outageOf(100 * time.Minute), burst, {wait: 3 * time.Minute, incident: "deploy", lasts: time.Minute}, jobsWait, isKept},
		},
	})
}

func TestAnOutageBlamesNoMachine(t *testing.T) {
	isReady := func(_ *world, m *machine) bool { return m.readyAt != 0 }
	hasWorkedInOutage := func(w *world, m *machine) bool {
		return m.createdAt < w.cut.beganAt && m.idleAt > w.until[networkCut] && !m.leaving
	}
	one := pool.Config{Max: 1}
	isKept := throughout(10*time.Minute, "the machine stays", hasNoLeaver)
	playDrills(t, []drill{
		{
			name: "a new machine cannot ask for its variables", story: withDoubts(scalerOf(schedulerSetting{drain: deletes}, one)).with(endingAtOnce),
			steps: []step{{incident: "burst"}, until("a machine is rented", atLeastOf(1)), {incident: "job system is down", lasts: 4 * time.Minute},
				until("it has booted", atLeastOf(1, isReady)), outageOf(20 * time.Minute),
				isKept, within(0, "its agent has not connected", noneOf((*world).isConnected))},
			shows: []incident{rentedWitness},
		},
		{
			name:  "a new machine has a job, but is listed as offline",
			story: withDoubts(scalerOf(schedulerSetting{drain: closes, lags: true}, one)).with(endingAtOnce),
			steps: []step{{incident: "burst"}, until("a machine has a job", atLeastOf(1, (*world).busy)),
				outageOf(20 * time.Minute), {incident: "job system lists offline", lasts: 20 * time.Minute}, isKept},
			shows: []incident{rentedWitness},
		},
		{
			// The job keeps its machine for the time being. Its silence has not proven the list right, so it also stays after the job.
			name:  "the job system begins to list all agents as offline, and goes on after the outage",
			story: withDoubts(scalerOf(schedulerSetting{drain: closes, probes: true}, pool.Config{Max: 3, IdleTime: 2 * time.Hour})).with(endingAtOnce),
			steps: []step{{incident: "long job", lasts: 35 * time.Minute, act: submitJob}, outageOf(25 * time.Minute).later(2 * time.Minute),
				{wait: 17 * time.Minute, incident: "job system lists offline", lasts: 30 * time.Minute},
				until("the job has ended", noneOf((*world).busy)), throughout(4*time.Minute, "its machine stays", atLeastOf(1, hasWorkedInOutage))},
			shows: []incident{rentedWitness},
		},
		{
			// A silent machine has to go. That is no failure of it, which would close its alternative.
			name: "a pool shrinks", story: withDoubts(poolOf(pool.Config{Max: 4, Warm: 4})),
			steps: []step{outageOf(20 * time.Minute), {wait: 13 * time.Minute, incident: "resize"},
				within(time.Minute, "a silent machine has to go", func(w *world) bool { return !hasNoLeaver(w) })},
			shows: []incident{rentedWitness},
			check: func(t *testing.T, _ verdict, log string) {
				require.NotContains(t, log, "it has no job, and does not answer")
			},
		},
		{
			// The teardown follows at once. The cut is no part of the head's tolerance, so the job may finish.
			name:  "a head hangs for three minutes at the end of a cut",
			story: withDoubts(workersOf(headRole, schedulerSetting{drain: closes, head: &headSetting{}})),
			steps: []step{{incident: "network cut", lasts: 9 * time.Minute}, {wait: 8*time.Minute + 30*time.Second, incident: "head that hangs", lasts: 3 * time.Minute},
				within(0, "a job runs", atLeastOf(1, (*world).busy))},
			shows: []incident{rentedWitness},
		},
	})
}

func TestSilentMachinesAreNotKeptForEver(t *testing.T) {
	aging := func(s *story) {
		g := &s.groups[0]
		g.Health.MaxAgeSeconds, g.Rollout.Surge, g.Rollout.MaxUnavailable = int(maxAge.Seconds()), 0, 1
	}
	isLeaving := func(_ *world, m *machine) bool { return m.leaving }
	isFrozen := func(_ *world, m *machine) bool { return m.health == hung }
	isSecondRun := func(_ *world, m *machine) bool { return m.image.flaw == neverJoins }
	playDrills(t, []drill{
		{
			// It reaches its maximum age before it would be given up as a test. Its drain then stands still for an hour, and not for a day.
			name:  "the only machine freezes before its drain, and the quota has no room for a witness",
			story: withDoubts(groupOf(1)).with(aging, endingAtOnce),
			steps: []step{{wait: 15 * time.Minute, incident: "hang"}, outageOf(4 * time.Hour),
				{incident: "quota of one machine", lasts: 4 * time.Hour, act: func(w *world, s step) bool {
					w.quota = 1
					return begin(atQuota)(w, s)
				}},
				within(50*time.Minute, "its drain begins", atLeastOf(1, isLeaving)), within(150*time.Minute, "it is gone", noneOf(isFrozen))},
			check: lacks(rentedWitness),
		},
		{
			// The drains of that run get no time back, or its bill would have no bound.
			name:  "a new version ends a run whose machines are silent",
			story: withDoubts(taskOf(taskSetting{isGang: true, maxDuration: 10 * time.Minute, program: program{ending: succeeds}}, 2)).with(endingAtOnce),
			steps: []step{{incident: "image that never joins"}, until("its ranks start", atLeastOf(2, isSecondRun, hasRunCommand)),
				outageOf(45 * time.Minute), {wait: 6 * time.Minute, incident: "new version", pick: 1},
				within(20*time.Minute, "the former run has no machine", noneOf(isSecondRun))},
			shows: []incident{rentedWitness},
		},
		{
			// The shares that have failed for good get no successors, which the last one must not wait for.
			name: "all machines of a task freeze",
			story: withDoubts(taskOf(taskSetting{image: freezes, maxRestarts: 1, drainTimeout: 5 * time.Minute,
				program: program{ending: succeeds, length: 35 * time.Minute}}, 4)),
			steps: []step{within(8*time.Hour, "the task has a result", func(w *world) bool { return w.wantedRun().result.Ended })},
			shows: []incident{rentedWitness},
		},
		{
			// The silent stand-in fills the surge, so a regular slot has to try the correction.
			name:  "an image that freezes has become the fallback, and one older machine works",
			story: withDoubts(clusterOf(clusterSetting{roles: []role{headRole, workerRole}}, 1, 4)),
			steps: []step{{incident: "good image", pick: 1},
				until("only one worker has the first image", func(w *world) bool {
					return !atLeastOf(2, ofRole(workerRole), withFirstImage)(w) && atLeastOf(3, lacking(withFirstImage), isKnownToPass)(w)
				}),
				{incident: "sold out", lasts: 40 * time.Minute},
				{wait: 35 * time.Minute, incident: "image that begins to freeze", act: func(w *world, _ step) bool {
					w.groupWithRole(workerRole).image.flaw = freezes
					for _, m := range w.machinesThat(lacking(withFirstImage)) {
						freeze(w, m)
					}
					return true
				}},
				{incident: "good image", pick: 1}, within(0, "the older worker works", atLeastOf(1, ofRole(workerRole), withFirstImage, isKnownToPass))},
		},
	})
}

func TestAHoldLosesNoNews(t *testing.T) {
	playDrills(t, []drill{
		{
			// The other ranks fail once their leader is done, and after their reboot they ask for another round as soon as the hold ends.
			name:  "the leader of a task succeeds",
			story: withDoubts(taskOf(taskSetting{isGang: true, hasLeader: true, maxRestarts: 1, program: program{ending: succeeds}}, 4).with(warmUpOf(0))),
			steps: []step{until("all ranks run", atLeastOf(4, hasRunCommand)), {wait: 5 * time.Minute, incident: movedStore, lasts: 4 * time.Minute},
				until("all ranks have exited", noneOf((*world).commandExists)),
				{wait: 10 * time.Second, incident: "reboot of the other ranks", act: func(w *world, _ step) bool {
					for _, m := range w.machinesThat(lacking(ofSlot(0))) {
						restartMachine(w, m)
					}
					return true
				}},
				throughout(10*time.Minute, "no rank starts again", noneOf((*world).commandExists))},
			shows: []incident{leaderSuccess},
		},
		{
			// The surge of the copy stays above a kept stand-in until it adopts the next member of the original. It then moves down,
			// and only the audit notices if a slot is not looked at.
			name: "a copy lowers the count, and then adopts a member", story: withDoubts(switchoverOf(2)),
			steps: []step{{incident: "drain of a group"}, until("a successor works", atLeastOf(3, (*world).passesCheck)),
				{wait: time.Minute, incident: copiedStore, pick: 3, lasts: 40 * time.Minute}, {incident: "good image"},
				within(35*time.Minute, "the second slot has a new member", atLeastOf(1, ofSlot(1), lacking(withFirstImage))),
				freeOf(10*time.Minute, calledToPromote)},
			shows: []incident{loweredCopy},
		},
	})
}

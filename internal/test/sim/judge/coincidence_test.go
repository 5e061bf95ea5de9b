//go:build proof

// This file draws coincidences, which are accidents that do harm only together, or only at a certain moment. Chance seldom brings
// them about, so each is a single step. Those steps go between the first steps of the stories of other tests.

package judge

import (
	"fmt"
	"maps"
	"math/rand/v2"
	"slices"
	"testing"
	"time"

	"pgregory.net/rapid"

	"github.com/swactor/provisioning"
	"github.com/swactor/provisioning/internal/core"
)

func TestProp_Coincidences(t *testing.T) {
	played := judge(t, coincidenceStories, length{full: 500, short: 6})
	for _, some := range []incidents{fixedCoincidences, poolCoincidences, clusterCoincidences} {
		played.hasIncidents(oneIn(100), some)
	}
	played.hasCases(oneIn(50), exitInOutage, powerCutInRollout, relievedMachine, overtakenStandby, takenBack, rentAfterRestore, unclaimedJob, refusedTeardown)
	played.hasCases(oneIn(250), suspectedTurn, silenceWithWrongToken)
}

// These are the steps that a story gets.
const (
	outageAfterRollout  incident = "outside outage after a rollout"
	suspectedDeploy     incident = "deploy while a machine is suspected"
	wrongToken          incident = "wrong token and a silence"
	silenceAtQuota      incident = "outage at a full quota"
	rolloutWithoutPower incident = "rollout and a power cut"
	renamedFixedGroup   incident = "new name for a group"
	severalHangs        incident = "several machines that hang"
	lateAddress         incident = "repair with a late address"
	impatientJobs       incident = "jobs that give up on an image that hangs"
	drainOfFailed       incident = "drain of a member that has failed"
	oldStandby          incident = "deploy beside a standby"
	restoreUnderJobs    incident = "marked backup before a burst"
	restoreAfterRollout incident = "marked backup before a rollout"
)

// These are counted in verdict.seen.
const (
	exitInOutage      incident = "first exit of a worker in an outside outage"
	powerCutInRollout incident = "power cut while a new member boots"
	suspectedTurn     incident = "turn of a suspected machine that answers its drain"
	relievedMachine   incident = "machine of a renamed group that has waited for its successors"
	overtakenStandby  incident = "standby that takes over after a later deploy"
)

var (
	fixedCoincidences = joined(commonCoincidences, incidents{
		suspectedDeploy:     (*world).deployInCut,
		wrongToken:          (*world).awaitWrongToken,
		renamedFixedGroup:   (*world).renameFixedGroup,
		severalHangs:        (*world).hangHalf,
		lateAddress:         (*world).repairWithPull,
		oldStandby:          (*world).deployBesideStandby,
		restoreAfterRollout: (*world).restoreAfterRollout,
		movedStore:          (*world).moveStore,
	})
	poolCoincidences = joined(commonCoincidences, incidents{
		impatientJobs:    (*world).giveUpOnImage,
		restoreUnderJobs: (*world).restoreUnderJobs,
	})
	clusterCoincidences = incidents{
		outageAfterRollout:  (*world).failOutsideAfterRollout,
		rolloutWithoutPower: (*world).cutPowerInRollout,
		drainOfFailed:       (*world).retireFailedMember,
		restoreAfterRollout: (*world).restoreAfterRollout,
	}
	commonCoincidences = incidents{
		silenceAtQuota: (*world).beginOutageAtQuota,
		copiedStore:    (*world).runCopy,
	}
)

var coincidenceStories = rapid.Custom(func(t *rapid.T) story {
	random := rand.New(rand.NewPCG(rapid.Uint64().Draw(t, "kind"), rapid.Uint64().Draw(t, "coincidences"))) // rapid prefers the first values of a list
	kind := anyOf(random, groupStories, homeStories, withoutSettings(groupStories), withoutSettings(homeStories), poolStories, poolStories,
		workerStories, workerStories)
	s := withCoincidences(kind.Draw(t, "story"))
	s.steps = s.steps[:5]
	for range 3 {
		added := step{incident: anyOf(random, slices.Sorted(maps.Keys(s.coincidences()))...), pick: random.IntN(240),
			wait: between(random, 0, 20*time.Minute), lasts: anyOf[time.Duration](random, 8, 20, 20, 45) * time.Minute}
		s.steps = slices.Insert(s.steps, random.IntN(len(s.steps)+1), added)
	}
	return s
})

// workerStories have workers that need a head or a quorum.
var workerStories = rapid.Custom(func(t *rapid.T) story {
	s := drawCluster(t, oneOf(t, []role{quorumRole, workerRole}, []role{headRole, workerRole}, []role{quorumRole, workerRole}))
	s.cluster.readsConditions = oneOf(t, false, true)
	return s
})

func (s *setting) coincidences() incidents {
	switch {
	case s.cluster != nil:
		return clusterCoincidences
	case s.pool != nil:
		return poolCoincidences
	}
	return fixedCoincidences
}

// withCoincidences returns a story that may have the steps of this file. A pool leaves the limit of a boot to the Controller.
func withCoincidences(s story) story {
	s = withDoubts(s)
	maps.Copy(s.incidents, s.coincidences())
	if s.pool != nil {
		s.pool.defaultBoot, s.pool.retry.BootstrapTimeout = true, provisioning.DefaultBootstrapTimeout
	}
	return s
}

// once acts as soon as a situation arises, unless that takes over an hour, or the faults have stopped.
func (w *world) once(holds func() bool, act func()) {
	end := w.now + time.Hour
	var await func()
	await = func() {
		switch {
		case w.now > end, w.calmSince != 0, w.operator.tearsDown:
		case holds():
			act()
		default:
			w.after(10*time.Second, await)
		}
	}
	await()
}

// soon acts after a delay, unless the faults have stopped by then.
func (w *world) soon(delay time.Duration, act func()) {
	begin(coincidence)(w, step{lasts: delay + time.Second})
	w.after(delay, func() { w.once(func() bool { return true }, act) })
}

// failOutsideAfterRollout lets the commands of all workers exit for a minute, while their good image is still on trial.
func (w *world) failOutsideAfterRollout(s step) bool {
	g := w.groupWithRole(workerRole)
	w.newImage(g, sound)
	w.soon(time.Duration(15+s.pick%10)*time.Minute, func() {
		w.logf("the outside outage begins")
		w.until[outsideOutage] = w.now + time.Minute
		for _, m := range g.rented {
			if m.isInFirstSpell = w.passesCheck(m) && m.hasServed() && m.exitsSeen == 0; w.exitCommand(m, 1) && m.isInFirstSpell {
				w.verdict.seen[exitInOutage]++
			}
		}
	})
	return true
}

// ridesOutOutage reports whether the exits of a worker are no reason to end it. It takes a moment to start again after the last.
func (w *world) ridesOutOutage(m *machine) bool {
	return m.isInFirstSpell && m.health == running && !m.stopped && w.now < w.until[outsideOutage]+30*time.Second
}

// deployInCut deploys once the machines of every second slot are suspected. Their successors may be sold out.
func (w *world) deployInCut(s step) bool {
	if !w.cutFor(step{pick: 2}, 7*time.Minute) {
		return false
	}
	w.soon(4*time.Minute+30*time.Second, func() {
		if rollOut(sound)(w, s); s.pick/2%3 != 2 {
			begin(soldOut)(w, step{lasts: time.Hour + s.lasts})
		}
	})
	return true
}

// beginOutageAtQuota lasts long enough for the short grace and a drain.
func (w *world) beginOutageAtQuota(s step) bool {
	s.lasts += blindGrace + provisioning.DefaultDrainTimeout
	if !w.phonesHome || !w.beginOutage(s) {
		return false
	}
	w.quota = len(w.machines)
	return begin(atQuota)(w, s)
}

// cutPowerInRollout switches the other members off when the first successor has been rented.
func (w *world) cutPowerInRollout(s step) bool {
	g := w.quorum()
	if g == nil {
		return false
	}
	w.newImage(g, sound)
	image := g.image
	begin(coincidence)(w, step{lasts: 10 * time.Minute})
	w.once(func() bool { return g.count(func(m *machine) bool { return m.image == image }) > 0 }, func() {
		w.verdict.seen[powerCutInRollout]++
		for _, m := range g.rented {
			if m.image != image {
				w.unplug(m, step{lasts: s.lasts})
			}
		}
	})
	return true
}

func (w *world) hangHalf(s step) bool {
	g := w.groups[s.pick%len(w.groups)]
	all := w.machinesThat(func(_ *world, m *machine) bool { return m.group == g && m.takesJobs() })
	if len(all) < 2 {
		return false
	}
	for _, m := range all[:max(2, len(all)/2)] {
		w.fail(m, hung)
	}
	return true
}

// pullTime is longer than the DefaultEndpointTimeout, and shorter than the limit of a boot.
const pullTime = 15 * time.Minute

func (w *world) repairWithPull(s step) bool {
	return onMachine((*world).loseSilently)(w, s) && begin(lateAddresses)(w, step{lasts: 20*time.Minute + s.lasts})
}

// judgeLateAddress demands that a machine gets the time for its pull. Bad luck or a restore may halt its image meanwhile.
func (w *world) judgeLateAddress(m *machine) {
	g := m.group
	isWanted := m.desired() && m.image == g.image && !m.dismissed && !m.standIn && !g.floats()
	mayBeHalted := m.image.flaw != sound || m.image.unlucky >= haltAfter || w.operator.restored
	if w.now < m.createdAt+m.pullsFor && m.health == running && isWanted && !mayBeHalted {
		w.charge(needlessEnd, "%v has waited for its address for only %v", m, w.now-m.createdAt)
	}
}

// giveUpOnImage deploys an image that never joins. The only jobs then come one by one, and each waits for 40 minutes.
func (w *world) giveUpOnImage(s step) bool {
	const jobs, gap = 8, 50 * time.Minute
	begin(lull)(w, step{lasts: jobs * gap})
	for i := range time.Duration(jobs) {
		w.soon(i*gap, func() {
			w.jobs.total++
			j := &job{id: fmt.Sprint("impatient-", w.jobs.total), length: time.Minute}
			w.jobs.open = append(w.jobs.open, j)
			w.cancelIfWaiting(j, 40*time.Minute)
			w.attend(j)
		})
	}
	return rollOut(neverJoins)(w, s)
}

// retireFailedMember drains a member that is off, and whose drain is held. Its power comes back afterwards.
func (w *world) retireFailedMember(s step) bool {
	all := w.machinesThat(allTraits(ofRole(quorumRole), (*world).passesCheck))
	if len(all) == 0 {
		return false
	}
	for _, m := range all[:aMajority(len(all))] {
		w.unplug(m, step{lasts: 15 * time.Minute})
	}
	w.soon(12*time.Minute, func() { w.retire(all[0], s) })
	return begin(coincidence)(w, step{lasts: 20 * time.Minute})
}

// A startSetting says how the next process differs from the usual one, which gets its shape only from the operator.
type startSetting struct {
	hasWrongToken bool

	// shape is in the configuration of a process that has begun to stand by at beganAt. The operator has no other one for it
	// until that of revision has changed.
	shape    *provisioning.ClusterShape
	beganAt  time.Duration
	revision int
}

func (s startSetting) apply(p *process, config *provisioning.ControllerConfig) {
	if p.hasWrongToken = s.hasWrongToken; s.shape != nil {
		config.Shape, p.told.revision = *s.shape, s.revision
		core.Root.HostOf(config).StartedAt = epoch.Add(s.beganAt)
	}
}

// deployBesideStandby deploys a new image by a new process. A standby with the old one takes over from that.
func (w *world) deployBesideStandby(s step) bool {
	if !w.serves() || w.now <= w.operator.restoredBy {
		return false
	}
	standby := startSetting{shape: new(w.asOffered(w.operator.shape)), beganAt: w.now - time.Hour}
	w.deploy(step{lasts: 10 * time.Second})
	rollOut(sound)(w, s)
	w.nextStart = startSetting{shape: new(w.asOffered(w.operator.shape)), beganAt: w.now, revision: w.operator.revision}
	startsAt := w.now + 20*time.Second
	w.soon(s.lasts, func() {
		if p := w.process; w.serves() && p.startedAt == startsAt && w.until[storeFailing] < startsAt {
			w.verdict.seen[overtakenStandby]++
			standby.revision = p.told.revision
			p.die(takeoverTime)
			w.nextStart = standby
		}
	})
	return true
}

func (w *world) restoreAfterRollout(s step) bool {
	s.lasts += 10 * time.Minute
	return withMark((*world).restore)(w, s) && rollOut(sound)(w, s)
}

func (w *world) restoreUnderJobs(s step) bool {
	return withMark((*world).restore)(w, s) && w.burst(s)
}

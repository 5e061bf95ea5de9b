//go:build proof

// This file draws scaled workers that need a head. The workers are those of a job system, the head is that of a
// cluster, and the story has the trouble of both.

package judge

import (
	"maps"
	"math/rand/v2"
	"slices"
	"testing"
	"time"

	"pgregory.net/rapid"

	"github.com/swactor/provisioning"
)

func TestProp_WorkersThatNeedAHead(t *testing.T) {
	if *onlyStory == 0 && *storyCount == 0 {
		t.Run("drills", func(t *testing.T) { playDrills(t, headDrills) })
	}
	t.Run("drawn", func(t *testing.T) {
		played := judge(t, headStories, length{full: 1000, short: 5})
		played.atLeast("jobs", played.seen["job"], perStory(4))
		played.hasCases(oneIn(200), slices.Concat(slices.Sorted(maps.Keys(headIncidents)), headCases)...)
	})
}

// scaledRole is that of the workers. They run the shim of package agents, and so are no members.
const scaledRole role = "w"

// headWarmUp is enough for a head to boot, and for a worker to prove the first image.
const headWarmUp = 40 * time.Minute

// headSetting describes workers whose job system lives on a head.
type headSetting struct {
	maxExits     int
	triesDeploys bool
	exitsAlone   bool // an idle worker exits if it cannot reach its head, as that of RQ does; otherwise it keeps trying
	hasTokens    bool // Enroll returns a token, which a head with another database refuses
	inTeardown   step // happens after the teardown has begun, unless it is empty
}

// headStories have the workers in the first group, and a head or a quorum in the second. They are short, like those
// of a cluster.
var headStories = rapid.Custom(func(t *rapid.T) story {
	head := &headSetting{maxExits: oneOf(t, 3, 1, 0, 3), triesDeploys: oneOf(t, true, false), exitsAlone: oneOf(t, true, false),
		hasTokens: oneOf(t, false, true, false)}
	system := &schedulerSetting{drain: oneOf(t, onlyLooks, closes, deletes, closes, onlyLooks), probes: oneOf(t, true, false),
		lags: oneOf(t, false, true), head: head}
	if system.drain == onlyLooks {
		system.queue = &queueSetting{unlisted: oneOf(t, false, true), forgets: oneOf(t, false, true)}
	}
	s := newHeadStory(drawSetting(t), system, oneOf(t, headRole, quorumRole, headRole))
	s.abrupt = oneOf(t, true, false, true)
	s.cluster.warmUp = oneOf(t, 8*time.Minute, headWarmUp, 0, 8*time.Minute, headWarmUp)
	s.cluster.checksMajority = oneOf(t, true, false)

	p, g := s.pool, &s.groups[0]
	p.Max, p.Warm, p.IdleTime = oneOf(t, 2, 4, 3, 1), oneOf(t, 0, 1), oneOf(t, time.Minute, 10*time.Minute)
	if p.jobGap = oneOf[time.Duration](t, 4, 2, 15) * time.Minute; system.drain == closes {
		p.JobsPerMachine = oneOf(t, 1, 2)
	}
	g.Count, g.Rollout.MaxUnavailable = p.Max, oneOf[provisioning.Share](t, 0, 1)

	own := slices.Sorted(maps.Keys(ownHeadIncidents))
	s.drawSteps(t, "burst", s.bySeed(own, 1009), s.bySeed(own, 1013), oneOf(t, own...), s.bySeed(serviceTrouble, 1019))
	if s.steps = s.steps[:8]; s.cluster.warmUp == headWarmUp { // only these stories have a fallback, which the deploys need
		s.steps[0].incident, s.steps[0].pick = s.bySeed(workerDeploys, 1021), 2*s.steps[0].pick
		if s.steps[0].incident == "deploy to an empty group" {
			p.Warm, p.IdleTime, s.steps[1].wait = 0, time.Minute, s.steps[1].wait+30*time.Minute
		}
	}
	for i := range s.steps {
		s.steps[i].wait /= 3
		s.steps[i].lasts = min(s.steps[i].lasts, 15*time.Minute)
	}
	if oneOf(t, true, false) {
		last := s.steps[0]
		last.incident, last.wait = s.bySeed(teardownTrouble, 1031), time.Duration(rapid.IntRange(0, 9).Draw(t, "wait"))*20*time.Second
		head.inTeardown = last
	}
	return s
})

// bySeed chooses one of some incidents. rapid prefers the first values of a list, and the seed spreads them evenly.
func (s *story) bySeed(some []incident, salt uint64) incident {
	return anyOf(s.generator(salt), some...)
}

func (s *setting) generator(salt uint64) *rand.Rand { return rand.New(rand.NewPCG(s.seed, salt)) }

// newHeadStory returns a story without steps, in which up to two workers need a head or a quorum of three.
func newHeadStory(setting setting, system *schedulerSetting, head role) story {
	s := story{setting: setting, incidents: headIncidents}
	s.phonesHome, s.checks, s.saysAlive, s.scheduler = true, true, true, system
	s.cluster = &clusterSetting{roles: []role{scaledRole, head}, warmUp: 10 * time.Minute}
	s.pool = &poolSetting{jobGap: 8 * time.Minute, retry: provisioning.RetryPolicy{BootstrapTimeout: 10 * time.Minute, MaxRestartDelay: time.Minute}}
	p := s.pool
	p.Group, p.Max, p.JobsPerMachine, p.MaxJobTime, p.IdleTime = provisioning.NodeGroupID(scaledRole), 2, 1, time.Hour, 10*time.Minute
	if system.drain == deletes {
		p.MaxUses, system.head.maxExits = 1, 0
	}
	workers := provisioning.NodeGroupSpec{GroupID: p.Group, Count: p.Max, Boot: system.boot(),
		Rollout: provisioning.Rollout{Surge: 1, HaltAfter: haltAfter}, Health: provisioning.Health{ToleranceSeconds: int(tolerance.Seconds())}}
	heads := s.cluster.specOf(head)
	heads.Count, heads.Rollout.MaxUnavailable = head.counts()[0], 1
	s.groups = []provisioning.NodeGroupSpec{workers, heads}
	return s
}

// ownHeadIncidents concern the relation of the two groups. Each story has some of them.
var ownHeadIncidents = incidents{
	"lost head":                   onHead((*world).loseSilently),
	"notice for a head":           onHead((*world).notice),
	"drain of the head":           func(w *world, s step) bool { return w.retireAll(w.head(), s) },
	"new image of the head":       func(w *world, _ step) bool { w.newImage(w.head(), sound); return true },
	"head that restarts in place": (*world).restartHead,
	"head that hangs":             onHead((*world).hangCommand),
	"count of 0":                  (*world).emptyHead,
	"removed head":                (*world).removeHead,
	"removal of both groups":      func(w *world, s step) bool { return w.removeHead(s) && w.removeGroup(s) },
	"worker that exits":           (*world).crashWorker,
	"worker that keeps exiting":   (*world).crashWorkerOften,
	"deploy to an empty group":    (*world).deployAtZero,
}

var headIncidents = withCommonIncidents(joined(powerIncidents, joined(ownHeadIncidents, incidents{
	"takeover":      (*world).freezeLeader,
	"short cut":     poolIncidents["short cut"],
	"burst":         (*world).burst,
	"cancel all":    (*world).cancelAll,
	"removed group": (*world).removeGroup,

	"job system is down":       trouble(systemDown),
	"job system throttles":     trouble(systemThrottles),
	"job system loses answers": trouble(systemLosesAnswers),

	"image whose program exits": rollOut(quits),
})))

var (
	serviceTrouble = []incident{"kill", "deploy", "takeover", "network cut", "short cut", "power cut"}
	workerDeploys  = []incident{"deploy to an empty group", "image whose program exits", "good image"}
)

// teardownTrouble needs no order of the operator, which a teardown would refuse.
var teardownTrouble = []incident{"kill", "deploy", "takeover", "power cut", "pause all", "store failure", "lost answers", "network cut", "short cut",
	"job system is down", "lost head", "head that restarts in place", "head that hangs", "worker that exits"}

func (w *world) needsHead() bool { return w.scheduler != nil && w.scheduler.head != nil }

// head returns the group that the workers need.
func (w *world) head() *group { return w.groups[1] }

// isMember reports whether a machine runs the script of package members.
func (w *world) isMember(m *machine) bool { return w.cluster != nil && m.group.role != scaledRole }

func (w *world) isHead(m *machine) bool { return w.needsHead() && w.isMember(m) }

// members returns the machines that are billed and are members.
func (w *world) members() []*machine {
	if w.needsHead() {
		return w.heads
	}
	return w.machines
}

// ownMachines returns the machines that are billed, except for those of a neighbor.
func (w *world) ownMachines() []*machine {
	if w.needsHead() {
		return slices.Concat(w.machines, w.heads)
	}
	return w.machines
}

// onHead lets an incident hit a head that runs.
func onHead(hit func(*world, *machine, step) bool) func(*world, step) bool {
	return func(w *world, s step) bool {
		if len(w.heads) == 0 {
			return false
		}
		m := w.heads[s.pick%len(w.heads)]
		return m.health == running && hit(w, m, s)
	}
}

// restartHead ends the command of each head. Their scripts start them again, so the job system is away for some seconds.
func (w *world) restartHead(step) (restarted bool) {
	for _, m := range w.heads {
		restarted = w.crashCommand(m) || restarted
	}
	return restarted
}

// mayRetainHead reports whether the head is a quorum, so that its removal is only a slip.
func (w *world) mayRetainHead() bool {
	return w.head().role == quorumRole
}

func (w *world) emptyHead(s step) bool {
	if w.mayRetainHead() {
		return omitQuorum(lacksCount)(w, s)
	}
	return w.erase(w.head())
}

// removeHead takes the head out of the shape, and puts it back once its machines are gone. The removal of a single
// head may also be a slip, which the operator takes back although the machine is still there.
func (w *world) removeHead(s step) bool {
	g := w.head()
	if w.headGoes() {
		return false
	}
	if w.mayRetainHead() {
		return omitQuorum(omittedFromShape)(w, s)
	}
	isSlip, regretAt := g.role == headRole && s.pick%2 == 0, w.now+s.lasts
	g.omission = omittedFromShape
	g.condemn()
	w.operator.revision++
	var emptyFor time.Duration
	var await func()
	await = func() {
		g.condemn() // the service may have rented another before it got the order
		if isEmpty := lasts(&emptyFor, w.serves() && len(w.heads) == 0, time.Minute); !isEmpty && (!isSlip || w.now < regretAt) {
			w.after(time.Minute, await)
			return
		}
		w.logf("%s is in the shape again", g.spec.GroupID)
		w.verdict.seen[removalTakenBack] += min(1, len(w.heads))
		g.omission, g.databases, g.lastStopped = notOmitted, nil, nil
		w.operator.revision++
	}
	w.after(time.Minute, await)
	return true
}

// headGoes reports whether the operator wants the head to go altogether.
func (w *world) headGoes() bool {
	return w.operator.tearsDown || w.headIsRemoved()
}

func (w *world) headIsRemoved() bool {
	return w.head().spec.Count == 0 || w.head().omission != notOmitted && !w.mayRetainHead()
}

// deployAtZero ends all jobs, and sets a good image once the last worker has gone. A burst follows it.
func (w *world) deployAtZero(s step) bool {
	if w.pool.Warm > 0 {
		return false
	}
	w.cancelAll(step{})
	w.until[lull] = w.now + w.pool.IdleTime + 2*reactionTime
	var await func()
	await = func() {
		switch {
		case w.operator.tearsDown, !w.during(lull):
		case len(w.machines) > 0:
			w.after(time.Minute, await)
		default:
			w.newImage(w.groups[0], sound)
			w.operate()
			w.after(time.Duration(s.pick%3)*reactionTime, func() { _ = w.jobs.stopped || w.burst(s) })
		}
	}
	await()
	return true
}

// troubleTeardown is called when the teardown begins.
func (w *world) troubleTeardown(all incidents) {
	if s := w.scheduler.head.inTeardown; s.incident != "" {
		w.after(s.wait, func() {
			if !w.operator.tornDown && all[s.incident](w, s) {
				w.logf("== %s (%v)", s.incident, s.lasts)
				w.verdict.seen[troubleInTeardown]++
				w.operate()
			}
		})
	}
}

// setHead writes the operator's head into a shape, or deletes it there.
func (w *world) setHead(shape *provisioning.ClusterShape, written provisioning.ClusterShape) {
	id := w.head().spec.GroupID
	shape.Groups = slices.DeleteFunc(shape.Groups, func(g provisioning.NodeGroupSpec) bool { return g.GroupID == id })
	if spec := written.Group(id); spec != nil {
		shape.Groups = append(shape.Groups, *spec)
	}
}

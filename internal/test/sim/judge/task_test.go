//go:build proof

// This file draws tasks, which are groups of a cluster that end. task_program_test.go has what they run,
// task_operator_test.go their user, and verdict_task_test.go what that user would not accept.

package judge

import (
	"cmp"
	"maps"
	"slices"
	"testing"
	"time"

	"pgregory.net/rapid"

	"github.com/swactor/provisioning"
	"github.com/swactor/provisioning/members"
)

func TestProp_Tasks(t *testing.T) {
	if *onlyStory == 0 && *storyCount == 0 {
		t.Run("drills", func(t *testing.T) { playDrills(t, taskDrills) })
	}
	t.Run("drawn", func(t *testing.T) {
		played := judge(t, taskStories, length{full: 1000, short: 12})
		played.hasIncidents(oneIn(200), taskIncidents)
		played.hasCases(oneIn(20), commonTaskCases...)
		played.hasCases(oneIn(250), rareTaskCases...)
		played.noteCases(blamedForProgram, blamedForPeer)
	})
}

// taskRole is that of the last group of a story. It may need a head, which is then the first.
const taskRole role = "task"

// taskSetting describes a task and its first run.
type taskSetting struct {
	isGang       bool
	hasLeader    bool
	hasSidecar   bool // the head is one
	maxRestarts  int
	maxDuration  time.Duration
	drainTimeout time.Duration // or 0 for the default
	namesVersion bool          // the service sets Task.Version, as provisiond does, so a new version takes a deploy
	keepsResults bool          // outside the store, and passes them in as Task.Known
	hasTimers    bool          // the machines can end their own bill
	image        flaw
	headImage    flaw // or empty for a sound one
	program      program
	atExit       step // happens once in each run, when its program exits, unless it is empty
}

// taskStories are short, and their steps follow each other closely, because most tasks end within half an hour.
var taskStories = rapid.Custom(func(t *rapid.T) story {
	setting := drawSetting(t)
	random := setting.generator(1033) // rapid prefers the first values of a list
	task := &taskSetting{isGang: anyOf(random, true, false), maxRestarts: anyOf(random, 0, 1, 3, 3),
		maxDuration: anyOf[time.Duration](random, 0, 0, 0, 0, 0, 10, 18, 40) * time.Minute, drainTimeout: anyOf(random, 0, 0, 5*time.Minute),
		namesVersion: anyOf(random, true, false), keepsResults: anyOf(random, true, false), image: sound, program: drawProgram(random)}
	task.hasLeader = random.IntN(10) == 0 || task.isGang && random.IntN(3) == 0
	if random.IntN(12) == 0 {
		task.image = anyOf(random, invalid, refused, neverJoins, crashes, freezes, quits)
	}
	hasHead := random.IntN(3) == 0
	task.hasSidecar = hasHead && random.IntN(4) > 0

	s := newTaskStory(setting, task, anyOf(random, 1, 2, 3, 3, 4), hasHead)
	s.abrupt, s.cluster.warmUp = random.IntN(8) == 0, anyOf[time.Duration](random, 0, 2, 4)*time.Minute
	s.cluster.earlierScript, s.cluster.ranksExit = random.IntN(4) == 0, random.IntN(3) > 0
	if random.IntN(3) == 0 {
		withAlternatives(&s.groups[len(s.groups)-1], false)
	}
	s.drawSteps(t, s.bySeed(slices.Sorted(maps.Keys(ownTaskIncidents)), 1039), s.bySeed(taskOrders, 1049), s.bySeed(serviceTrouble, 1051))
	s.steps = s.steps[:8]
	for i := range s.steps {
		s.steps[i].wait, s.steps[i].lasts = min(s.steps[i].wait/3, 5*time.Minute), min(s.steps[i].lasts, 15*time.Minute)
	}
	if random.IntN(4) > 0 {
		task.atExit = step{incident: anyOf(random, troubleAtExit...), wait: anyOf[time.Duration](random, 0, 0, 1, 3, 8) * time.Second,
			pick: random.IntN(8), lasts: anyOf[time.Duration](random, 1, 3, 12) * time.Minute}
	}
	if random.IntN(20) == 0 { // a bad machine is replaced only if it is hit early, and its task has restarts left
		task.maxRestarts, s.cluster.warmUp, s.steps[0] = 3, 4*time.Minute, step{incident: "bad machine", pick: random.IntN(maxRanks)}
	}
	return s
})

// newTaskStory returns a story without steps.
func newTaskStory(setting setting, task *taskSetting, count int, hasHead bool) story {
	s := story{setting: setting, incidents: taskIncidents}
	s.phonesHome, s.checks = true, true
	s.cluster = &clusterSetting{roles: []role{taskRole}, ranksExit: true, task: task}
	if hasHead {
		s.cluster.roles = []role{headRole, taskRole}
	}
	for _, r := range s.cluster.roles {
		g := s.cluster.specOf(r)
		if g.Count = 1; r == taskRole {
			g.Count = count
		}
		s.groups = append(s.groups, g)
	}
	return s
}

// ownTaskIncidents concern the machines and the program of a task. Each story has one of them.
var ownTaskIncidents = incidents{
	"bad machine":        onMachine((*world).spoilMachine),
	"command that exits": clusterIncidents["command that exits"],
	"command that hangs": clusterIncidents["command that hangs"],
	"drain of a group":   (*world).retireGroup,
	"shortage":           (*world).beginShortage,
	"reboot of one":      powerIncidents["reboot of one"],
	"preemption":         onMachine(func(w *world, m *machine, _ step) bool { return w.notice(m, step{lasts: 2 * time.Minute}) }),
}

var taskIncidents = withCommonIncidents(joined(powerIncidents, joined(ownTaskIncidents, incidents{
	"takeover":  (*world).freezeLeader,
	"short cut": clusterIncidents["short cut"],
	"silent zone": func(w *world, s step) bool {
		return len(w.taskGroup().spec.Capacity.Alternatives) > 0 && begin(silentZone)(w, s)
	},
	"image whose command exits": rollOut(quits),
	"sidecar that never stops":  (*world).deafenSidecar,

	"retry":                 (*world).wishRetry,
	"new version":           (*world).newVersion,
	"reload":                (*world).reload,
	"restore after the end": (*world).restoreAfterEnd,
})))

var taskOrders = []incident{"retry", "new version", "reload", "restore after the end"}

// troubleAtExit hits the seconds between the exit of a program and the release of its machine, which steps seldom do.
var troubleAtExit = []incident{"kill", "kill", "kill", "deploy", "takeover", "store failure", "power cut", "reboot of all", "reboot of one",
	"silent loss", "preemption", "retire", "hang", "network cut", "pause all", "lost answers", "reload"}

func (s *setting) hasTask() bool { return s.cluster != nil && s.cluster.task != nil }

func (w *world) taskGroup() *group { return w.groups[len(w.groups)-1] }

func (w *world) isSidecar(g *group) bool {
	return w.hasTask() && w.cluster.task.hasSidecar && g.role == headRole
}

func (w *world) goesWithTask(m *machine) bool {
	return m.group.role == taskRole || w.isSidecar(m.group)
}

// hasRounds reports whether the commands of a group start only by an order.
func (r role) hasRounds() bool { return r == gangRole || r == taskRole }

// openTask is called before the first process starts.
func (w *world) openTask(all incidents) {
	w.task.incidents = all
	if w.isSidecar(w.groups[0]) { // it seldom lives for long enough to prove its image
		w.groups[0].lacksFallback = true
	}
	w.beginRun(w.cluster.task.program)
	w.watchResult()
}

// keepTask completes the configuration of the task for a new keeper.
func (w *world) keepTask(kept *members.Group) {
	s, g := w.cluster.task, w.taskGroup()
	kept.Count, kept.Task = g.spec.Count, &members.Task{MaxRestarts: s.maxRestarts, MaxDuration: cmp.Or(s.maxDuration, -1), Leader: s.hasLeader}
	if s.isGang {
		kept.Membership, kept.StopTimeout = members.Gang, s.drainTimeout
	}
	if s.namesVersion {
		kept.Task.Version = g.image.name
	}
	if s.keepsResults {
		kept.Task.Known = w.task.kept
	}
}

// taskPolicy shortens the stories with an image that never boots. The script of an earlier release needs more time,
// because it calls a machine that waits for others ready only after ten minutes.
func (w *world) taskPolicy() provisioning.RetryPolicy {
	bootTimeout := 10 * time.Minute
	if w.cluster.earlierScript {
		bootTimeout = 15 * time.Minute
	}
	return provisioning.RetryPolicy{BootstrapTimeout: bootTimeout, DrainTimeout: w.cluster.task.drainTimeout}
}

// troubleExit is called at each exit of a program that nobody has asked for.
func (w *world) troubleExit(run *taskRun) {
	s := w.cluster.task.atExit
	if run.exits++; s.incident == "" || run.exits != 1+s.pick%run.count {
		return
	}
	w.after(s.wait, func() {
		if !w.operator.tearsDown && w.task.incidents[s.incident](w, s) {
			w.logf("== %s (%v)", s.incident, s.lasts)
			w.verdict.seen[troubledExit]++
			w.operate()
		}
	})
}

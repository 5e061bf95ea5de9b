//go:build proof

// This file compares the condition of each group with the truth. remedy_test.go has the operator of these stories.

package judge

import (
	"fmt"
	"slices"
	"testing"
	"time"

	"github.com/stretchr/testify/require"
	"pgregory.net/rapid"

	"github.com/swactor/provisioning"
	conditions "github.com/swactor/provisioning/condition"
	"github.com/swactor/provisioning/internal/conditions/assess"
)

const (
	falselyReady  offence = "groups that are called ready while their commands do not serve"
	unnoticedHalt offence = "groups that are called progressing while they do not advance"
	uselessRemedy offence = "groups that their remedies do not make ready"
)

const (
	// truthTime is how long the truth has to hold before the condition must show it.
	truthTime = 2 * time.Minute
	// stillTime is how long a group may be progressing while nothing happens to its machines (docs/conditions.md).
	stillTime = 10*time.Minute + truthTime
	// fruitlessTime is the same while machines come and go in vain. It adds the first boot, copy and drain of each slot.
	// A drain alone may take that hour, so the group also has stillTime after the first drain of a slot.
	fruitlessTime = stillTime + time.Hour
)

func TestProp_ConditionsAreTrue(t *testing.T) {
	played := judge(t, conditionStories, length{full: 1000, short: 4})
	played.hasCases(oneIn(20), spellOf(conditions.Ready), spellOf(conditions.Stalled), spellOf(conditions.Blocked), followedRemedy)
	played.noteCases(lastResort)
}

var conditionStories = rapid.Custom(func(t *rapid.T) story {
	s := oneOf(t, deployStories, earlierScriptStories, taskStories, wayBackStories, clusterStories).Draw(t, "story")
	s.cluster.readsConditions = true
	return s
})

const (
	alwaysReady       defect = "each group is called ready"
	alwaysProgressing defect = "each group is called progressing"
	onlyLastResorts   defect = "the harmless remedies are missing"
)

func TestFalseConditionsAreNoticed(t *testing.T) {
	for flaw, want := range map[defect]offence{"": "", alwaysReady: falselyReady, alwaysProgressing: unnoticedHalt, onlyLastResorts: uselessRemedy} {
		s := watched(clusterSetting{roles: []role{quorumRole}, defect: flaw}, 3)
		s.abrupt = want == falselyReady || want == unnoticedHalt // which show before the operator comes
		s.incidents = incidents{"all off": func(w *world, _ step) bool {
			for _, m := range w.quorum().rented {
				w.unplug(m, step{pick: 3})
			}
			return true
		}}
		s.steps = []step{{incident: "all off"}, {wait: 20 * time.Minute, incident: "all off"}}
		if v := play(t, s, nil); want == "" {
			require.Empty(t, v.first)
		} else {
			require.Positive(t, v.counts[want], want)
		}
	}
}

func spellOf(state conditions.State) incident { return incident("group that becomes " + state) }

// conditionLedger has the last condition of a group, and what the truth has been meanwhile.
type conditionLedger struct {
	shown      conditions.Condition // zero while no process runs
	trueAt     time.Duration        // when it was last not ready, or rightly so
	stirredAt  time.Duration        // when it was last not progressing, or a machine was at some step
	gainedAt   time.Duration        // when it was last not progressing, or has gained something
	passing    int                  // commands, at the last look
	gains      map[string]bool
	tried      map[string]int // by the operator
	drains     int            // that the operator has ordered as a remedy
	answeredAt time.Duration  // with a remedy
	drainedAt  time.Duration  // when the service last called for the drain of a machine that was already gone

	hasFailedRetry bool // the operator's last one has returned an error, so it is worth repeating

	leavesSince  map[*machine]time.Duration
	firstDrainAt time.Duration // when a machine was last in the first drain of its slot

	workedAt     map[*machine]time.Duration // when each machine was last seen to work
	restartingAt map[*machine]time.Duration // when each machine was last seen to start or stop its command
	retainedAt   time.Duration              // when the shape in force last lacked the group
}

// noteDrainCall records a drain that no machine shows. The service cannot tell a machine that is gone from one that is
// cut off, so it waits for the answer, and that is a step with a time limit.
func (w *world) noteDrainCall(m *machine) {
	if m != nil && !m.isBilled() {
		m.group.drainedAt = w.now
	}
}

// watchConditions looks as often as a service does.
func (w *world) watchConditions() {
	if w.over {
		return
	}
	w.after(assess.Interval, w.watchConditions)
	var report assess.Report
	if p := w.process; p != nil && !w.operator.tearsDown {
		if p.manager != nil {
			p.conditions = p.shownConditions()
		} else if !p.observer.MaySkip() {
			p.conditions = p.observer.Look(p.controller, assess.IntentOf(p.controller))
		}
		report = p.conditions
	}
	for _, g := range w.groups {
		c := w.cluster.defect.spoil(report.Groups[g.spec.GroupID].Condition)
		if c.State != "" && (c.State != g.shown.State || c.Reason != g.shown.Reason) {
			w.logf("%s is %s (%s): %s", g.spec.GroupID, c.State, c.Reason, c.Message)
			w.verdict.seen[spellOf(c.State)]++
		}
		if w.isTranscribed() && (c.Message != g.shown.Message || !slices.Equal(c.Remedies, g.shown.Remedies)) {
			w.logf("    = %s: %s %v", g.spec.GroupID, c.Message, c.Remedies)
		}
		g.shown = c
		w.judgeReadiness(g)
		w.judgeProgress(g)
	}
}

func (d defect) spoil(c conditions.Condition) conditions.Condition {
	switch {
	case c.State == "":
	case d == alwaysReady:
		c.State = conditions.Ready
	case d == alwaysProgressing:
		c.State = conditions.Progressing
	case d == onlyLastResorts:
		c.Remedies = slices.DeleteFunc(slices.Clone(c.Remedies), func(r conditions.Remedy) bool { return !r.Erases })
	}
	return c
}

func (w *world) judgeReadiness(g *group) {
	if g.shown.State != conditions.Ready || w.doesAsTold(g) {
		g.trueAt = w.now
	} else if w.now-g.trueAt > truthTime && !w.awaitsFirstCheck(g) {
		w.charge(falselyReady, "%s: %v", g.shown.Message, w.machines)
	}
}

// awaitsFirstCheck reports whether a group has a silent machine that a new process may not have checked yet.
func (w *world) awaitsFirstCheck(g *group) bool {
	isSilent := func(m *machine) bool { return m.isBilled() && !w.reachable(m) }
	return w.now-w.process.startedAt < checkTime && g.count(isSilent) > 0
}

// doesAsTold reports whether the commands of a group serve, or have ended if it is a task.
func (w *world) doesAsTold(g *group) bool {
	switch {
	case g.role == taskRole:
		return g.count(func(m *machine) bool { return w.commandRuns(m) && !m.forgotten }) == 0
	case g.omission != notOmitted, w.isSidecar(g) && g.count((*machine).isBilled) == 0:
		return true
	}
	wanted := g.size()
	if spec := w.process.controller.Driver().ShapeOf(g.spec.GroupID).Group(g.spec.GroupID); spec != nil && w.during(storeFailing) {
		wanted = min(wanted, spec.Count-len(spec.Except)) // the operator got an error for a higher count
	}
	return g.count(w.passesCheck) >= wanted
}

func (w *world) judgeProgress(g *group) {
	if w.noteGains(g) || g.shown.State != conditions.Progressing || w.runsTask() {
		g.gainedAt = w.now
	} else if g.shown.Reason == conditions.ServiceOutage && w.during(networkCut) { // the time limit of a boot stands still
		g.gainedAt += assess.Interval
	}
	passing := g.count(func(m *machine) bool { return w.passesCheck(m) && w.reachable(m) }) // so the end of a cut is a recovery
	if g.gainedAt == w.now || passing > g.passing || g.count(w.isAtStep) > 0 {
		g.stirredAt = w.now
	}
	if w.awaitsTolerance(g) {
		g.stirredAt = w.now
	}
	g.stirredAt = max(g.stirredAt, g.drainedAt)
	g.passing = passing
	if needed := g.needs; needed != nil && g.shown.Group == needed.spec.GroupID || w.awaitsProgressingTask(g) || w.awaitsDrainOfUser(g) {
		g.stirredAt, g.gainedAt = w.now, w.now // that group is judged itself
	}
	steadyTime := time.Duration(g.spec.Rollout.MinReadySeconds) * time.Second // which is a step with a limit
	if w.noteLeavers(g); g.count(w.isInFirstDrain)+g.count(w.hasKnownJob) > 0 {
		g.firstDrainAt = w.now
	}
	isFruitless := w.now-g.gainedAt > fruitlessTime && w.now-g.firstDrainAt > stillTime
	if w.now-g.stirredAt > steadyTime+stillTime || isFruitless {
		w.charge(unnoticedHalt, "it last stirred at %v and gained at %v: %s: %v", g.stirredAt, g.gainedAt, g.shown.Message, w.machines)
	}
}

// awaitsTolerance reports whether a machine has stopped working less than its tolerance ago, while at least half of its group
// works. The manual counts that as progress. A new process may have to begin the tolerance again, and so does a group that is
// put back into the shape. A machine is not suspected for a restart of its command, so if it falls silent during one, its
// tolerance begins only with that silence.
func (w *world) awaitsTolerance(g *group) (waits bool) {
	if g.workedAt == nil {
		g.workedAt, g.restartingAt = map[*machine]time.Duration{}, map[*machine]time.Duration{}
	}
	if p := w.process; p != nil && p.controller.Driver().StatusOf(g.spec.GroupID).Retained {
		g.retainedAt = w.now
	}
	working := 0
	for _, m := range g.rented {
		if w.reachable(m) && w.startsOrStopsCommand(m) {
			g.restartingAt[m] = w.now
		}
		if w.passesCheck(m) && w.reachable(m) {
			g.workedAt[m] = w.now
			working++
		} else if workedAt, hasWorked := g.workedAt[m]; hasWorked && w.process != nil {
			since := max(workedAt, w.process.startedAt, g.retainedAt)
			if !w.reachable(m) {
				since = max(since, g.restartingAt[m])
			}
			if mayPassForWorking := !w.reachable(m) && !m.suspected && w.now-workedAt < checkTime; mayPassForWorking {
				working++ // no check has shown its silence yet
			}
			waits = waits || w.now-since <= tolerance+truthTime
		}
	}
	return waits && 2*working >= g.size()
}

// noteLeavers records when each machine was first seen to leave.
func (w *world) noteLeavers(g *group) {
	if g.leavesSince == nil {
		g.leavesSince = map[*machine]time.Duration{}
	}
	for _, m := range g.rented {
		if m.leaving && g.leavesSince[m] == 0 {
			g.leavesSince[m] = w.now
		}
	}
}

// isInFirstDrain reports whether a machine is within the time limit of its drain, and is the first to leave its slot since the
// group has last gained something. The manual counts that as progress, even after a boot that has used up its own time limit.
func (w *world) isInFirstDrain(m *machine) bool {
	g := m.group
	hasLeftBefore := func(other *machine) bool {
		return other != m && other.index == m.index && g.leavesSince[other] > g.gainedAt
	}
	isInTime := m.isBilled() && m.leaving && w.now-g.leavesSince[m] <= provisioning.DefaultDrainTimeout+truthTime
	return isInTime && g.count(hasLeftBefore) == 0
}

// awaitsProgressingTask reports whether a planned change of g has to wait for a task that is progressing by itself.
func (w *world) awaitsProgressingTask(g *group) bool {
	if !w.hasTask() {
		return false
	}
	task := w.taskGroup()
	isDue := func(m *machine) bool { return m.isBilled() && w.retiresByPlan(m) }
	isProgressing := task.shown.State == conditions.Progressing && task.shown.Group == task.spec.GroupID
	return task.needs == g && isProgressing && g.count(isDue) > 0
}

// awaitsDrainOfUser reports whether a group with a count of 0 has to wait for a machine of a group that needs it. That drain has
// to be within its time limit.
func (w *world) awaitsDrainOfUser(g *group) bool {
	drains := func(user *group) bool { return user.needs == g && user.count(w.isInFirstDrain) > 0 }
	return g.size() == 0 && slices.ContainsFunc(w.groups, drains)
}

// noteGains reports whether something has happened for the first time: a group has got new work or a new process, a command
// works, or a machine that has worked is gone.
func (w *world) noteGains(g *group) (isNews bool) {
	if g.gains == nil {
		g.gains, g.tried = map[string]bool{}, map[string]int{}
	}
	note := func(what ...any) {
		key := fmt.Sprint(what...)
		isNews, g.gains[key] = isNews || !g.gains[key], true
	}
	if p := w.process; p != nil {
		note(p.startedAt, p.told.revision, g.restarts)
	}
	for _, m := range g.rented {
		if w.passesCheck(m) {
			note(m.key)
			note(m.key, m.disk.installed)
		} else if !m.isBilled() && g.gains[fmt.Sprint(m.key)] {
			note(m.key, "is gone")
		}
	}
	return isNews
}

func (w *world) runsTask() bool { return w.hasTask() && w.taskGroup().count(w.commandExists) > 0 }

// isAtStep reports whether a machine boots, sets up, copies, hands over, stops its command or drains.
func (w *world) isAtStep(m *machine) bool {
	vanishedInBoot := m.readyAt == 0 && slices.Contains(w.held, m) // which the service may learn only from its time limit
	leaves := m.draining || m.leaving || w.isWithHooks(m)
	return vanishedInBoot || m.isBilled() && (m.seemsToBoot() || w.startsOrStopsCommand(m) || m.try != nil || leaves)
}

func (w *world) startsOrStopsCommand(m *machine) bool {
	starts := w.commandExists(m) && (!m.hasServed() || m.command.setsUp || w.now-m.command.startedAt < truthTime)
	stops := m.isStopping() && m.health == running
	return starts || stops
}

// seemsToBoot reports whether a machine boots as far as the store knows, which may have been restored or lost.
func (m *machine) seemsToBoot() bool {
	hasSlot := !m.forgotten || m.group.role == quorumRole // a quorum takes its forgotten members back
	return m.readyAt == 0 || m.joinIsForgotten && hasSlot || m.database != nil && m.database.isUnknown()
}

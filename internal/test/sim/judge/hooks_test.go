//go:build proof

// This file draws stories in which the manager has all four hooks. hooks_service_test.go has those hooks and their trouble, and
// verdict_hooks_test.go the demands on them.

package judge

import (
	"maps"
	"slices"
	"testing"
	"time"

	"pgregory.net/rapid"
)

func TestProp_Hooks(t *testing.T) {
	played := judge(t, hookStories, length{full: 500, short: 2})
	played.hasCases(perStory(1), lateCreate, finalizedRun, agreedDrain)
	played.hasCases(perStory(1), slices.Collect(maps.Values(seenMishaps))...)
	played.hasIncidents(oneIn(10), hookIncidents)
	played.hasCases(oneIn(10), createAfterFinalize, killedInHook, replacedAccused, "takeover", resumedRestore, copiedStore, movedStore, markedBackup)
	played.hasCases(oneIn(50), adoptedForFinalize, overdueDrain)
}

// These are the steps that a story gets.
const (
	brokenHook     incident = "hook that keeps failing"
	briefCustomer  incident = "customer that comes and soon leaves"
	accusedWorker  incident = "worker that only Check knows to be sick"
	falseAccusal   incident = "short accusation of a healthy machine"
	brokenDrain    incident = "Drain that fails beyond its deadline"
	restoredMarked incident = "marked backup across the requests of customers"
)

var hookIncidents = incidents{
	brokenHook:     func(w *world, s step) bool { return begin(hookSpells[s.pick%len(hookSpells)])(w, s) },
	briefCustomer:  (*world).welcomeBriefly,
	accusedWorker:  (*world).sickenWorker,
	falseAccusal:   (*world).accuseFalsely,
	brokenDrain:    (*world).breakDrain,
	restoredMarked: withMark((*world).restoreAcrossRequests),
}

var hookSpells = []spell{failingEnsure, failingFinalize, failingDrain, failingCheck}

// hookSetting describes a manager with hooks. Its store has a lease and knows its place, as one in PostgreSQL does.
type hookSetting struct {
	isFlaky bool // from the first step on, any call may go wrong, and any create may take effect late
	defect  defect
}

func (s *setting) hasHookDefect(d defect) bool { return s.hooks != nil && s.hooks.defect == d }

var hookStories = rapid.Custom(func(t *rapid.T) story { return drawHooks(managerStories.Draw(t, "story")) })

// drawHooks adds hooks and their trouble to a story with a manager.
func drawHooks(s story) story {
	random := s.generator(1151 + uint64(s.steps[0].pick)<<32 + uint64(s.steps[1].pick)<<40)
	s = withHooks(s, hookSetting{isFlaky: true})
	own := []incident{brokenHook, brokenHook, briefCustomer, briefCustomer, accusedWorker, falseAccusal}
	added := []incident{anyOf(random, own...), anyOf(random, own...), anyOf(random, brokenHook, briefCustomer, accusedWorker, brokenDrain),
		anyOf[incident](random, "kill", "takeover", "takeover"), anyOf(random, copiedStore, movedStore, markedBackup, restoredMarked)}
	for _, what := range added {
		next := step{incident: what, pick: random.IntN(240), wait: between(random, 0, 3*time.Minute), lasts: anyOf[time.Duration](random, 1, 3, 8, 15) * time.Minute}
		s.steps = slices.Insert(s.steps, random.IntN(len(s.steps)+1), next)
	}
	return s
}

// withHooks returns a story with a manager that may have the steps of this file.
func withHooks(s story, hooks hookSetting) story {
	s = withDoubts(s)
	s.hooks = &hooks
	s.incidents = joined(hookIncidents, s.incidents)
	s.incidents[copiedStore] = (*world).runManagerCopy
	return s
}

// welcomeBriefly deletes a cluster while its first creates may still be under way.
func (w *world) welcomeBriefly(s step) bool {
	if !w.welcome(s) {
		return false
	}
	c := w.desk.customers[len(w.desk.customers)-1]
	w.after(time.Duration(s.pick%120)*time.Second, func() {
		c.hasLeft = true
		w.noteRequestOf(c, "leaves")
		w.operate()
	})
	return true
}

// pickGuest returns a working machine of a customer who stays, or nil.
func (w *world) pickGuest(s step, roles ...role) *guest {
	working := slices.DeleteFunc(slices.Clone(w.desk.guests), func(g *guest) bool {
		return !slices.Contains(roles, g.role) || !g.model.Ready || g.mayEnd()
	})
	if len(working) == 0 {
		return nil
	}
	return working[s.pick%len(working)]
}

func (w *world) sickenWorker(s step) bool {
	g := w.pickGuest(s, workerRole)
	if g != nil {
		w.logf("%v is sick", g)
		g.isSick, g.dismissed = true, true
	}
	return g != nil
}

func (w *world) accuseFalsely(s step) bool {
	g := w.pickGuest(s, workerRole, quorumRole)
	if g != nil {
		w.logf("%v seems sick", g)
		g.seemsSickUntil = w.now + time.Minute
	}
	return g != nil
}

// breakDrain gives a customer a new image, and lets Drain fail for longer than the old workers may wait for it.
func (w *world) breakDrain(s step) bool {
	return w.changeCustomer(step{pick: s.pick/3*3 + 1}) && begin(failingDrain)(w, step{lasts: drainTimeout + 15*time.Minute})
}

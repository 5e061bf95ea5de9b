//go:build proof

// This file draws tasks with a MaxDuration. Nobody repairs their heads, and their service may end for good.
// verdict_bound_test.go checks their bill.

package judge

import (
	"testing"
	"time"

	"pgregory.net/rapid"

	"github.com/swactor/provisioning/members"
)

func TestProp_BillOfATaskEnds(t *testing.T) {
	played := judge(t, boundStories, length{full: 1000, short: 8})
	played.hasCases(oneIn(30), endOfService, endedItself, keptDeadline, timeFailure)
	played.hasCases(oneIn(100), crashedHead, sidecarFailure, canceledRun, unknownResult, nearBound)
}

const endOfService incident = "end of the service"

var boundIncidents = joined(taskIncidents, incidents{
	endOfService: (*world).abandon,
	"cancel":     (*world).cancelTask,
})

var boundStories = rapid.Custom(func(t *rapid.T) story {
	drawn := taskStories.Draw(t, "story")
	random, task := drawn.generator(1069+uint64(drawn.steps[0].pick)<<32), drawn.cluster.task
	task.maxDuration, task.hasTimers = anyOf[time.Duration](random, 6, 10, 18, 40)*time.Minute, random.IntN(4) > 0
	hasHead := random.IntN(2) == 0
	task.hasSidecar = hasHead && random.IntN(4) > 0
	switch trouble := random.IntN(4); {
	case !hasHead:
	case trouble < 2:
		task.headImage = anyOf(random, invalid, refused, neverJoins, crashes, freezes, quits)
	case trouble == 2:
		task.program.ending = crashesItsHead
	}

	s := newTaskStory(drawn.setting, task, 0, hasHead)
	s.groups[len(s.groups)-1], s.steps, s.incidents = drawn.groups[len(drawn.groups)-1], drawn.steps, boundIncidents
	s.abrupt, s.cluster.warmUp, s.cluster.ranksExit = false, drawn.cluster.warmUp, drawn.cluster.ranksExit
	if random.IntN(6) == 0 {
		s.steps[random.IntN(len(s.steps))].incident = "cancel"
	}
	if task.hasTimers && random.IntN(3) > 0 {
		s.steps[random.IntN(len(s.steps))].incident = endOfService
	}
	return s
})

// abandon ends the service. It comes back only long after the bound, so that the user can read the result.
func (w *world) abandon(step) bool {
	w.until[withoutService] = w.now + w.cluster.task.maxDuration + 2*time.Hour
	if p := w.process; p != nil {
		p.die(0)
	}
	return true
}

func (w *world) cancelTask(step) bool {
	p, run := w.process, w.wantedRun()
	if !w.serves() || p.hasImage != run.image || run.read.Version == "" {
		return false
	}
	run.mayBeCanceled, w.task.cancels = true, true
	p.request(func() error {
		err := members.Cancel(p.ctx, p.controller, w.taskGroup().spec.GroupID)
		w.takeTurn("cancel")
		w.task.cancels, run.isCanceled = false, err == nil && p.leads()
		return err
	})
	return true
}

package progress

import (
	"errors"
	"testing"
	"testing/synctest"
	"time"

	"github.com/stretchr/testify/assert"
	"github.com/stretchr/testify/require"
	"github.com/swactor/provisioning"
	"github.com/swactor/provisioning/members"
)

func task(id provisioning.NodeGroupID, state TaskState, status int) Group {
	g := Group{ID: id, Phase: Settled, Task: &Task{Group: id, State: state, Result: members.Result{Status: status}}}
	if state == Running {
		g.Phase = Pending
	}
	return g
}

func TestWhenAWaitIsOver(t *testing.T) {
	const goesOn = -1
	up, boots, halted := Group{ID: "web", Phase: Settled}, Group{ID: "web", Phase: Pending}, Group{ID: "web", Phase: Stuck}
	runs, succeeded, off := task("a", Running, 0), task("a", Succeeded, 0), task("a", Off, 0)
	for why, c := range map[string]struct {
		only        provisioning.NodeGroupID
		before, now []Group
		want        int
	}{
		"all are settled":                     {now: []Group{up, succeeded}},
		"a machine boots":                     {now: []Group{boots, succeeded}, want: goesOn},
		"only the named group counts":         {only: "a", now: []Group{halted, succeeded}},
		"a halt does not wait for a task":     {now: []Group{runs, halted}, want: NeedsPerson},
		"a failure waits for the other tasks": {now: []Group{runs, task("b", Failed, 7)}, want: goesOn},
		"the first failure gives the status":  {now: []Group{succeeded, task("b", Failed, 124), task("c", Failed, 7)}, want: 124},
		"a task that was off all along":       {now: []Group{up, off}},
		"the named task is off":               {only: "a", now: []Group{up, off}, want: NoResult},
		"a task is switched off":              {before: []Group{up, runs}, now: []Group{up, off}, want: NoResult},
		"a task is removed":                   {before: []Group{up, runs}, now: []Group{up}, want: NoResult},
		"a task becomes a plain group":        {before: []Group{runs}, now: []Group{{ID: "a", Phase: Settled}}, want: NoResult},
		"the name is misspelled":              {only: "wep", now: []Group{up}, want: NoResult},
	} {
		w := Watch{Group: c.only}
		if c.before != nil {
			isOver, _ := w.Judge(&Report{Groups: c.before})
			require.False(t, isOver, why)
		}
		status := 0
		if isOver, outcome := w.Judge(&Report{Groups: c.now}); !isOver {
			status = goesOn
		} else if failure, is := errors.AsType[*Failure](outcome); is {
			status = failure.Status
		}
		assert.Equal(t, c.want, status, why)
	}
}

func TestTheMomentAfterAnExitIsNoNews(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		var w Watch
		news := func(state TaskState) []string {
			return w.News(&Report{Groups: []Group{{ID: "a", Phase: Pending, Text: string(state), Task: &Task{State: state}}}})
		}
		assert.Equal(t, []string{"a waiting"}, news(Waiting))
		assert.Equal(t, []string{"a running"}, news(Running))
		assert.Empty(t, news(Waiting))
		time.Sleep(time.Minute)
		assert.Equal(t, []string{"a waiting"}, news(Waiting))
	})
}

func TestWhenKeptMachinesNeedNoService(t *testing.T) {
	timed, untimed, gone := task("a", Succeeded, 0), task("b", Succeeded, 0), task("c", Failed, 1)
	timed.Billed, timed.Task.Result.EndsItself, untimed.Billed = 2, true, 1
	sidecar := Group{ID: "head", Phase: Settled, Billed: 1}
	endsItself := func(billed int, groups ...Group) bool { return (&Report{Billed: billed, Groups: groups}).EndsItself() }
	assert.True(t, endsItself(3, timed, sidecar, gone))
	assert.False(t, endsItself(3, timed), "a machine is in no group")
	assert.False(t, endsItself(3, timed, untimed))
	assert.False(t, endsItself(2, timed, task("d", Running, 0)))
	assert.False(t, endsItself(1, sidecar, gone))
}

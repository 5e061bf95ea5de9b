package assess

import (
	"fmt"
	"testing"
	"time"

	"github.com/stretchr/testify/assert"

	"github.com/swactor/provisioning"
	"github.com/swactor/provisioning/condition"
	"github.com/swactor/provisioning/internal/core/wait"
)

// minutes returns the first letter of the state in each of 14 minutes, and the last verdict. The group has one of three machines up.
func minutes(t *testing.T, change func(minute int, f *Facts, g *Group)) (states string, last Verdict) {
	var memory Memory
	for minute := range 14 {
		f := &Facts{Now: time.Unix(int64(60*minute), 0), Status: provisioning.Status{Running: true},
			Groups: []Group{{Want: Want{ID: "db", Count: 3}, Status: provisioning.GroupStatus{Ready: 1, Up: 1}}}}
		change(minute, f, &f.Groups[0])
		before := fmt.Sprint(memory)
		r, next := Derive(f, memory)
		assert.Equal(t, before, fmt.Sprint(memory), "Derive has changed its argument")
		states, last, memory = states+string(r.Whole.State[0]), r.Whole, next
	}
	return states, last
}

// addAwaitedTask adds a task that has begun its run, and for which a change of the first group waits.
func addAwaitedTask(f *Facts) *Group {
	head := &f.Groups[0]
	head.Up = 1
	head.AwaitedTask = "job"
	f.Groups = append(f.Groups, Group{
		Want:     Want{ID: "job", Count: 1, Task: true, Needs: []groupID{head.ID}},
		Findings: Findings{Run: Run{Began: time.Unix(1, 0)}},
	})
	return &f.Groups[1]
}

// A wait for the head alone outlasts a task that needs a person, so the head may not be blocked with it.
func TestAHeadStallsWhileItsTaskIsBlocked(t *testing.T) {
	var memory Memory
	var report Report
	for minute := range 11 {
		f := &Facts{Now: time.Unix(int64(60*minute), 0), Status: provisioning.Status{Running: true}, Groups: []Group{{Want: Want{ID: "db", Count: 1}}}}
		addAwaitedTask(f).Concerns = []Concern{{Text: "help", NeedsPerson: true, Reason: condition.UploadFails}}
		report, memory = Derive(f, memory)
		assert.False(t, report.Groups["db"].CallsPerson())
	}
	assert.Equal(t, condition.UploadFails, report.Groups["job"].Reason)
	assert.Equal(t, condition.MembersWait, report.Groups["db"].Reason)
}

func TestTheStateOverTime(t *testing.T) {
	const stalls, goesOn = "ppppppppppssss", "pppppppppppppp"
	boot := func(attempt int) []Step {
		return []Step{{Kind: BootStep, Node: "db-1", Attempt: provisioning.NodeAttemptID(attempt)}}
	}
	call := func(r condition.Reason) []Concern { return []Concern{{Text: "help", NeedsPerson: true, Reason: r}} }
	for why, c := range map[string]struct {
		want   string
		reason condition.Reason
		change func(minute int, f *Facts, g *Group)
	}{
		"a stall needs no cause":        {stalls, condition.NoProgress, func(int, *Facts, *Group) {}},
		"a long boot":                   {goesOn, condition.Starting, func(_ int, _ *Facts, g *Group) { g.Steps = boot(1) }},
		"a boot that is repeated":       {stalls, condition.NoProgress, func(m int, _ *Facts, g *Group) { g.Steps = boot(m) }},
		"a machine that comes and goes": {stalls, condition.NoProgress, func(m int, _ *Facts, g *Group) { g.Status.Up -= m % 2 }},
		"one more machine ends a stall": {"ppppppppppsspp", condition.Starting, func(m int, _ *Facts, g *Group) { g.Status.Up = m / 12 }},
		"new work has its own time":     {goesOn, condition.Starting, func(m int, _ *Facts, g *Group) { g.Count += m / 8 }},
		"a pause does not count":        {"bbbbbbbbbbbbpp", condition.Starting, func(m int, f *Facts, g *Group) { f.Status.Paused, g.AwaitsTurn = m < 12, true }},
		"an error outlasts the next call": {stalls, condition.NoCapacity, func(m int, _ *Facts, g *Group) {
			if m == 5 {
				g.Activity.Trouble = wait.Cause{Reason: wait.SoldOut, Detail: "sold out"}
			}
		}},
		"a bad program blocks at once":  {"bbbbbbbbbbbbbb", condition.ProgramFails, func(_ int, _ *Facts, g *Group) { g.Concerns = call(condition.ProgramFails) }},
		"a lost majority gets a minute": {"pbbbbbbbbbbbbb", condition.MembersOff, func(_ int, _ *Facts, g *Group) { g.Concerns = call(condition.MembersOff) }},
		"endless elections stall":       {stalls, condition.MembersWait, func(m int, _ *Facts, g *Group) { g.Concerns = call(condition.MembersFail)[:m%2] }},
		"a pause hides no bad program": {"bbbbbbbbbbbbbb", condition.ProgramFails, func(_ int, f *Facts, g *Group) {
			f.Status.Paused, g.AwaitsTurn, g.Concerns = true, true, call(condition.ProgramFails)
		}},
		"a head waits as long as its task runs":  {goesOn, condition.Starting, func(_ int, f *Facts, _ *Group) { addAwaitedTask(f).Busy = true }},
		"a head waits as long as its task boots": {goesOn, condition.Starting, func(_ int, f *Facts, _ *Group) { addAwaitedTask(f).Steps = boot(1) }},
		"a head and a task that wait for each other stall": {stalls, condition.MembersWait, func(_ int, f *Facts, _ *Group) {
			addAwaitedTask(f)
			f.Groups[0].Up = 0
		}},
		"a task does not wait for a deploy that waits for it": {stalls, condition.NoCapacity, func(_ int, f *Facts, _ *Group) {
			addAwaitedTask(f).Activity.Trouble = wait.Cause{Reason: wait.SoldOut, Detail: "sold out"}
			f.Groups[0].Program.Pending = true
		}},
		"a user waits as long as its need": {goesOn, condition.Starting, func(_ int, f *Facts, g *Group) {
			g.Steps = boot(1)
			f.Groups = append(f.Groups, Group{Want: Want{ID: "app", Count: 1, Needs: []groupID{"db"}}})
		}},
	} {
		states, last := minutes(t, c.change)
		assert.Equal(t, c.want, states, why)
		assert.Equal(t, c.reason, last.Reason, why)
	}
}

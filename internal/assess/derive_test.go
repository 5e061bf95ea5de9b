package assess

import (
	"fmt"
	"testing"
	"time"

	"github.com/stretchr/testify/assert"

	"github.com/swactor/provisioning"
	"github.com/swactor/provisioning/internal/reasons"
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

func TestTheStateOverTime(t *testing.T) {
	const stalls, goesOn = "ppppppppppssss", "pppppppppppppp"
	boot := func(attempt int) []Step {
		return []Step{{Kind: BootStep, Node: "db-1", Attempt: provisioning.NodeAttemptID(attempt)}}
	}
	call := func(r reasons.Reason) []Concern { return []Concern{{Text: "help", NeedsPerson: true, Reason: r}} }
	for why, c := range map[string]struct {
		want   string
		reason reasons.Reason
		change func(minute int, f *Facts, g *Group)
	}{
		"a stall needs no cause":        {stalls, reasons.NoProgress, func(int, *Facts, *Group) {}},
		"a long boot":                   {goesOn, reasons.Starting, func(_ int, _ *Facts, g *Group) { g.Steps = boot(1) }},
		"a boot that is repeated":       {stalls, reasons.NoProgress, func(m int, _ *Facts, g *Group) { g.Steps = boot(m) }},
		"a machine that comes and goes": {stalls, reasons.NoProgress, func(m int, _ *Facts, g *Group) { g.Status.Up -= m % 2 }},
		"one more machine ends a stall": {"ppppppppppsspp", reasons.Starting, func(m int, _ *Facts, g *Group) { g.Status.Up = m / 12 }},
		"new work has its own time":     {goesOn, reasons.Starting, func(m int, _ *Facts, g *Group) { g.Count += m / 8 }},
		"a pause does not count":        {"bbbbbbbbbbbbpp", reasons.Starting, func(m int, f *Facts, g *Group) { f.Status.Paused, g.AwaitsTurn = m < 12, true }},
		"an error outlasts the next call": {stalls, reasons.NoCapacity, func(m int, _ *Facts, g *Group) {
			if m == 5 {
				g.Activity.Trouble = Trouble{Reason: reasons.NoCapacity, Text: "sold out"}
			}
		}},
		"a bad program blocks at once":  {"bbbbbbbbbbbbbb", reasons.ProgramFails, func(_ int, _ *Facts, g *Group) { g.Concerns = call(reasons.ProgramFails) }},
		"a lost majority gets a minute": {"pbbbbbbbbbbbbb", reasons.MembersOff, func(_ int, _ *Facts, g *Group) { g.Concerns = call(reasons.MembersOff) }},
		"endless elections stall":       {stalls, reasons.NoProgress, func(m int, _ *Facts, g *Group) { g.Concerns = call(reasons.MembersFail)[:m%2] }},
		"a pause hides no bad program": {"bbbbbbbbbbbbbb", reasons.ProgramFails, func(_ int, f *Facts, g *Group) {
			f.Status.Paused, g.AwaitsTurn, g.Concerns = true, true, call(reasons.ProgramFails)
		}},
		"a user waits as long as its need": {goesOn, reasons.Starting, func(_ int, f *Facts, g *Group) {
			g.Steps = boot(1)
			f.Groups = append(f.Groups, Group{Want: Want{ID: "app", Count: 1, Needs: []groupID{"db"}}})
		}},
	} {
		states, last := minutes(t, c.change)
		assert.Equal(t, c.want, states, why)
		assert.Equal(t, c.reason, last.Reason, why)
	}
}

package group

import (
	"testing"
	"time"

	"github.com/stretchr/testify/require"
	"github.com/swactor/provisioning"
	_ "github.com/swactor/provisioning/internal/test/seed"
	"github.com/swactor/provisioning/members/internal/clock"
	"github.com/swactor/provisioning/members/internal/machine"
	"pgregory.net/rapid"
)

// The command has never served, so it gets no excuse.
func TestProp_OnlyThreeExitsInHalfAnHourFailAMachine(t *testing.T) {
	rapid.Check(t, func(t *rapid.T) {
		v := NewPlain(&View{Settings: Settings{Needs: []provisioning.NodeGroupID{"head"}}})
		v.Machines = []*machine.Machine{{Node: machine.Node{Entry: machine.Entry{State: machine.Up}, Scripted: true, WasReady: true, Unproven: true}}}
		v.Hear(v.Machines[0], machine.Report{})
		var exits []clock.Instant
		for range 8 {
			v.Now += clock.Instant(time.Duration(rapid.IntRange(0, 25).Draw(t, "minutes")) * time.Minute)
			exits = append(exits, v.Now)
			v.Hear(v.Machines[0], machine.Report{Exits: len(exits)})
			require.Empty(t, v.takeCrashed(), "the verdict waits")
			isThird := len(exits) >= 3 && v.Now.Since(exits[len(exits)-3]) <= 30*time.Minute
			v.Now += clock.Instant(2 * time.Minute)
			require.Equal(t, isThird, len(v.takeCrashed()) == 1)
			if isThird {
				return
			}
		}
	})
}

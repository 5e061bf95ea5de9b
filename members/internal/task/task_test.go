package task

import (
	"encoding/json"
	"fmt"
	"math"
	"testing"
	"time"

	"github.com/stretchr/testify/assert"
	"github.com/stretchr/testify/require"
	"github.com/swactor/provisioning"
	"github.com/swactor/provisioning/internal/core/lifecycle"
	"github.com/swactor/provisioning/members/internal/clock"
	"github.com/swactor/provisioning/members/internal/group"
	"github.com/swactor/provisioning/members/internal/machine"
)

// A memo that is too large could never be stored, and the machines would stay.
func TestTheLargestTaskFitsIntoAMemo(t *testing.T) {
	const attempt = 1_900_000_000_000 // attempts may jump to the Unix time in milliseconds
	v := New(&group.View{Settings: group.Settings{Count: MaxCount}}, Settings{MaxRestarts: math.MaxInt})
	v.Version, v.Run = "v", Memo{Version: "v", Count: MaxCount}
	for i := range v.Count {
		m := &machine.Machine{Node: machine.Node{Entry: machine.Entry{Index: i, Key: provisioning.ExternalKey{Attempt: attempt}}}}
		m.Report.Round.Number = 10
		v.CountFailure(m)
		v.countLost(m, machine.Round{Number: 11}, lossReboot)
		v.countLost(m, machine.Round{Number: 12}, lossGone)
	}
	require.Equal(t, MaxCount, v.Run.CountFailures())
	text, err := json.Marshal(v.Run)
	require.NoError(t, err)
	assert.Less(t, len(text), 512<<10)
}

func TestAClockThatIsSetBackNeitherProlongsATaskNorEndsItsNextRun(t *testing.T) {
	began := time.Date(2030, 1, 1, 0, 0, 0, 0, time.UTC)
	v := New(new(group.View), Settings{MaxDuration: time.Hour})
	v.Version, v.Wall, v.Now = "v", began, clock.Instant(time.Minute)
	v.beginRun(false)
	for _, c := range []struct {
		wall, active time.Duration
		isOverdue    bool
	}{
		{59 * time.Minute, 59 * time.Minute, false},
		{time.Hour, time.Minute, true}, // the service was down
		{-24 * time.Hour, 59 * time.Minute, false},
		{-24 * time.Hour, time.Hour, true},
	} {
		v.Wall, v.Now = began.Add(c.wall), clock.Instant(time.Minute+c.active)
		assert.Equal(t, c.isOverdue, v.isOverdue(), fmt.Sprint(c))
	}
	v.Run.end("", 0)
	v.settings.Known = Known{Version: "v", Began: began, IsFinal: true}
	v.runAgain()
	assert.False(t, v.MissesKnownResult())
	assert.False(t, v.isOverdue())
}

// The records are read before the status, so they may still have a machine that is no longer billed. If that counted, its
// log would be printed as the output of the new run.
func TestAMachineThatHasJustGoneIsNotOfTheNextRun(t *testing.T) {
	v := New(&group.View{Settings: group.Settings{Count: 1}}, Settings{Version: "v"})
	v.Version, v.Wall = "v", time.Date(2030, 1, 1, 0, 0, 0, 0, time.UTC)
	v.beginRun(true)
	v.Look(&Rollout{Spec: new(provisioning.NodeGroupSpec), Nodes: []lifecycle.Node{{ReadyAt: v.Wall.Add(-time.Hour)}}})
	require.False(t, v.Run.Clearing)
	assert.Equal(t, v.Wall, v.Run.MachinesSince)
}

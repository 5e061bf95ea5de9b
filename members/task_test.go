package members

import (
	"encoding/json"
	"fmt"
	"math"
	"testing"
	"time"

	"github.com/stretchr/testify/assert"
	"github.com/stretchr/testify/require"

	"github.com/swactor/provisioning"
)

func TestNewRefusesATaskOrASidecarThatCannotWork(t *testing.T) {
	for want, groups := range map[string][]Group{
		"Task is not possible in a quorum":    {{ID: "g", Membership: Quorum, Task: &Task{}}},
		"Sidecar is not possible in a quorum": {{ID: "g", Membership: Quorum, Sidecar: true}},
		"Sidecar is not possible in a gang":   {{ID: "g", Task: &Task{}, Sidecar: true}},
		"Task has a negative limit":           {{ID: "g", Task: &Task{MaxRestarts: -1}}},
		"must be at most 5000":                {{ID: "g", Task: &Task{}, Count: 5001}},
		"RestartUnhealthy is not for a task":  {{ID: "g", Task: &Task{}, RestartUnhealthy: true}},
		`names the task "g"`:                  {{ID: "g", Task: &Task{}}, {ID: "next", Needs: []provisioning.NodeGroupID{"g"}}},
	} {
		_, err := New(groups...)
		require.ErrorIs(t, err, provisioning.ErrInvalidConfig, want)
		assert.ErrorContains(t, err, want)
	}
}

// Stores have the version, so another digest would run all finished tasks again.
func TestTheVersionOfATaskNeverChanges(t *testing.T) {
	spec := provisioning.NodeGroupSpec{Shape: provisioning.NodeShape{Image: "v1"}, Boot: Boot(Commands{Command: []string{"train", "-n"}})}
	spec.Boot.Env["A"] = "1"
	assert.Equal(t, "8-bb438f04f4a45aff", (&Group{Count: 8, Task: &Task{}}).versionOf(&spec))
}

func TestTheMemoOfATaskKeepsItsForm(t *testing.T) {
	const text = `{"version":"v","began":"2030-01-02T03:04:05Z","beganActive":6,"clearing":true,"halts":1,"work":"w",` +
		`"boots":{"count":1,"last":"l","invalid":["a"]},"done":{"1":7},"round":2,"layout":9,` +
		`"failures":{"0":{"count":4,"last":"2-9","out":true}},"lost":{"0":{"count":1,"gone":2,"last":"1-9"}},"over":true,"failure":"f","status":3}`
	var memo taskMemo
	require.NoError(t, json.Unmarshal([]byte(text), &memo))
	again, err := json.Marshal(memo)
	require.NoError(t, err)
	assert.JSONEq(t, text, string(again))
}

// A memo that is too large could never be stored, and the machines would stay.
func TestTheLargestTaskFitsIntoAMemo(t *testing.T) {
	const attempt = 1_900_000_000_000 // attempts may jump to the Unix time in milliseconds
	v := view{Group: Group{Count: maxTaskCount, Task: &Task{MaxRestarts: math.MaxInt}}}
	v.version, v.task.Version = "v", "v"
	for i := range v.Count {
		m := &machine{node: node{entry: entry{Member: Member{Index: i, Key: provisioning.ExternalKey{Attempt: attempt}}}}}
		m.round.number = 10
		v.countFailure(m)
		v.countLost(m, round{number: 11}, lossReboot)
		v.countLost(m, round{number: 12}, lossGone)
	}
	require.Equal(t, maxTaskCount, v.task.result().Failures)
	text, err := json.Marshal(v.task)
	require.NoError(t, err)
	assert.Less(t, len(text), 512<<10)
}

func TestAClockThatIsSetBackNeitherProlongsATaskNorEndsItsNextRun(t *testing.T) {
	began := time.Date(2030, 1, 1, 0, 0, 0, 0, time.UTC)
	v := view{Group: Group{Task: &Task{MaxDuration: time.Hour}}}
	v.version, v.wall, v.now = "v", began, instant(time.Minute)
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
		v.wall, v.now = began.Add(c.wall), instant(time.Minute+c.active)
		assert.Equal(t, c.isOverdue, v.isOverdue(), fmt.Sprint(c))
	}
	v.task.end("", 0)
	v.Task.Known = Result{Version: "v", Began: began, Ended: true}
	v.runAgain()
	assert.False(t, v.missesKnownResult())
	assert.False(t, v.isOverdue())
}

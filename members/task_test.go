package members

import (
	"encoding/json"
	"testing"

	"github.com/stretchr/testify/assert"
	"github.com/stretchr/testify/require"
	"github.com/swactor/provisioning"
	"github.com/swactor/provisioning/members/internal/task"
)

func TestNewRefusesATaskOrASidecarThatCannotWork(t *testing.T) {
	for want, groups := range map[string][]Group{
		"Task is not possible in a quorum":    {{ID: "g", Membership: Quorum, Task: &Task{MaxDuration: -1}}},
		"Sidecar is not possible in a quorum": {{ID: "g", Membership: Quorum, Sidecar: true}},
		"Sidecar is not possible in a gang":   {{ID: "g", Task: &Task{MaxDuration: -1}, Sidecar: true}},
		"Task has a negative limit":           {{ID: "g", Task: &Task{MaxDuration: -1, MaxRestarts: -1}}},
		"Task.MaxDuration is missing":         {{ID: "g", Task: &Task{}}},
		"must be at most 5000":                {{ID: "g", Task: &Task{MaxDuration: -1}, Count: 5001}},
		`names the task "g"`:                  {{ID: "g", Task: &Task{MaxDuration: -1}}, {ID: "next", Needs: []provisioning.NodeGroupID{"g"}}},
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
	assert.Equal(t, "8-bb438f04f4a45aff", newTenant(new(Keeper), Group{Count: 8, Task: &Task{MaxDuration: -1}}).task.VersionOf(&spec))
}

func TestTheMemoOfATaskKeepsItsForm(t *testing.T) {
	const text = `{"version":"v","began":"2030-01-02T03:04:05Z","beganActive":6,"clearing":true,"work":"w",` +
		`"boots":{"count":1,"last":"l","invalid":["a"]},"done":{"1":7},"round":2,"layout":9,` +
		`"failures":{"0":{"count":4,"last":"2-9","out":true}},"lost":{"0":{"count":1,"gone":2,"last":"1-9"}},"over":true,"failure":"f","status":3}`
	var memo task.Memo
	withRetiredField := `{"halts":1,` + text[1:]
	require.NoError(t, json.Unmarshal([]byte(withRetiredField), &memo))
	again, err := json.Marshal(memo)
	require.NoError(t, err)
	assert.JSONEq(t, text, string(again))
}

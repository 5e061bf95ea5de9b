package cli

import (
	"encoding/json"
	"fmt"
	"testing"
	"time"

	"github.com/stretchr/testify/assert"
	"github.com/stretchr/testify/require"
	"github.com/swactor/provisioning/internal/conditions/notices"
)

func TestStatusPrintsTheStatesOfTheServiceAsTheyAre(t *testing.T) {
	var cluster statusView
	require.NoError(t, json.Unmarshal([]byte(`{
		"status": {"groups": [{"group": "web", "desired": 100}]},
		"groups": {"web": {"program": {"failsOn": ["web-70"]},
			"members": [{"node": "web-1", "condition": "exited"}, {"node": "web-2", "condition": "failing"}]}},
		"attention": [{"group": "web", "urgency": 2}]}`), &cluster))
	slots := make([]slotView, 100)
	for i := range slots {
		slots[i] = slotView{Node: fmt.Sprint("web-", i), Group: "web", State: "ready", Summary: fmt.Sprintf("web-%d: ready", i)}
	}
	slots[70].State = "suspected"
	slots[70].Summary = "web-70 reports, but its command has exited with status 1"
	out := printed(t, &cluster, slots, false)
	assert.Contains(t, out, "99 ready, 1 suspected")
	assert.Regexp(t, `web-70 .*its command has exited with status 1\n`, out)
	assert.NotContains(t, out, "drain -force")

	cluster.Attention = append(cluster.Attention, notices.Line{Group: "web", Urgency: notices.Red})
	assert.NotContains(t, printed(t, &cluster, slots, false), "drain -force", "only a condition offers that")
}

func TestStatusDoesNotSayThatAKeptMachineBoots(t *testing.T) {
	cluster := &statusView{tasks: make(taskList, 1)}
	cluster.tasks[0].Group, cluster.tasks[0].Result.IdleUntil = "job", time.Now()
	assert.Equal(t, "kept", cluster.withConditions([]slotView{{Node: "job-0", Group: "job", State: "booting"}})[0].State)
}

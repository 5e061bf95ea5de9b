package cli

import (
	"context"
	"encoding/json"
	"net/http"
	"net/http/httptest"
	"testing"
	"testing/synctest"
	"time"

	"github.com/stretchr/testify/assert"
	"github.com/stretchr/testify/require"

	"github.com/swactor/provisioning"
	"github.com/swactor/provisioning/condition"
	"github.com/swactor/provisioning/fakebackend"
	"github.com/swactor/provisioning/internal/conditions/notices"
	"github.com/swactor/provisioning/internal/conditions/reasons"
	"github.com/swactor/provisioning/pool"
	"github.com/swactor/provisioning/status"
)

// printedFor sends what the library makes of some facts through JSON, as the socket does.
func printedFor(t *testing.T, f notices.Facts) string {
	f.Status.Running = true
	served, err := json.Marshal(map[string]any{"attention": notices.Choose(&f).Lines})
	require.NoError(t, err)
	var cluster statusView
	require.NoError(t, json.Unmarshal(served, &cluster))
	return printed(t, &cluster, nil, false)
}

func TestTheRemediesForAClusterNameTheirCommands(t *testing.T) {
	blocked := func(reason condition.Reason, group provisioning.NodeGroupID, slot provisioning.LogicalNodeID) condition.Condition {
		return condition.Condition{State: condition.Blocked, Reason: reason, Group: group, Node: slot, Remedies: reasons.Remedies(reason)}
	}
	stray := &provisioning.ManagedNode{Record: provisioning.NodeRecord{Node: "/orphans-1", Orphan: &provisioning.ExternalKey{Node: "stray-0"}}}
	ofQuorum := &provisioning.ManagedNode{Record: provisioning.NodeRecord{Node: "/orphans-0", Orphan: &provisioning.ExternalKey{Node: "db-0"}}}
	out := printedFor(t, notices.Facts{
		Status: provisioning.Status{Groups: []provisioning.GroupStatus{{Group: "db", Desired: 1}}},
		Slots:  []provisioning.Explanation{{Node: "/orphans-0", Held: true}, {Node: "/orphans-1", Held: true}},
		Nodes:  nodes{"/orphans-0": ofQuorum, "/orphans-1": stray},
		Conditions: map[provisioning.NodeGroupID]condition.Condition{
			"db":    blocked(condition.NoSpareMember, "db", "db-0"),
			"old":   blocked(condition.DataRetained, "old", ""),
			"train": blocked(condition.GangFails, "train", ""),
			"user":  blocked(condition.GangFails, "train", ""),
		},
	})
	assert.Regexp(t, `^(?s)[^>]*
> db: give db switchover: true and a leaveCommand that hands its data over, then run provisiond reload
> db: put db back in the file as it was, then run provisiond reload
> db: provisiond retry db tries again, and takes back any drain that waits for its turn
> db: provisiond drain -force db-0 gives a machine up if nothing else helps, which erases its disk
> old: put old back in the file as it was, then run provisiond reload
> old: provisiond erase old destroys its machines, with their data
> train: correct or undo the edit, then run provisiond reload train
> train: provisiond drain, for each of its slots, gives the gang new machines
> stray: provisiond erase stray destroys its machines, with their data
$`, out)
}

type nodes map[provisioning.LogicalNodeID]*provisioning.ManagedNode

func (all nodes) Node(id provisioning.LogicalNodeID) (provisioning.ManagedNode, bool) {
	return *all[id], true
}

func TestStatusNamesTheKeysThatHelpAQueue(t *testing.T) {
	f := notices.Facts{Pools: []pool.Stats{{Group: "w", Waiting: 1, Reason: pool.WaitMax}, {Group: "well", Waiting: 1, Reason: pool.WaitBooting}}}
	assert.Regexp(t, "^[^>]*\n> w: jobs.max sets the group's maximum\n$", printedFor(t, f))
	f.Scalers = map[provisioning.NodeGroupID]notices.Scaler{"w": {NeedsProbe: true}}
	assert.Regexp(t, "^[^>]*\n> w: add jobs.probe.*\n$", printedFor(t, f))
}

func TestStatusNamesTheCommandsAndKeysThatHelpASlot(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		priced := provisioning.Capacity{Alternatives: []provisioning.Alternative{{Name: "small", PricePerHour: 1}}}
		dear := provisioning.Capacity{Alternatives: []provisioning.Alternative{{Name: "large", PricePerHour: 9}}}
		c, err := provisioning.NewController(provisioning.ControllerConfig{Backend: fakebackend.New(fakebackend.Config{ManualBootstrap: true}),
			OnEvent: func(provisioning.Event) {},
			Shape: provisioning.ClusterShape{MaxSpendPerHour: 5, Groups: []provisioning.NodeGroupSpec{
				{GroupID: "dear", Count: 1, Capacity: dear},
				{GroupID: "slow", Count: 1, Capacity: priced, Health: provisioning.Health{KeepFailedSeconds: 3600}},
			}}})
		require.NoError(t, err)
		go c.Run(t.Context())
		defer c.Close(context.Background())
		statusAfter := func(d time.Duration) string {
			time.Sleep(d)
			page := httptest.NewRecorder()
			status.Handler(c).ServeHTTP(page, httptest.NewRequest(http.MethodGet, "/status.json", nil))
			var cluster statusView
			require.NoError(t, json.Unmarshal(page.Body.Bytes(), &cluster))
			return printed(t, &cluster, nil, false)
		}
		assert.Regexp(t, "^[^>]*\n> dear: maxSpendPerHour sets the spending cap\n$", statusAfter(time.Minute))
		out := statusAfter(40 * time.Minute)
		assert.Contains(t, out, "\n> slow: provisiond drain slow-0 gives a kept machine back early\n")
		assert.Contains(t, out, "\n> slow: bootTimeout sets")
	})
}

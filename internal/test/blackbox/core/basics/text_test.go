package basics_test

import (
	"encoding/json"
	"testing"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/swactor/provisioning"
)

// What is not set is left out: JSON has no zero times, no null and no kind "none".
func TestJSONLeavesOutWhatIsNotSet(t *testing.T) {
	for _, v := range []any{provisioning.Status{}, provisioning.GroupStatus{}, provisioning.DriverStats{}, provisioning.ExecutorStats{}, provisioning.Explanation{Now: driverEpoch}, provisioning.Event{Kind: provisioning.EventReady, At: driverEpoch}, provisioning.Plan{Actions: []provisioning.Action{{Kind: provisioning.Insert}}},
		provisioning.NodeDecision{}, provisioning.UpdatePlan{}, provisioning.Forecast{}, provisioning.BilledSlot{}, provisioning.RetryPolicy{}, provisioning.Completion{Kind: provisioning.CreateLease}, provisioning.Observation{Kind: provisioning.NodeLost}, provisioning.Effect{Kind: provisioning.CreateLease}, provisioning.ManagedNode{}, provisioning.Machine{}, provisioning.ShapeFault{},
		provisioning.CreateLeaseRequest{}, provisioning.LookupEndpointRequest{}, provisioning.StartBootstrapRequest{}, provisioning.DestroyLeaseRequest{}, provisioning.CancelBootstrapRequest{}, provisioning.FollowRequest{}} {
		text, err := json.Marshal(v)
		require.NoError(t, err, "%T", v)
		for _, zero := range []string{"null", `"none"`, `"0001-`} {
			require.NotContains(t, string(text), zero, "%T", v)
		}
	}
}

// An error is written as its text.
func TestJSONHasErrors(t *testing.T) {
	for want, v := range map[string]any{
		`"notInForce":"test: it broke"`:                                               provisioning.Status{NotInForce: errBroken},
		`{"kind":"StoreFailed","at":"2030-01-02T03:04:05Z","error":"test: it broke"}`: provisioning.Event{Kind: provisioning.EventStoreFailed, At: driverEpoch, Err: errBroken},
		`"from":"New"`:               provisioning.Event{Kind: provisioning.EventStage, From: provisioning.StageNew, To: provisioning.StageFailed},
		`"error":"test: it broke"`:   provisioning.Plan{Faults: []provisioning.Action{{Err: errBroken}}},
		`,"error":"test: it broke"}`: provisioning.NodeDecision{Err: errBroken},
	} {
		text, err := json.Marshal(v)
		require.NoError(t, err)
		require.Contains(t, string(text), want)
	}
}

var driverEpoch = time.Date(2030, 1, 2, 3, 4, 5, 0, time.UTC)

func TestSSHEndpointString(t *testing.T) {
	for want, e := range map[string]provisioning.SSHEndpoint{
		"10.0.0.1:22": {Host: "10.0.0.1", Port: 22}, "host:65535": {Host: "host", Port: 65535}, ":0": {}, "[2001:db8::1]:22": {Host: "2001:db8::1", Port: 22},
	} {
		require.Equal(t, want, e.String())
	}
}

func TestMachineString(t *testing.T) {
	require.Equal(t, "machine m of provider p, created for w-0, attempt 3", provisioning.Machine{Provider: "p", Lease: "m", Key: provisioning.ExternalKey{Run: "r", Node: "w-0", Attempt: 3}}.String())
	require.Equal(t, "machine m", provisioning.Machine{Lease: "m"}.String())
}

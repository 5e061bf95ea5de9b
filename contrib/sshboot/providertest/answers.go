// This file checks what the user gets for each answer that a cloud can give to a create.

package providertest

import (
	"context"
	"testing"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/swactor/provisioning"
	"github.com/swactor/provisioning/contrib/sshboot"
	"github.com/swactor/provisioning/fakebackend"
)

// Meaning is what a failed create means. Each answer of a cloud has exactly one.
type Meaning string

// The meanings, and what [CheckAnswer] expects for each.
const (
	SoldOut     Meaning = "sold out"     // the slot takes another alternative, and a rollout waits
	OverQuota   Meaning = "over quota"   // the same
	Refused     Meaning = "refused"      // the same; for any other answer that proves that no machine exists
	InvalidSpec Meaning = "invalid spec" // the slot takes another alternative, and a rollout halts
	Throttled   Meaning = "throttled"    // the slot and a rollout wait
	Unknown     Meaning = "unknown"      // a machine may exist: like Refused, but only after AmbiguousCreateTimeout
)

// causes has the meanings that the user sees as the cause of a failure.
var causes = map[Meaning]provisioning.FailureCause{
	SoldOut: provisioning.OutOfCapacity, OverQuota: provisioning.QuotaReached, InvalidSpec: provisioning.InvalidSpec,
}

// CheckAnswer checks what the user gets if the cloud gives the same answer to each create of a
// group. Its other calls must work. The answer may also come later, as the state of the machine.
//
// A controller runs the group twice, beside a simulated cloud that works: first with that cloud
// as its second alternative, and then in a rollout from that cloud. Hours pass in the time of the
// controller alone, so CheckAnswer works with real servers and inside [testing/synctest].
func CheckAnswer(t *testing.T, means Meaning, provider sshboot.Provider, group provisioning.NodeGroupSpec) {
	t.Helper()
	group.Count, group.Rollout = 2, provisioning.Rollout{Surge: 2, HaltAfter: 3}
	checkFallback(t, means, provider, group)
	checkRollout(t, means, provider, group)
}

func checkFallback(t *testing.T, means Meaning, provider sshboot.Provider, group provisioning.NodeGroupSpec) {
	t.Helper()
	spot := provisioning.NodeShape{Interruptible: group.Shape.Interruptible}
	group.Capacity.Alternatives = []provisioning.Alternative{{Name: "tested", Provider: tested, Shape: spot}, {Name: "spare", Provider: spare, Rank: 1}}
	c := startTwoClouds(t, "fallback", provider, group)
	c.run(10 * time.Minute)
	require.NotEmpty(t, c.failures, "no call has failed")
	first := c.failures[0]
	require.Equal(t, causes[means], first.Cause, "the cause of: %v", first)
	require.Equal(t, means == Unknown, first.Class == provisioning.ClassAmbiguous, "whether the result is unknown: %v", first)

	if means == Unknown || means == Throttled {
		require.Empty(t, c.spare.Machines(), "a slot has not waited after: %v", first)
		c.run(provisioning.DefaultAmbiguousCreateTimeout + 10*time.Minute)
	}
	if means == Throttled {
		require.Empty(t, c.spare.Machines(), "a slot has not waited after: %v", first)
	} else {
		require.Equal(t, group.Count, c.Status().Ready, "not all slots have fallen back: %v", c.ExplainCluster())
	}
	c.tearDown()
}

func checkRollout(t *testing.T, means Meaning, provider sshboot.Provider, group provisioning.NodeGroupSpec) {
	t.Helper()
	group.Provider = spare
	c := startTwoClouds(t, "rollout", provider, group)
	c.run(time.Hour)
	working := c.spare.Machines()
	require.Len(t, working, group.Count)
	require.NoError(t, c.Update(t.Context(), func(s *provisioning.ClusterShape) { s.Group(group.GroupID).Provider = tested }))
	for range 12 { // two hours, or until enough has failed for a halt
		if c.run(10 * time.Minute); means != Unknown && len(c.failures) >= 2*group.Rollout.HaltAfter {
			break
		}
	}
	require.NotEmpty(t, c.failures, "no call has failed")
	require.Equal(t, means == InvalidSpec, c.Status().Groups[0].Halted > 0, "whether the rollout has halted after: %v", c.failures[0])
	require.Equal(t, working, c.spare.Machines())
	c.tearDown()
}

// The names of the two clouds.
const tested, spare provisioning.ProviderKind = "tested", "spare"

// twoClouds is a controller in the virtual time of the spare cloud.
type twoClouds struct {
	*provisioning.Controller
	t        *testing.T
	runID    provisioning.RunID
	tested   sshboot.Provider
	spare    *fakebackend.Backend
	failures []provisioning.Event // of calls
}

func startTwoClouds(t *testing.T, run provisioning.RunID, provider sshboot.Provider, group provisioning.NodeGroupSpec) *twoClouds {
	t.Helper()
	c := &twoClouds{t: t, runID: run, tested: provider, spare: fakebackend.New(fakebackend.Config{})}
	t.Cleanup(c.spare.Close)
	work := c.spare.NewWork()
	var err error
	c.Controller, err = provisioning.NewController(provisioning.ControllerConfig{
		Backend: provisioning.ByProvider{tested: Booted{provider}, spare: fakebackend.Lister{Backend: c.spare}}, Go: work.Go, Clock: work.Clock(nil),
		Store: provisioning.NoStore,
		Shape: provisioning.ClusterShape{RunID: run, Groups: []provisioning.NodeGroupSpec{group}},
		Retry: provisioning.RetryPolicy{InitialDelay: 30 * time.Second, MaxDelay: 5 * time.Minute}, // few calls, because each takes real time
		OnEvent: func(e provisioning.Event) {
			if e.Kind == provisioning.EventObserved && e.Class != provisioning.ClassNone {
				c.failures = append(c.failures, e)
			}
		},
	})
	require.NoError(t, err)
	return c
}

// within returns a context that ends after a virtual time.
func (c *twoClouds) within(d time.Duration) context.Context {
	ctx, stop := context.WithCancel(c.t.Context())
	c.spare.At(c.spare.Now().Add(d), stop)
	return ctx
}

func (c *twoClouds) run(d time.Duration) {
	c.t.Helper()
	require.NoError(c.t, c.Run(c.within(d)))
}

// tearDown checks that nothing is left in either cloud.
func (c *twoClouds) tearDown() {
	c.t.Helper()
	require.NoError(c.t, c.Teardown(c.within(time.Hour)))
	require.Empty(c.t, c.spare.Machines())
	for machine, err := range c.tested.ListMachines(c.t.Context(), c.runID) {
		require.NoError(c.t, err)
		require.Fail(c.t, "a machine is left", "%+v", machine)
	}
}

// Package waits checks that the cause of a wait reaches the condition of a cluster. A test passes if the reason is specific or
// the message names the cause, so it leaves the names of new reasons and the wording to the library.
package waits

import (
	"context"
	"log/slog"
	"regexp"
	"sync"
	"testing"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/swactor/provisioning"
	"github.com/swactor/provisioning/clusters"
	"github.com/swactor/provisioning/condition"
	"github.com/swactor/provisioning/fakebackend"
)

var quiet = slog.New(slog.DiscardHandler)

// cloud is a provider whose answers a test can change at any time.
type cloud struct {
	fakebackend.Lister

	mu    sync.Mutex
	rules rules
}

// rules are the answers of a cloud. A nil field means success.
type rules struct {
	call  func(fakebackend.Call) fakebackend.Outcome
	check func(provisioning.ExternalKey) error
	drain func(provisioning.ExternalKey) error
}

func newCloud(t *testing.T) *cloud {
	c := new(cloud)
	c.Backend = fakebackend.New(fakebackend.Config{Start: time.Now(), JoinAfter: 30 * time.Second, DistinctAddresses: true,
		OnCall: func(call fakebackend.Call) fakebackend.Outcome {
			if rule := c.get().call; rule != nil {
				return rule(call)
			}
			return call.Outcome
		}})
	var wg sync.WaitGroup
	wg.Go(func() { c.Run(t.Context()) })
	t.Cleanup(func() { wg.Wait(); c.Close() })
	return c
}

func (c *cloud) set(r rules) {
	c.mu.Lock()
	defer c.mu.Unlock()
	c.rules = r
}

func (c *cloud) get() rules {
	c.mu.Lock()
	defer c.mu.Unlock()
	return c.rules
}

func (c *cloud) CheckNode(_ context.Context, req provisioning.CheckNodeRequest) error {
	if rule := c.get().check; rule != nil {
		return rule(req.Key)
	}
	return nil
}

func (c *cloud) DrainNode(_ context.Context, req provisioning.DrainNodeRequest) error {
	if rule := c.get().drain; rule != nil {
		return rule(req.Key)
	}
	return nil
}

// keyOf returns the key of the latest machine of a slot.
func (c *cloud) keyOf(node provisioning.LogicalNodeID) (key provisioning.ExternalKey) {
	for _, m := range c.Machines() {
		if m.Key.Node == node && m.Key.Attempt > key.Attempt {
			key = m.Key
		}
	}
	return key
}

// answering returns a rule that gives one outcome to all calls of a kind.
func answering(kind provisioning.OperationKind, outcome fakebackend.Outcome) func(fakebackend.Call) fakebackend.Outcome {
	return func(call fakebackend.Call) fakebackend.Outcome {
		if call.Kind == kind {
			return outcome
		}
		return call.Outcome
	}
}

// service is a manager with one cluster, whose only group is "work".
type service struct {
	*clusters.Manager
	t *testing.T
}

func start(t *testing.T, config clusters.Config) service {
	config.Store, config.Logger = new(fakebackend.Store), quiet
	m, err := clusters.Open(t.Context(), config)
	require.NoError(t, err)
	var wg sync.WaitGroup
	wg.Go(func() { _ = m.Run(t.Context()) })
	t.Cleanup(wg.Wait)
	return service{m, t}
}

func agents(count int) clusters.Group {
	return clusters.Group{Machines: provisioning.NodeGroupSpec{Count: count}}
}

func (s service) apply(g clusters.Group) {
	require.NoError(s.t, s.Apply(s.t.Context(), "c", clusters.Spec{Groups: clusters.Groups{"work": g}}))
}

func (s service) reach(g clusters.Group) clusters.Cluster {
	s.apply(g)
	ctx, cancel := context.WithTimeout(s.t.Context(), time.Hour)
	defer cancel()
	c, err := s.Wait(ctx, "c")
	require.NoError(s.t, err)
	return c
}

// after returns the condition of the cluster after some time.
func (s service) after(d time.Duration) condition.Condition {
	time.Sleep(d)
	c, err := s.Get("c")
	require.NoError(s.t, err)
	s.t.Logf("the controller says: %s", c.Controller.ExplainCluster())
	s.t.Logf("the condition says: %s, %s: %s %v", c.Condition.State, c.Condition.Reason, c.Condition.Message, actionsOf(c.Condition))
	return c.Condition
}

func actionsOf(c condition.Condition) (all []string) {
	for _, r := range c.Remedies {
		all = append(all, r.Action)
	}
	return all
}

// requireCause requires that the reason or the message matches a pattern, in any case of letters.
func requireCause(t *testing.T, c condition.Condition, pattern string) {
	t.Helper()
	require.NotEqual(t, condition.Ready, c.State)
	require.Regexp(t, regexp.MustCompile("(?i)"+pattern), string(c.Reason)+": "+c.Message)
	require.NotEqual(t, condition.NoProgress, c.Reason, "that means that no cause is known")
}

package embedding_test

import (
	"bytes"
	"strings"
	"testing"
	"time"

	"github.com/stretchr/testify/require"

	p "github.com/swactor/provisioning"
	"github.com/swactor/provisioning/fakebackend"
)

// The image changes while a job runs that never ends.
func TestALoopDrainsIfItsExecutorCan(t *testing.T) {
	ours := func(x *p.Executor) p.EffectExecutor { return x }
	embedded := func(x *p.Executor) p.EffectExecutor { return struct{ *p.Executor }{x} }
	foreign := func(x *p.Executor) p.EffectExecutor { return queue{x} }
	twoHours := p.RetryPolicy{DrainTimeout: 2 * time.Hour}
	ofGroup := func(policy p.RetryPolicy) map[p.NodeGroupID]p.RetryPolicy {
		return map[p.NodeGroupID]p.RetryPolicy{"w": policy}
	}
	for name, c := range map[string]struct {
		config   p.Config
		executor func(*p.Executor) p.EffectExecutor
		plain    bool // the backend is no Drainer
		lasts    time.Duration
		warns    bool
	}{
		"with a limit":                {config: p.Config{Retry: twoHours}, executor: ours, lasts: 2 * time.Hour},
		"with the default limit":      {executor: ours, lasts: p.DefaultDrainTimeout},
		"with the limit of a group":   {config: p.Config{GroupRetry: ofGroup(twoHours)}, executor: ours, lasts: 2 * time.Hour},
		"with an inherited limit":     {config: p.Config{Retry: twoHours, GroupRetry: ofGroup(p.RetryPolicy{CancelLimit: 2})}, executor: ours, lasts: 2 * time.Hour},
		"turned off":                  {config: p.Config{Retry: p.RetryPolicy{DrainTimeout: -1}}, executor: ours},
		"turned off for a group":      {config: p.Config{Retry: twoHours, GroupRetry: ofGroup(p.RetryPolicy{DrainTimeout: -1})}, executor: ours},
		"embedded in another type":    {config: p.Config{Retry: twoHours}, executor: embedded, lasts: 2 * time.Hour},
		"the backend cannot":          {config: p.Config{Retry: twoHours}, executor: ours, plain: true, warns: true},
		"another executor":            {executor: foreign},
		"another one, with a limit":   {config: p.Config{Retry: twoHours}, executor: foreign, warns: true},
		"another one that is vouched": {config: p.Config{Retry: twoHours, Drains: true}, executor: foreign, lasts: 2 * time.Hour},
	} {
		t.Run(name, func(t *testing.T) {
			log, journal := captureLog(t), new(bytes.Buffer)
			fake := fakebackend.New(fakebackend.Config{Inline: true})
			var backend p.EffectBackend = fakebackend.Drainer{Backend: fake}
			if c.plain {
				backend = fake
			}
			c.config.Journal = journal
			driver := newDriver(t, workers("r", 1, "v1"), c.config)
			executor := c.executor(inline(t, backend, driver.Deliver))
			drive(t, driver, executor, start)
			job, err := fake.StartJob(driver.Billed()[0].Key, 0)
			require.NoError(t, err)

			require.NoError(t, driver.UpdateDesired(t.Context(), workers("r", 1, "v2")))
			for drive(t, driver, executor, start); job.State() == fakebackend.JobRunning; drive(t, driver, executor, fake.Now()) {
				next, ok := driver.RequeueAt()
				require.True(t, ok)
				fake.AdvanceTo(next)
			}
			require.Equal(t, c.lasts, fake.Now().Sub(start))
			require.Equal(t, c.lasts > 0, fake.Calls("w-0", p.DrainNode) > 0)
			require.Equal(t, map[bool]int{true: 1}[c.warns], strings.Count(log.String(), "the drain limit has no effect"))

			report, err := p.Replay(journal)
			require.NoError(t, err)
			require.NoError(t, report.Difference)
		})
	}
}

func TestAStateOfATestIsCheckedAndCompleted(t *testing.T) {
	desired, err := p.Expand(workers("r", 3, "v1"))
	require.NoError(t, err)
	var nodes []p.ManagedNode
	for spec := range desired.All() {
		nodes = append(nodes, p.ManagedNode{Record: p.NodeRecord{Spec: spec}})
	}
	nodes[1].Attempt, nodes[1].Record.Stage = 7, p.StageLeaseRequested
	nodes[1].Pending = &p.PendingOperation{ID: p.OperationID{Attempt: 7, Sequence: 4}, Kind: p.CreateLease, Deadline: start.Add(time.Minute)}
	state, err := p.NewClusterState(nodes...)
	require.NoError(t, err)
	require.Zero(t, nodes[0].Attempt, "the caller's nodes have changed")
	require.EqualValues(t, 10, state.NextAttemptID)
	plan := p.Decide(state, desired, start)
	require.Len(t, plan.Actions, 2)
	require.Equal(t, p.OperationID{Attempt: 9, Sequence: 1}, plan.Actions[1].OperationID)
	require.Equal(t, start.Add(time.Minute), plan.RequeueAt)

	empty, err := p.NewClusterState()
	require.NoError(t, err)
	require.Len(t, p.Decide(empty, desired, start).Actions, 3)

	for problem, nodes := range map[string][]p.ManagedNode{
		"duplicate slot":          {nodes[0], nodes[0]},
		"is also that of":         {nodes[1], {Attempt: 7, Record: nodes[0].Record}},
		"ready without a lease":   {{Record: p.NodeRecord{Spec: nodes[0].Record.Spec, Stage: p.StageDormant, Ready: true}}},
		"spec is of another slot": {{Record: p.NodeRecord{Spec: nodes[0].Record.Spec, Node: "w-5", Index: 5}}},
		"name does not match":     {{}},
	} {
		_, err := p.NewClusterState(nodes...)
		require.ErrorIs(t, err, p.ErrInvalidState)
		require.ErrorContains(t, err, problem)
	}
}

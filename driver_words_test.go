// These tests follow what a backend, a tenant or the executor says on its way to an explanation.

package provisioning

import (
	"bytes"
	"context"
	"errors"
	"fmt"
	"testing"
	"testing/synctest"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/swactor/provisioning/internal/core/tag"
)

// drainingStory returns a story whose only node has the first call of its drain in flight.
func drainingStory(t *testing.T, config Config) *driverStory {
	config.Drains = true
	s := newDriverStory(t, config, groupWithImage("w", 1, "v1"))
	s.ready()
	s.update()
	s.drive()
	return s
}

func (s *driverStory) onlyNode() *node { return s.d.cluster.state.at("w", 0) }

func (s *driverStory) explainOnlyNode() Explanation {
	e, exists := s.d.Explain("w-0", s.now)
	require.True(s.t, exists)
	return e
}

func (s *driverStory) awaitNextCall() {
	s.now = s.onlyNode().nextEffectAt.AsTime()
	s.d.Trigger()
	s.drive()
}

func TestTheWordsAroundStillWorkingReachTheNodeAndNotTheStore(t *testing.T) {
	var store changeLog
	s := drainingStory(t, Config{Store: &store})
	for _, c := range []struct {
		answer error
		want   string
	}{
		{fmt.Errorf("%w: a budget forbids the eviction", ErrStillWorking), "a budget forbids the eviction"},
		{ErrStillWorking, ""},
		{RetryAfter(fmt.Errorf("the budget of db: %w", ErrStillWorking), time.Minute), "the budget of db"},
		{ErrNotExited, ""},
		{fmt.Errorf("kube: %w: the budget is 0", ErrNotExited), "kube: the budget is 0"},
		{errors.Join(ErrStillWorking, errors.New("no budget")), "no budget"},
		{holdForWork{errDataTenantBusy, "it copies the budget"}, "it copies the budget"},
	} {
		s.endBecause(DrainNode, c.answer)
		require.Equal(t, c.want, s.onlyNode().workText, c.answer)
		s.awaitNextCall()
	}
	require.Equal(t, tag.DataTenantBusy, s.onlyNode().holdTag)
	for _, record := range store {
		require.False(t, bytes.Contains(record.Value, []byte("budget")), record.Key)
	}
	require.NotContains(t, stateAsJSON(t, s.d.Snapshot()), "budget")

	s.end(DrainNode, ClassNone)
	require.Empty(t, s.onlyNode().workText, "the drain is over")
}

func TestTheWordsAroundThrottledReachTheLimiterAndNotTheStore(t *testing.T) {
	var store changeLog
	s := newDriverStory(t, Config{Store: &store}, groupWithImage("w", 1, "v1"))
	s.climb(CreateLease)
	s.endBecause(CreateLease, Throttled(errors.New("RequestLimitExceeded")))
	limiter := s.d.cluster.gate.rates.find(s.onlyNode(), CreateLease)
	require.Equal(t, "RequestLimitExceeded", limiter.refusalText)
	require.Equal(t, tag.None, limiter.refusalTag)
	for _, record := range store {
		require.False(t, bytes.Contains(record.Value, []byte("RequestLimitExceeded")), record.Key)
	}
}

func TestAFailureInOurWordsIsStillAFailure(t *testing.T) {
	s := newDriverStory(t, Config{}, groupWithImage("w", 1, "v1"))
	s.climb(CreateLease)
	s.endBecause(CreateLease, errors.New("the pool of the provider says: the executor was closed"))
	require.EqualValues(t, 1, s.explainOnlyNode().Failures)
}

func TestADrainThatIsPutOffKeepsItsTimesAndIsNoFailure(t *testing.T) {
	why := errors.New("the drain waits for a survey")
	var logged []string
	failing := drainingStory(t, Config{})
	waiting := drainingStory(t, Config{OnEvent: func(e Event) { logged = append(logged, e.logMessage()) }})
	answer := func(plain, tagged error) Explanation {
		failing.endBecause(DrainNode, plain)
		waiting.endBecause(DrainNode, tagged)
		want, got := failing.onlyNode().export(), waiting.onlyNode().export()
		want.Retry.LastError, want.Retry.LastErrorTag = got.Retry.LastError, got.Retry.LastErrorTag
		require.Equal(t, want, got)
		e := waiting.explainOnlyNode()
		failing.awaitNextCall()
		waiting.awaitNextCall()
		return e
	}
	for range 3 {
		e := answer(NotStarted(why), NotStarted(tag.Mark(tag.PutOff, why)))
		require.Zero(t, e.Failures)
		require.Empty(t, e.LastError)
		require.Contains(t, e.String(), "; the drain waits for a survey")
		require.NotContains(t, e.String(), "failure")
	}
	require.Contains(t, logged, "DrainWaits")
	require.NotContains(t, logged, "OperationFailed")

	e := answer(ErrStillWorking, ErrStillWorking)
	require.Zero(t, e.Failures)
	require.NotContains(t, e.String(), "survey", "that wait is over")

	e = answer(errors.New("boom"), errors.New("boom"))
	require.Equal(t, "could not drain the node: boom", e.LastError)
	require.Contains(t, logged, "OperationFailed")
}

// turnstile is a limiter that gives a turn for each value that is sent.
type turnstile chan struct{}

func (l turnstile) Wait(ctx context.Context) error {
	select {
	case <-l:
		return nil
	case <-ctx.Done():
		return ctx.Err()
	}
}

// silentProvider never answers a create.
type silentProvider struct{ EffectBackend }

func (silentProvider) CreateLease(ctx context.Context, _ CreateLeaseRequest) (CreateLeaseResult, error) {
	<-ctx.Done()
	return CreateLeaseResult{}, ctx.Err()
}

func TestACallInTheQueueOfRateLimitedIsNotInFlight(t *testing.T) {
	for _, getsTurn := range []bool{true, false} {
		synctest.Test(t, func(t *testing.T) {
			limiter, d := make(turnstile), newTestDriver(t, Config{}, groupWithImage("w", 1, "v1"))
			var answer Completion
			deliver := func(o Observation) { answer = o.Completion }
			x, err := NewExecutor(RateLimited(silentProvider{}, limiter), ExecutorConfig{Deliver: deliver})
			require.NoError(t, err)
			mustDrive(t, d, driverEpoch, x)
			awaitsTurn := func() bool {
				synctest.Wait()
				e, _ := d.Explain("w-0", driverEpoch)
				require.Equal(t, CreateLease, e.Pending)
				return e.awaitsTurn
			}
			require.True(t, awaitsTurn())

			want := tag.StoppedInLine
			if getsTurn {
				limiter <- struct{}{}
				require.False(t, awaitsTurn())
				want = tag.Stopped
			}
			require.NoError(t, x.Close(t.Context()))
			require.Equal(t, want, answer.Tag)
		})
	}
}

//go:build unix

package program

import (
	"context"
	"errors"
	"sync"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"

	"github.com/stretchr/testify/assert"
	"github.com/stretchr/testify/require"

	"github.com/swactor/provisioning"
	"github.com/swactor/provisioning/contrib/sshboot/providertest"
	"github.com/swactor/provisioning/fakebackend"
)

// Each program ends only once all have begun.
func TestSlowProgramsRunSideBySide(t *testing.T) {
	t.Parallel()
	const script = `: >$$; until set -- *; [ $# = 20 ]; do sleep 0.2; done; echo $$`
	p := Program{Command: []string{"/bin/sh", "-c", script}, Dir: t.TempDir(), Limits: ProviderLimits()}
	ctx, cancel := context.WithTimeout(t.Context(), 2*time.Minute)
	defer cancel()
	var calls sync.WaitGroup
	for range 20 {
		calls.Go(func() {
			err := p.Do(ctx, Create)
			for errors.Is(err, provisioning.ErrThrottled) { // on a very busy host
				err = p.Do(ctx, Create)
			}
			assert.NoError(t, err)
		})
	}
	calls.Wait()
	require.Empty(t, p.Limits[Create].running)
	require.Empty(t, p.Limits[Create].starting)
}

func TestCreatesHoldUpOnlyCreates(t *testing.T) {
	t.Parallel()
	p := Program{Command: []string{"/bin/sh", "-c", "echo []"}, Limits: ProviderLimits()}
	for range maxRunning {
		turn, err := p.Limits[Create].await(t.Context())
		require.NoError(t, err)
		turn.started()
	}
	providertest.Failed(t, p.Do(t.Context(), Create), provisioning.ClassNotStarted, provisioning.ErrThrottled)
	for _, verb := range []Verb{List, Get, Destroy} {
		require.NoError(t, p.Do(t.Context(), verb))
	}
}

// slowCloud takes 10 ms to start a create, and then most of the default timeout.
type slowCloud struct {
	provisioning.EffectBackend
	limit           *limit
	throttled, made atomic.Int64
	killed          atomic.Int64
}

const createTime = 118 * time.Second

func (c *slowCloud) CreateLease(ctx context.Context, req provisioning.CreateLeaseRequest) (none provisioning.CreateLeaseResult, _ error) {
	turn, err := c.limit.await(ctx)
	if err != nil {
		c.throttled.Add(1)
		return none, err
	}
	defer turn.end()
	time.Sleep(10 * time.Millisecond)
	turn.started()
	if time.Sleep(createTime); ctx.Err() != nil {
		c.killed.Add(1)
	}
	c.made.Add(1)
	return c.EffectBackend.CreateLease(ctx, req)
}

func TestTheWaitForATurnGetsNoProgramKilled(t *testing.T) {
	for machines, within := range map[int]time.Duration{1000: createTime + 2*time.Second, 3000: 3*createTime + time.Minute} {
		synctest.Test(t, func(t *testing.T) {
			cloud := &slowCloud{EffectBackend: fakebackend.New(fakebackend.Config{}), limit: newLimit()}
			controller, err := provisioning.NewController(provisioning.ControllerConfig{Backend: cloud, Store: provisioning.NoStore, Shape: provisioning.ClusterShape{
				RunID: "r", Groups: []provisioning.NodeGroupSpec{{GroupID: "g", Count: machines, Shape: provisioning.NodeShape{Image: "v1"}}}}})
			require.NoError(t, err)
			ctx, stop := context.WithTimeout(t.Context(), within)
			defer stop()
			require.NoError(t, controller.Run(ctx))
			assert.EqualValues(t, machines, cloud.made.Load())
			assert.Zero(t, cloud.killed.Load())
			assert.Equal(t, machines > maxRunning, cloud.throttled.Load() > 0)
			_, err = controller.Close(t.Context())
			require.NoError(t, err)
		})
	}
}

func TestACallWithAShortTimeoutDoesNotSpendItWaiting(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		l := newLimit()
		ctx, cancel := context.WithTimeout(t.Context(), time.Second)
		defer cancel()
		for range maxStarting {
			_, err := l.await(ctx)
			require.NoError(t, err)
		}
		_, err := l.await(ctx)
		require.ErrorIs(t, err, provisioning.ErrThrottled)
		require.NoError(t, ctx.Err())
	})
}

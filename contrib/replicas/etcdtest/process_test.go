//go:build proof && linux

package etcdtest_test

import (
	"errors"
	"os"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/stretchr/testify/assert"
	"github.com/stretchr/testify/require"
	"go.etcd.io/etcd/api/v3/v3rpc/rpctypes"
	clientv3 "go.etcd.io/etcd/client/v3"

	"github.com/swactor/provisioning"
	"github.com/swactor/provisioning/contrib/replicas"
	"github.com/swactor/provisioning/contrib/replicas/etcdtest"
	"github.com/swactor/provisioning/contrib/replicas/internal/etcdprocess"
	"github.com/swactor/provisioning/fakebackend"
)

func init() {
	os.Setenv("ETCD_CLIENT_DEBUG", "panic") // the client logs each call that fails
	startEtcd = func(t *testing.T) *etcdtest.Cluster { return clusterOf(etcdprocess.Start(t)) }
}

func clusterOf(server *etcdprocess.Server) *etcdtest.Cluster {
	return &etcdtest.Cluster{Endpoints: []string{server.Endpoint}}
}

// poll waits for a status of run a that no write announces.
func (p *process) poll(is func(provisioning.Status) bool) {
	p.t.Helper()
	require.EventuallyWithT(p.t, func(t *assert.CollectT) {
		s, err := p.Status(p.t.Context(), "a")
		require.NoError(t, err)
		require.True(t, is(s.Cluster), "%+v", s)
	}, time.Minute, 100*time.Millisecond)
}

// etcd reaches its quota, and then the only node fails.
func TestServerIsFull(t *testing.T) {
	t.Parallel()
	s, ctx := newServiceOn(t, clusterOf(etcdprocess.Start(t, "--quota-backend-bytes", "1000000")), fakebackend.Config{}), t.Context()
	owner, other := s.start(), s.caller()
	require.NoError(t, owner.Submit(ctx, shape("a", 1, 1)))
	owner.awaitStatus("a", ready(1))
	_, err := other.client.Put(ctx, "filler", strings.Repeat("x", 1_000_000))
	require.ErrorIs(t, err, rpctypes.ErrNoSpace)
	for _, p := range []*process{owner, other} {
		p.poll(func(s provisioning.Status) bool {
			return strings.Contains(s.Driver.StoreError, "NOSPACE") && !s.Driver.StoreSince.IsZero()
		})
		require.ErrorIs(t, p.Submit(ctx, shape("a", 2, 2)), provisioning.ErrStore)
	}
	c, _ := owner.Controller("a")
	_, err = c.Replace("a-0", "its health check fails")
	require.NoError(t, err)
	owner.poll(func(s provisioning.Status) bool { return !s.Converged && s.Driver.StoreError != "" })

	_, err = other.client.AlarmDisarm(ctx, &clientv3.AlarmMember{})
	require.NoError(t, err)
	other.poll(func(s provisioning.Status) bool {
		return s.Converged && s.Driver.Attempts == 2 && s.Driver.StoreError == ""
	})
}

func TestServerHasLowerLimits(t *testing.T) {
	t.Parallel()
	for _, limit := range []string{"--max-txn-ops=64", "--max-request-bytes=8192"} {
		p := newServiceOn(t, clusterOf(etcdprocess.Start(t, limit)), fakebackend.Config{}).start()
		require.NoError(t, p.Submit(withinAMinute(t), shape("a", 1, 100)))
		p.awaitStatus("a", ready(100))
	}
}

// After the snapshot, run a grows, run b does not change, and run c begins.
func TestServerIsRestored(t *testing.T) {
	t.Parallel()
	for name, c := range map[string]struct {
		long, commits bool
		flags         []string
	}{
		"while idle":           {},
		"before a commit":      {commits: true},
		"with a high revision": {flags: []string{"--bump-revision", "1000000", "--mark-compacted"}},
		"after the lease":      {long: true},
	} {
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			server, ctx := etcdprocess.Start(t), t.Context()
			s := newServiceOn(t, clusterOf(server), fakebackend.Config{})
			s.config.Backend = fakebackend.Lister{Backend: s.fake}
			if !c.long {
				s.lease = 2 * time.Minute
			}
			p := s.start()
			resize := func(run provisioning.RunID, count int) {
				require.NoError(t, p.Submit(withinAMinute(t), shape(run, 0, count)))
				p.awaitStatus(run, ready(count))
			}
			resize("a", 2)
			resize("b", 1)
			restore := server.Snapshot(c.flags...)
			resize("a", 6)
			resize("c", 3)
			resize("b", 1) // a request at a revision that etcd will use again
			old, _ := p.Controller("a")
			if c.long {
				server.Kill()
				p.await(replicas.Lost, 3)
			}
			restore()
			if c.commits {
				require.Error(t, old.UpdateDesired(ctx, shape("a", 0, 7)), "new records are mixed with old ones")
			}

			resize("b", 2)
			p.poll(func(s provisioning.Status) bool { return s.Paused && s.Desired == 2 && s.PauseReason != "" })
			for run, text := range map[provisioning.RunID]string{"a": "restore", "c": "3 billed machines"} {
				require.Eventually(t, func() bool {
					p.mu.Lock()
					defer p.mu.Unlock()
					return slices.ContainsFunc(p.events, func(e replicas.Event) bool {
						return e.Kind == replicas.Failed && e.Run == run && errors.Is(e.Err, provisioning.ErrStoreRolledBack) && strings.Contains(e.Err.Error(), text)
					})
				}, time.Minute, 100*time.Millisecond, "no event about run %s", run)
			}
			require.Eventually(t, func() bool { _, driven := p.Controller("c"); return !driven }, time.Minute, 100*time.Millisecond)
			require.Equal(t, 6+2+3, s.fake.LiveTotal())
		})
	}
}

package etcdtest_test

import (
	"context"
	"net/http"
	"net/http/httptest"
	"strings"
	"sync"
	"testing"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/swactor/provisioning"
	"github.com/swactor/provisioning/agents"
	"github.com/swactor/provisioning/contrib/replicas"
	"github.com/swactor/provisioning/fakebackend"
)

// registry is a job system without jobs. It has the names that were enrolled and not removed.
type registry struct{ sync.Map }

func (*registry) Survey(context.Context) (agents.Survey, error) { return agents.Survey{}, nil }
func (*registry) Drain(context.Context, string) error           { return nil }

func (r *registry) Enroll(_ context.Context, name string) (map[string]string, error) {
	r.Store(name, nil)
	return nil, nil
}

func (r *registry) Remove(_ context.Context, name string) error {
	r.Delete(name)
	return nil
}

// The next owner knows what the last one has enrolled. It refuses the machine a second secret, and
// removes the registration, which no survey shows, once the machine is gone.
func TestScalerMoves(t *testing.T) {
	t.Parallel()
	s, system := newService(t, fakebackend.Config{}), &registry{}
	ctx, cancel := context.WithTimeout(t.Context(), 2*time.Minute)
	defer cancel()
	start := func() (*agents.Scaler, *replicas.Replica, func() error) {
		scaler, err := agents.New(agents.Config{Group: "w", System: system, Max: 1, Warm: 1, Interval: 50 * time.Millisecond})
		require.NoError(t, err)
		client := s.etcd.Client(t)
		r, err := replicas.New(replicas.Config{Etcd: client, Lease: replicas.MinLease,
			Controller: func(provisioning.RunID) (provisioning.ControllerConfig, error) {
				return scaler.Configure(s.config), nil
			}})
		require.NoError(t, err)
		go r.Run(ctx)
		return scaler, r, client.Close
	}
	key := provisioning.ExternalKey{Run: "a", Node: "w-0"}
	orders := func(scaler *agents.Scaler, order string) func() bool {
		handler := agents.Handler(func(*http.Request) (provisioning.ExternalKey, bool) {
			return key, true
		}, scaler)
		return func() bool {
			report, answer := httptest.NewRequest("POST", "/", strings.NewReader("state=waiting")), httptest.NewRecorder()
			report.Header.Set("Content-Type", "application/x-www-form-urlencoded")
			handler.ServeHTTP(answer, report)
			return strings.HasPrefix(answer.Body.String(), order)
		}
	}
	isEmpty := func() bool {
		for range system.Range {
			return false
		}
		return true
	}
	old, r, cut := start()
	require.NoError(t, r.Submit(ctx, provisioning.ClusterShape{RunID: "a", Groups: []provisioning.NodeGroupSpec{{GroupID: "w"}}}))
	// The scaler may raise the count before Submit has set it to 0, so the machine need not be the first.
	require.Eventually(t, func() bool {
		c, owns := r.Controller("a")
		if !owns {
			return false
		}
		status := c.Status()
		node, _ := c.Driver().Node(key.Node)
		key.Attempt = node.Attempt
		return status.Converged && status.Ready == 1
	}, time.Minute, 50*time.Millisecond)
	require.Eventually(t, orders(old, "run "), time.Minute, 50*time.Millisecond)
	cut()
	next, _, _ := start()
	require.Eventually(t, func() bool { return next.Stats().Serving }, time.Minute, 50*time.Millisecond)
	require.False(t, isEmpty())
	require.True(t, orders(next, "wait ")())
	require.Eventually(t, isEmpty, time.Minute, 50*time.Millisecond)
}

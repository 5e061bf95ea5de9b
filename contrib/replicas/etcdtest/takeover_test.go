package etcdtest_test

import (
	"context"
	"errors"
	"fmt"
	"net"
	"sync"
	"testing"
	"time"

	"github.com/stretchr/testify/require"
	clientv3 "go.etcd.io/etcd/client/v3"
	"google.golang.org/grpc"
	"google.golang.org/grpc/backoff"

	"github.com/swactor/provisioning"
	"github.com/swactor/provisioning/contrib/replicas"
	"github.com/swactor/provisioning/fakebackend"
)

// wire is the network between a replica and etcd.
type wire struct {
	mu    sync.Mutex
	cut   bool
	conns []net.Conn
}

func (w *wire) dial() grpc.DialOption {
	return grpc.WithContextDialer(func(ctx context.Context, address string) (net.Conn, error) {
		w.mu.Lock()
		defer w.mu.Unlock()
		if w.cut {
			return nil, errors.New("the wire is cut")
		}
		conn, err := new(net.Dialer).DialContext(ctx, "tcp", address)
		if err == nil {
			w.conns = append(w.conns, conn)
		}
		return conn, err
	})
}

func (w *wire) set(cut bool) {
	w.mu.Lock()
	defer w.mu.Unlock()
	w.cut = cut
	for _, conn := range w.conns {
		conn.Close()
	}
	w.conns = nil
}

// A replica that cannot reach etcd stops. It destroys nothing, and continues with the
// same machines later.
func TestEtcdIsUnreachable(t *testing.T) {
	s := newService(t, fakebackend.Config{})
	var w wire
	patience := grpc.ConnectParams{Backoff: backoff.Config{BaseDelay: time.Hour, MaxDelay: time.Hour}} // of the client's own
	p := s.start(w.dial(), grpc.WithConnectParams(patience))
	require.NoError(t, p.Submit(t.Context(), shape("a", 1, 3)))
	p.awaitStatus("a", ready(3))
	w.set(true)
	p.await(replicas.Lost, 1)
	_, drives := p.Controller("a")
	require.False(t, drives)
	w.set(false)
	p.await(replicas.Claimed, 2)
	p.awaitStatus("a", ready(3))
	for _, slot := range []provisioning.LogicalNodeID{"a-0", "a-1", "a-2"} {
		require.Equal(t, []int{1, 0}, []int{s.fake.Created(slot), s.fake.Destroyed(slot)})
	}
}

func TestStartWithoutEtcd(t *testing.T) {
	var w wire
	w.set(true)
	p := newService(t, fakebackend.Config{}).start(w.dial())
	p.await(replicas.Failed, 1)
	p.stop()
}

// creates hands the creates of a backend to a function.
type creates struct {
	*fakebackend.Backend
	create func(context.Context, provisioning.CreateLeaseRequest) (provisioning.CreateLeaseResult, error)
}

func (b creates) CreateLease(ctx context.Context, req provisioning.CreateLeaseRequest) (provisioning.CreateLeaseResult, error) {
	return b.create(ctx, req)
}

// When a replica loses its lease, its calls end. The next owner counts a create in doubt
// as sent when that replica can no longer have sent it.
func TestCreateInDoubt(t *testing.T) {
	s := newService(t, fakebackend.Config{})
	requests, ended := make(chan provisioning.CreateLeaseRequest, 2), make(chan struct{})
	s.config.Backend = creates{s.fake, func(ctx context.Context, req provisioning.CreateLeaseRequest) (provisioning.CreateLeaseResult, error) {
		requests <- req
		if req.CreatesSent > 0 {
			return s.fake.CreateLease(ctx, req)
		}
		<-ctx.Done()
		close(ended)
		return provisioning.CreateLeaseResult{}, ctx.Err()
	}}
	p := s.start()
	s.start()
	require.NoError(t, p.Submit(t.Context(), shape("a", 1, 1)))
	first := <-requests
	require.Zero(t, first.LastCreateAt)

	owner, err := p.client.Get(t.Context(), "provisioning/owners/a")
	require.NoError(t, err)
	_, err = p.client.Revoke(t.Context(), clientv3.LeaseID(owner.Kvs[0].Lease))
	require.NoError(t, err)
	<-ended
	second := <-requests
	require.Equal(t, first.Key, second.Key)
	require.Greater(t, second.LastCreateAt.Sub(second.Now), replicas.MinLease/2)
	p.awaitStatus("a", ready(1))
	require.Equal(t, 1, s.fake.Created("a-0"))
}

// A teardown waits until a replica drives the run, even if its caller does not.
func TestTeardownBeforeTakeover(t *testing.T) {
	s := newService(t, fakebackend.Config{})
	first := s.start()
	require.NoError(t, first.Submit(t.Context(), shape("a", 1, 2)))
	first.awaitStatus("a", ready(2))
	first.stop()
	gone := make(chan error)
	ctx, giveUp := context.WithCancel(t.Context())
	go func() { gone <- first.Teardown(ctx, "a") }()
	for asked := false; !asked; {
		requests, err := first.client.Get(t.Context(), "provisioning/requests/", clientv3.WithPrefix())
		require.NoError(t, err)
		asked = requests.Count > 0
	}
	giveUp()
	require.ErrorIs(t, <-gone, context.Canceled)
	second := s.start()
	second.awaitStatus("a", func(s replicas.Status) bool { return s.Cluster.TearingDown && s.Cluster.Billed == 0 })
	require.Zero(t, s.fake.LiveTotal())
	failed, _ := second.count(replicas.Failed)
	require.Zero(t, failed)
}

// A call that runs when a replica stops may still end.
func TestHandOverWaitsForCalls(t *testing.T) {
	s := newService(t, fakebackend.Config{})
	started, release := make(chan bool, 2), make(chan bool)
	s.config.Backend = creates{s.fake, func(ctx context.Context, req provisioning.CreateLeaseRequest) (provisioning.CreateLeaseResult, error) {
		started <- true
		select {
		case <-release:
			return s.fake.CreateLease(ctx, req)
		case <-ctx.Done():
			return provisioning.CreateLeaseResult{}, ctx.Err()
		}
	}}
	p := s.start()
	require.NoError(t, p.Submit(t.Context(), shape("a", 1, 1)))
	<-started
	stopped := make(chan bool)
	go func() { p.stop(); close(stopped) }()
	for members := int64(1); members > 0; { // the last thing that Run does before it hands over
		found, err := p.client.Get(t.Context(), "provisioning/members/", clientv3.WithPrefix())
		require.NoError(t, err)
		members = found.Count
	}
	close(release)
	<-stopped
	s.start().awaitStatus("a", ready(1))
	require.Empty(t, started, "the create is not repeated")
}

// A run that cannot be driven does not hold up the others.
func TestRunFails(t *testing.T) {
	s := newService(t, fakebackend.Config{})
	p := s.start()
	require.NoError(t, p.Submit(t.Context(), shape("a", 1, 1)))
	require.NoError(t, p.Submit(t.Context(), shape("b", 1, 1)))
	p.stop()
	_, err := p.client.Put(t.Context(), "provisioning/data/a/shape", "damaged")
	require.NoError(t, err)

	next := s.start()
	next.await(replicas.Failed, 1)
	next.await(replicas.Claimed, 1)
	require.Equal(t, provisioning.RunID("a"), next.first(replicas.Failed).Run)
	require.ErrorIs(t, next.first(replicas.Failed).Err, provisioning.ErrStoreCorrupt)
	require.Equal(t, provisioning.RunID("b"), next.first(replicas.Claimed).Run)
}

// A replica that cannot drive its runs leaves them to another one.
func TestReplicaFails(t *testing.T) {
	const runs = 20
	s := newService(t, fakebackend.Config{})
	failed := make(chan provisioning.RunID, 1000)
	sick, err := replicas.New(replicas.Config{Etcd: s.etcd.Client(t), Lease: replicas.MinLease,
		Controller: func(run provisioning.RunID) (provisioning.ControllerConfig, error) {
			failed <- run
			return provisioning.ControllerConfig{}, errors.New("no credentials")
		}})
	require.NoError(t, err)
	ended := make(chan error, 1)
	ctx, stop := context.WithCancel(t.Context())
	go func() { ended <- sick.Run(ctx) }()
	p := s.start()
	for i := range runs {
		require.NoError(t, p.Submit(t.Context(), shape(provisioning.RunID(fmt.Sprint("run-", i)), 1, 1)))
	}
	require.NotEmpty(t, failed)
	stop()
	require.NoError(t, <-ended)
}

// Somebody deletes the key of the replica, or of the owner of a run.
func TestKeyIsDeleted(t *testing.T) {
	for _, kind := range []string{"members", "owners"} {
		p := newService(t, fakebackend.Config{}).start()
		require.NoError(t, p.Submit(t.Context(), shape("a", 1, 1)))
		p.awaitStatus("a", ready(1))
		_, err := p.client.Delete(t.Context(), "provisioning/"+kind+"/", clientv3.WithPrefix())
		require.NoError(t, err)
		require.NoError(t, p.Submit(t.Context(), shape("a", 2, 2)), kind)
		p.await(replicas.Claimed, 2)
		p.awaitStatus("a", ready(2))
	}
}

// ahead is a clock that is an hour ahead.
type ahead struct{}

func (ahead) Now() time.Time { return time.Now().Add(time.Hour) }

func (ahead) Sleep(ctx context.Context, until time.Time, wake <-chan struct{}) {
	select {
	case <-time.After(time.Until(until.Add(-time.Hour))):
	case <-wake:
	case <-ctx.Done():
	}
}

// Trap 4: the clock of the next owner is an hour ahead, which is longer than a bootstrap
// may take. The machines that are booting are kept.
func TestNextClockIsAhead(t *testing.T) {
	s := newService(t, fakebackend.Config{JoinAfter: 2 * time.Second})
	first := s.start()
	require.NoError(t, first.Submit(t.Context(), shape("a", 1, 3)))
	first.awaitStatus("a", func(s replicas.Status) bool { return s.Cluster.Billed == 3 })
	first.stop()
	stopped, err := first.Status(t.Context(), "a")
	require.NoError(t, err)
	require.Zero(t, stopped.Cluster.Ready)

	s.config.Clock = ahead{}
	status := s.start().awaitStatus("a", ready(3))
	require.Greater(t, time.Until(status.Cluster.Now), 50*time.Minute)
	for _, slot := range []provisioning.LogicalNodeID{"a-0", "a-1", "a-2"} {
		require.Equal(t, 1, s.fake.Created(slot))
	}
}

// An idle run makes no commit that could show that it has lost its claim.
func TestIdleRunLosesItsClaim(t *testing.T) {
	p := newService(t, fakebackend.Config{}).start()
	require.NoError(t, p.Submit(t.Context(), shape("a", 1, 1)))
	p.awaitStatus("a", ready(1))
	_, err := p.client.Delete(t.Context(), "provisioning/owners/a")
	require.NoError(t, err)
	p.await(replicas.Claimed, 2)
	p.awaitStatus("a", func(s replicas.Status) bool { return s.Cluster.Running })
	p.stop()
	p.awaitStatus("a", func(s replicas.Status) bool { return !s.Cluster.Running })
}

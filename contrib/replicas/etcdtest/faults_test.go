package etcdtest_test

import (
	"context"
	"fmt"
	"strings"
	"sync"
	"sync/atomic"
	"testing"
	"time"

	"github.com/stretchr/testify/assert"
	"github.com/stretchr/testify/require"
	"go.etcd.io/etcd/api/v3/etcdserverpb"
	"go.etcd.io/etcd/api/v3/v3rpc/rpctypes"
	clientv3 "go.etcd.io/etcd/client/v3"
	"google.golang.org/grpc"
	"google.golang.org/grpc/codes"
	"google.golang.org/grpc/status"

	"github.com/swactor/provisioning"
	"github.com/swactor/provisioning/contrib/replicas"
	"github.com/swactor/provisioning/fakebackend"
)

// onTransaction has the transactions of a client that write a key of a kind go through
// do, which may call send any number of times.
func onTransaction(kind string, do func(txn *etcdserverpb.TxnRequest, send func() error) error) grpc.DialOption {
	return grpc.WithChainUnaryInterceptor(func(ctx context.Context, method string, request, reply any, conn *grpc.ClientConn, call grpc.UnaryInvoker, options ...grpc.CallOption) error {
		send := func() error { // also after the caller has given up
			return call(context.WithoutCancel(ctx), method, request, reply, conn, options...)
		}
		txn, ok := request.(*etcdserverpb.TxnRequest)
		if !ok || written(txn, kind) == "" {
			return send()
		}
		return do(txn, send)
	})
}

// written returns the first value that a transaction writes to a key of a kind.
func written(txn *etcdserverpb.TxnRequest, kind string) string {
	for _, op := range txn.Success {
		if put := op.GetRequestPut(); put != nil && strings.HasPrefix(string(put.Key), "provisioning/"+kind+"/") {
			return string(put.Value)
		}
		if inner := op.GetRequestTxn(); inner != nil && written(inner, kind) != "" {
			return written(inner, kind)
		}
	}
	return ""
}

var errAnswerLost = status.Error(codes.Unavailable, "the answer was lost")

// Trap 3: etcd is busy, and then accepts a claim, but the replica does not know it.
func TestAnswerToAClaimIsLost(t *testing.T) {
	var lost atomic.Int32
	s := newService(t, fakebackend.Config{})
	p := s.start(onTransaction("owners", func(_ *etcdserverpb.TxnRequest, send func() error) error {
		switch lost.Add(1) {
		case 1:
			return status.Error(codes.ResourceExhausted, rpctypes.ErrTooManyRequests.Error())
		case 2:
			require.NoError(t, send())
			return errAnswerLost
		}
		return send()
	}))
	require.NoError(t, p.Submit(t.Context(), shape("a", 1, 1)))
	p.awaitStatus("a", ready(1))
	require.EqualValues(t, 3, lost.Load(), "the claim is sent again")
}

// The claims of a replica take effect, but it gets no answers. Then another replica joins,
// so the first cancels the claims of those runs that move.
func TestProcessJoinsDuringAClaim(t *testing.T) {
	const runs = 24
	id := func(i int) provisioning.RunID { return provisioning.RunID(fmt.Sprint("run", i)) }
	s := newService(t, fakebackend.Config{})
	before := s.start()
	for i := range runs {
		require.NoError(t, before.Submit(t.Context(), shape(id(i), 1, 1)))
	}
	before.stop()
	var answered atomic.Bool
	first := s.start(onTransaction("owners", func(_ *etcdserverpb.TxnRequest, send func() error) error {
		if err := send(); answered.Load() {
			return err
		}
		return errAnswerLost
	}))
	require.Eventually(t, func() bool {
		owners, err := first.client.Get(t.Context(), "provisioning/owners/", clientv3.WithPrefix())
		return err == nil && owners.Count == runs
	}, time.Minute, 20*time.Millisecond)
	second := s.start()
	second.await(replicas.Claimed, 1)
	answered.Store(true)
	for i := range runs {
		require.Eventually(t, func() bool {
			_, here := first.Controller(id(i))
			_, there := second.Controller(id(i))
			return here || there
		}, time.Minute, 20*time.Millisecond, "no replica drives %s", id(i))
	}
}

// etcd refuses the answer to a request, and the status of a run that is ready.
func TestEtcdIsFullForAMoment(t *testing.T) {
	var refused atomic.Int32
	once := func(kind, text string) grpc.DialOption {
		var done atomic.Bool
		return onTransaction(kind, func(txn *etcdserverpb.TxnRequest, send func() error) error {
			if strings.Contains(written(txn, kind), text) && done.CompareAndSwap(false, true) {
				refused.Add(1)
				return rpctypes.ErrGRPCNoSpace
			}
			return send()
		})
	}
	p := newService(t, fakebackend.Config{}).start(once("requests", `"answer"`), once("status", `"ready":2`))
	require.NoError(t, p.Submit(t.Context(), shape("a", 1, 2)))
	p.awaitStatus("a", ready(2))
	require.EqualValues(t, 2, refused.Load())
}

// Trap 8: the outcome of a commit is unknown. In the first case it took effect. In the
// second it arrives after a later one, and must not bring old records back.
func TestOutcomeOfACommitIsUnknown(t *testing.T) {
	for _, late := range []bool{false, true} {
		s := newService(t, fakebackend.Config{})
		commits, arrived := 0, 0
		var delayed, older func() error
		p := s.start(onTransaction("data", func(_ *etcdserverpb.TxnRequest, send func() error) error {
			commits++
			if commits%2 == 1 { // every commit is sent twice
				if late {
					delayed = send
				} else {
					assert.NoError(t, send())
				}
				return errAnswerLost
			}
			err := send()
			if older != nil {
				assert.NoError(t, older())
				arrived++
			}
			older = delayed
			return err
		}))
		require.NoError(t, p.Submit(t.Context(), shape("a", 1, 1)))
		p.awaitStatus("a", ready(1))
		p.stop()
		stopped := time.Now()
		require.Greater(t, commits, 4)
		require.Equal(t, late, arrived > 0)

		next := s.start()
		status := next.awaitStatus("a", func(s replicas.Status) bool { return ready(1)(s) && s.At.After(stopped) })
		require.Zero(t, status.Cluster.Driver.Dispatched, "the nodes are ready on record")
	}
}

// Trap 9: replicas submit different shapes at once.
func TestSubmitAtOnce(t *testing.T) {
	const last = 20
	s := newService(t, fakebackend.Config{})
	members := []*process{s.start(), s.start()}
	var accepted sync.Map
	var submits sync.WaitGroup
	for generation := uint64(last); generation > 0; generation-- {
		submits.Go(func() {
			err := members[generation%2].Submit(t.Context(), shape("a", generation, int(generation)))
			if err != nil {
				require.ErrorIs(t, err, provisioning.ErrGenerationRegressed)
			}
			accepted.Store(generation, err == nil)
		})
	}
	submits.Wait()
	ok, _ := accepted.Load(uint64(last))
	require.Equal(t, true, ok)
	status := members[0].awaitStatus("a", ready(last))
	require.EqualValues(t, last, status.Cluster.Generation)
}

// The owner makes an update, but ends before it can answer. The next owner must not have
// the caller repeat its change.
func TestOwnerEndsDuringAnUpdate(t *testing.T) {
	s := newService(t, fakebackend.Config{})
	made := make(chan struct{})
	seen := sync.OnceFunc(func() { close(made) })
	first := s.start(onTransaction("requests", func(txn *etcdserverpb.TxnRequest, send func() error) error {
		if request := written(txn, "requests"); strings.Contains(request, `"kind":"update"`) && strings.Contains(request, `"answer"`) {
			seen()
			return errAnswerLost
		}
		return send()
	}))
	require.NoError(t, first.Submit(t.Context(), shape("a", 1, 1)))
	updated := make(chan error, 1)
	go func() {
		updated <- first.Update(t.Context(), "a", func(s *provisioning.ClusterShape) { s.Group("a").Count++ })
	}()
	<-made
	first.stop()
	next := s.start()
	require.NoError(t, <-updated)
	require.EqualValues(t, 2, next.awaitStatus("a", ready(2)).Cluster.Generation)
}

// The owner's own controller, as a pool or the status page uses it, makes the same change
// while a request is carried out.
func TestLocalUpdateDuringARequest(t *testing.T) {
	s, ctx := newService(t, fakebackend.Config{}), withinAMinute(t)
	grow := func(s *provisioning.ClusterShape) { s.Group("a").Count++ }
	begun, goOn := make(chan struct{}), make(chan struct{})
	hold := sync.OnceFunc(func() { close(begun); <-goOn })
	p := s.start(onTransaction("requests", func(txn *etcdserverpb.TxnRequest, send func() error) error {
		err := send()
		if request := written(txn, "requests"); strings.Contains(request, `"kind":"update"`) && strings.Contains(request, `"begun"`) {
			hold()
		}
		return err
	}))
	require.NoError(t, p.Submit(ctx, shape("a", 1, 1)))
	c, _ := p.Controller("a")
	updated := make(chan error, 1)
	go func() { updated <- p.Update(ctx, "a", grow) }()
	<-begun
	err := c.Update(ctx, grow)
	close(goOn)
	require.NoError(t, err)
	require.NoError(t, <-updated)
	require.Equal(t, 3, c.Shape().Group("a").Count)
}

// As in TestOwnerEndsDuringAnUpdate, but a later shape hides whether the update was made.
func TestOwnerEndsAfterALaterUpdate(t *testing.T) {
	s, ctx := newService(t, fakebackend.Config{}), withinAMinute(t)
	grow := func(s *provisioning.ClusterShape) { s.Group("a").Count++ }
	made := make(chan struct{})
	seen := sync.OnceFunc(func() { close(made) })
	first := s.start(onTransaction("requests", func(txn *etcdserverpb.TxnRequest, send func() error) error {
		if request := written(txn, "requests"); strings.Contains(request, `"kind":"update"`) && strings.Contains(request, `"answer"`) {
			seen()
			return errAnswerLost
		}
		return send()
	}))
	require.NoError(t, first.Submit(ctx, shape("a", 1, 1)))
	c, _ := first.Controller("a")
	updated := make(chan error, 1)
	go func() { updated <- first.Update(ctx, "a", grow) }()
	<-made
	require.NoError(t, c.Update(ctx, grow))
	first.stop()
	next := s.start()
	require.ErrorIs(t, <-updated, provisioning.ErrStore)
	require.EqualValues(t, 3, next.awaitStatus("a", ready(3)).Cluster.Generation)
}

// Trap 10: etcd accepts 128 operations in a transaction.
func TestLargeCommit(t *testing.T) {
	var most atomic.Int32
	s := newService(t, fakebackend.Config{})
	p := s.start(onTransaction("data", func(txn *etcdserverpb.TxnRequest, send func() error) error {
		most.Store(max(most.Load(), int32(len(txn.Success))))
		return send()
	}))
	require.NoError(t, p.Submit(t.Context(), shape("a", 1, 1500)))
	p.awaitStatus("a", ready(1500))
	require.EqualValues(t, 128, most.Load())
	p.stop()
	stopped := time.Now()
	next := s.start() // it reads more than a page
	status := next.awaitStatus("a", func(s replicas.Status) bool { return ready(1500)(s) && s.At.After(stopped) })
	require.Zero(t, status.Cluster.Driver.Dispatched, "the nodes are ready on record")
}

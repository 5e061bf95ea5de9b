package replicas

import (
	"context"
	"errors"
	"fmt"
	"math/rand/v2"
	"strings"
	"time"

	"go.etcd.io/etcd/api/v3/mvccpb"
	"go.etcd.io/etcd/api/v3/v3rpc/rpctypes"
	clientv3 "go.etcd.io/etcd/client/v3"
	"google.golang.org/grpc/codes"
	"google.golang.org/grpc/status"

	"github.com/swactor/provisioning"
)

// The keys, after the prefix. Each replica watches the range from members to runs.
//
//	data/RUN/KEY      a record of the run's Store
//	gone/RUN          the run was torn down
//	head/RUN          the number of the owner's last transaction
//	imports/RUN       an Import has begun and is not complete
//	members/NAME      a live replica, with its lease
//	owners/RUN        the replica that drives the run, with its lease. Its create
//	                  revision is the epoch of the owner
//	refused/RUN/NAME  the replica could not drive the run
//	requests/RUN/ID   what a caller wants from the owner, with a lease of the caller
//	runs/RUN          the run exists
//	status/RUN        what the owner last said about the run
func (r *Replica) key(kind string, run provisioning.RunID) string {
	return r.config.Prefix + kind + "/" + string(run)
}

// checkRun refuses an ID that no run can have. A slash would lead to the keys of another
// run.
func checkRun(run provisioning.RunID) error {
	if run == "" || strings.Contains(string(run), "/") {
		return fmt.Errorf("%w: %q", ErrUnknownRun, run)
	}
	return nil
}

// tryTimeout ends a call of etcd whose answer may be lost.
const tryTimeout = 2 * time.Second

// persist repeats a call of etcd until etcd has answered or ctx is done. A call
// without an answer may have taken effect, so call must expect its own effect.
func persist[T any](ctx context.Context, etcd *clientv3.Client, call func(ctx context.Context) (T, error)) (T, error) {
	for wait := 50 * time.Millisecond; ; wait = min(2*wait, time.Second) {
		try, stop := context.WithTimeout(ctx, tryTimeout)
		answer, err := call(try)
		stop()
		if err == nil || isAnswer(err) {
			return answer, err
		}
		// The client uses the members of etcd in turn. If other calls kept time with this
		// one, it would meet the same broken member again and again.
		if pause(ctx, wait/2+rand.N(wait)); ctx.Err() != nil {
			return answer, errors.Join(context.Cause(ctx), err)
		}
		etcd.ActiveConnection().ResetConnectBackoff() // it may wait for minutes
	}
}

// isAnswer reports whether etcd has refused a call, so that repeating it does not help.
func isAnswer(err error) bool {
	if errors.Is(err, rpctypes.ErrTooManyRequests) {
		return false
	}
	code := status.Code(err)
	if refusal, ok := errors.AsType[rpctypes.EtcdError](err); ok {
		code = refusal.Code()
	}
	switch code {
	case codes.Unavailable, codes.DeadlineExceeded, codes.Canceled, codes.Unknown, codes.Internal:
		return false
	}
	return true
}

// isTooLarge reports whether etcd or its client has refused a call for its size.
func isTooLarge(err error) bool {
	return errors.Is(err, rpctypes.ErrTooManyOps) || errors.Is(err, rpctypes.ErrRequestTooLarge) ||
		status.Code(err) == codes.ResourceExhausted && strings.Contains(err.Error(), "larger than max")
}

func (r *Replica) transact(ctx context.Context, conditions []clientv3.Cmp, then, otherwise []clientv3.Op) (*clientv3.TxnResponse, error) {
	return persist(ctx, r.config.Etcd, func(ctx context.Context) (*clientv3.TxnResponse, error) {
		return r.config.Etcd.Txn(ctx).If(conditions...).Then(then...).Else(otherwise...).Commit()
	})
}

// get returns what etcd has at a revision.
func (r *Replica) get(ctx context.Context, key string, options ...clientv3.OpOption) (kvs []*mvccpb.KeyValue, revision int64, err error) {
	now, err := r.transact(ctx, nil, []clientv3.Op{clientv3.OpGet(key, options...)}, nil)
	if err != nil {
		return nil, 0, err
	}
	return found(now, 0), now.Header.Revision, nil
}

// found returns the keys that an operation of a transaction has found.
func found(answer *clientv3.TxnResponse, operation int) []*mvccpb.KeyValue {
	return answer.Responses[operation].GetResponseRange().Kvs
}

func exists(key string) clientv3.Cmp  { return clientv3.Compare(clientv3.CreateRevision(key), ">", 0) }
func missing(key string) clientv3.Cmp { return clientv3.Compare(clientv3.CreateRevision(key), "=", 0) }

// awaitChange waits until a key has changed after a revision, or perhaps has.
func (r *Replica) awaitChange(ctx context.Context, key string, revision int64) {
	ctx, stop := context.WithTimeout(clientv3.WithRequireLeader(ctx), lookEvery)
	defer stop()
	if change, ok := <-r.config.Etcd.Watch(ctx, key, clientv3.WithRev(revision+1)); !ok || change.Err() != nil {
		pause(ctx, time.Second)
	}
}

func pause(ctx context.Context, d time.Duration) {
	select {
	case <-time.After(d):
	case <-ctx.Done():
	}
}

package replicas

import (
	"bytes"
	"context"
	"crypto/sha256"
	"errors"
	"maps"
	"slices"
	"strings"
	"sync"
	"time"

	"go.etcd.io/etcd/api/v3/mvccpb"
	clientv3 "go.etcd.io/etcd/client/v3"

	"github.com/swactor/provisioning"
)

// lookEvery is the longest time until a replica looks at all runs again.
const lookEvery = 10 * time.Second

// Run drives this replica's share of the runs until ctx is done. Then it hands them
// over and returns nil. The machines keep running.
//
// While etcd cannot be reached, Run drives nothing and tries again. It returns
// [provisioning.ErrControllerRunning] if Run is running already.
func (r *Replica) Run(ctx context.Context) error {
	if !r.running.TryLock() {
		return provisioning.ErrControllerRunning
	}
	defer r.running.Unlock()
	for ctx.Err() == nil {
		if err := r.join(ctx); err != nil && ctx.Err() == nil {
			r.tell(Failed, "", err)
			pause(ctx, time.Second)
		}
	}
	return nil
}

// join drives runs until ctx is done or the lease has ended.
func (r *Replica) join(ctx context.Context) error {
	asking, stop := context.WithTimeout(ctx, r.config.Lease) // then Run reports the error
	l, err := newLease(asking, r.config.Etcd, r.config.Lease)
	stop()
	if err != nil {
		return err
	}
	var driving sync.WaitGroup
	driven, handOver := context.WithCancel(l)
	defer func() {
		handOver()
		driving.Wait()
		r.revoke(ctx, l.id)
		l.end(errLeaseEnded)
		r.forget(true)
	}()
	member := r.config.Prefix + "members/" + r.name
	if _, err := r.transact(l, nil, []clientv3.Op{clientv3.OpPut(member, "", clientv3.WithLease(l.id))}, nil); err != nil {
		return err
	}
	for ctx.Err() == nil && l.Err() == nil {
		revision, err := r.assign(driven, l, &driving)
		if err != nil {
			return err
		}
		r.await(ctx, l, revision)
	}
	// The others claim the runs one by one once this replica is no member.
	_, err = r.transact(l, nil, []clientv3.Op{clientv3.OpDelete(member)}, nil)
	return err
}

// revoke ends a lease, which deletes its keys. If that fails, they stay until the lease
// has expired.
func (r *Replica) revoke(ctx context.Context, id clientv3.LeaseID) {
	ctx, stop := context.WithTimeout(context.WithoutCancel(ctx), tryTimeout)
	defer stop()
	r.config.Etcd.Revoke(ctx, id)
}

// forget drops the runs that this replica does not drive any more.
func (r *Replica) forget(all bool) {
	r.mu.Lock()
	defer r.mu.Unlock()
	maps.DeleteFunc(r.runs, func(_ provisioning.RunID, o *run) bool { return all || o.ended && time.Now().After(o.retryAt) })
}

// assign claims the runs that belong here, and hands over those that do not. It returns
// the revision at which it has looked at them.
func (r *Replica) assign(ctx context.Context, l *lease, driving *sync.WaitGroup) (revision int64, err error) {
	r.forget(false) // first, because the keys of runs that end later may be read below
	r.mu.Lock()
	claims := maps.Clone(r.claims)
	r.mu.Unlock()
	var gets []clientv3.Op
	for _, kind := range []string{"members", "owners", "runs", "requests", "refused", "head"} {
		options := []clientv3.OpOption{clientv3.WithPrefix()}
		if kind != "owners" { // with this option, etcd 3.7 also leaves out the leases
			options = append(options, clientv3.WithKeysOnly())
		}
		gets = append(gets, clientv3.OpGet(r.key(kind, ""), options...))
	}
	now, err := r.transact(l, nil, gets, nil)
	if err != nil {
		return 0, err
	}
	var members []string
	for _, kv := range found(now, 0) {
		_, member := r.parse(kv)
		members = append(members, member)
	}
	if !slices.Contains(members, r.name) { // somebody has deleted the key
		return 0, errNoMember
	}
	failed := make(map[string]bool)
	for _, kv := range found(now, 4) {
		_, name := r.parse(kv)
		failed[name] = true
	}
	owners := r.byRun(found(now, 1))
	if err := r.checkClaims(l, claims, owners, r.byRun(found(now, 5))); err != nil {
		return 0, err
	}
	for id, kv := range owners {
		if err := r.dropStrayClaim(l, id, kv); err != nil {
			return 0, err
		}
	}
	// No watch has shown the requests that came between two watches. After a restore of
	// etcd, new requests may also have revisions that were served before.
	asked := make(map[provisioning.RunID]bool)
	for _, kv := range found(now, 3) {
		asked[r.runOf(kv)] = true
	}
	for id := range asked {
		r.serve(id, allRequests)
	}
	r.mu.Lock()
	defer r.mu.Unlock()
	for _, kv := range found(now, 2) {
		_, name := r.parse(kv)
		id := provisioning.RunID(name)
		o, mine := r.runs[id], chosen(id, members, failed) == r.name
		switch {
		case o != nil && !mine:
			o.leave()
		case o == nil && mine && owners[id] == nil:
			o = &run{Replica: r, id: id, lease: l, taken: make(map[string]bool)}
			o.ctx, o.leaveBecause = context.WithCancelCause(ctx)
			r.runs[id] = o
			driving.Go(o.drive)
		}
	}
	return now.Header.Revision, nil
}

var errNoMember = errors.New("replicas: the key of this replica is gone from etcd")

// chosen returns the member that is to drive a run. Members that have failed to drive it
// are chosen only if there are no others. If a member joins or leaves, only its own runs
// move (rendezvous hashing).
func chosen(run provisioning.RunID, members []string, failed map[string]bool) (best string) {
	var highest [sha256.Size]byte
	able := slices.DeleteFunc(slices.Clone(members), func(member string) bool { return failed[string(run)+"/"+member] })
	if len(able) == 0 {
		able = members
	}
	for _, member := range able {
		if sum := sha256.Sum256([]byte(member + "/" + string(run))); bytes.Compare(sum[:], highest[:]) > 0 {
			best, highest = member, sum
		}
	}
	return best
}

// await returns when runs may have to move. Until then it passes requests on.
func (r *Replica) await(ctx context.Context, l *lease, revision int64) {
	watching, stop := context.WithTimeout(clientv3.WithRequireLeader(l), lookEvery)
	defer stop()
	defer context.AfterFunc(ctx, stop)()
	changes := r.config.Etcd.Watch(watching, r.key("members", ""), clientv3.WithRange(r.key("runs0", "")), clientv3.WithRev(revision+1))
	for {
		select {
		case <-r.wake:
			return
		case <-watching.Done():
			return
		case change, ok := <-changes:
			if !ok || change.Err() != nil {
				pause(watching, time.Second)
				return
			}
			moves := false
			for _, e := range change.Events {
				kind, _ := r.parse(e.Kv)
				if kind == "requests" && e.IsCreate() {
					r.serve(r.runOf(e.Kv), newRequests)
				}
				moves = moves || kind == "members" || (kind == "runs" || kind == "refused") && e.IsCreate() || kind == "owners" && e.Type == clientv3.EventTypeDelete
			}
			if moves {
				return
			}
		}
	}
}

// parse splits a key into its kind and the rest.
func (r *Replica) parse(kv *mvccpb.KeyValue) (kind, name string) {
	kind, name, _ = strings.Cut(strings.TrimPrefix(string(kv.Key), r.config.Prefix), "/")
	return kind, name
}

// runOf returns the run of a request.
func (r *Replica) runOf(request *mvccpb.KeyValue) provisioning.RunID {
	_, name := r.parse(request)
	id, _, _ := strings.Cut(name, "/")
	return provisioning.RunID(id)
}

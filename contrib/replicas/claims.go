// This file compares the claims of a replica with what etcd has.

package replicas

import (
	"fmt"

	"go.etcd.io/etcd/api/v3/mvccpb"
	clientv3 "go.etcd.io/etcd/client/v3"

	"github.com/swactor/provisioning"
)

var errRestored = fmt.Errorf("%w: etcd has lost commits, as after a restore from a snapshot", provisioning.ErrStoreRolledBack)

// keysByRun has the keys of one kind.
type keysByRun map[provisioning.RunID]*mvccpb.KeyValue

func (r *Replica) byRun(kvs []*mvccpb.KeyValue) keysByRun {
	keys := make(keysByRun, len(kvs))
	for _, kv := range kvs {
		_, id := r.parse(kv)
		keys[provisioning.RunID(id)] = kv
	}
	return keys
}

// confirmedHeads has the revision of the last commit that etcd has confirmed under each
// claim. An entry outlives its lease, because a restore usually takes longer.
type confirmedHeads map[*run]int64

// confirm notes a commit, unless the claim is known to be over.
func (o *run) confirm(head int64) {
	o.mu.Lock()
	defer o.mu.Unlock()
	if _, ok := o.claims[o]; ok {
		o.claims[o] = head
	}
}

// checkClaims stops each run whose claim or last commit etcd does not have. An idle run
// would not notice that by itself. claims must be older than owners and heads.
func (r *Replica) checkClaims(l *lease, claims confirmedHeads, owners, heads keysByRun) error {
	for o, head := range claims {
		restored := heads[o.id].GetModRevision() < head
		if !restored && o.holds(owners[o.id]) {
			continue
		}
		if restored {
			gone, _, err := r.get(l, r.key("gone", o.id))
			if err != nil {
				return err
			}
			restored = len(gone) == 0 // a teardown deletes the head, too
		}
		o.leaveBecause(provisioning.ErrFenced)
		r.mu.Lock()
		delete(r.claims, o)
		c := o.controller
		r.mu.Unlock()
		switch {
		case restored && heads[o.id] == nil && c != nil:
			r.tell(Failed, o.id, fmt.Errorf("%w; it has no record of this run, which had %d billed machines", errRestored, c.Status().Billed))
		case restored:
			r.tell(Failed, o.id, errRestored)
		}
	}
	return nil
}

// holds reports whether an owner key, which may be nil, is that of this claim. The epoch
// alone does not tell, because a restored etcd repeats revisions.
func (o *run) holds(owner *mvccpb.KeyValue) bool {
	return owner.GetCreateRevision() == o.epoch && clientv3.LeaseID(owner.GetLease()) == o.lease.id
}

// dropStrayClaim deletes the owner key of a run if it names this replica, but nothing here
// drives the run. A claim that was canceled on its way leaves such a key.
func (r *Replica) dropStrayClaim(l *lease, id provisioning.RunID, owner *mvccpb.KeyValue) error {
	r.mu.Lock()
	o := r.runs[id]
	r.mu.Unlock()
	if o != nil || clientv3.LeaseID(owner.Lease) != l.id {
		return nil
	}
	same := clientv3.Compare(clientv3.CreateRevision(string(owner.Key)), "=", owner.CreateRevision)
	_, err := r.transact(l, []clientv3.Cmp{same}, []clientv3.Op{clientv3.OpDelete(string(owner.Key))}, nil)
	return err
}

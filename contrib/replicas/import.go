package replicas

import (
	"context"
	"fmt"
	"iter"

	clientv3 "go.etcd.io/etcd/client/v3"

	"github.com/swactor/provisioning"
)

// copied is a store that is only read.
type copied []provisioning.Record

func (c copied) Load(context.Context) iter.Seq2[provisioning.Record, error] {
	return func(yield func(provisioning.Record, error) bool) {
		for _, record := range c {
			if !yield(record, nil) {
				return
			}
		}
	}
}

func (copied) Commit(context.Context, []provisioning.Record) error { return nil }

// Import copies a run from the store of a single process, so that the replicas continue
// with its machines. That process must have ended, and the old store must not be used
// again. id is the RunID in the store. Call Import before anybody submits a shape for the
// run: afterwards it returns [provisioning.ErrInUse], also if the run was imported before.
//
// It refuses the store of a manager of package clusters, whose runs need that manager.
//
// If Import fails with another error, call it again. Until it succeeds, the run cannot be
// started.
func (r *Replica) Import(ctx context.Context, id provisioning.RunID, from provisioning.Store) error {
	if err := checkRun(id); err != nil {
		return err
	}
	var records copied
	for record, err := range from.Load(ctx) {
		if err != nil {
			return err
		}
		records = append(records, provisioning.Record{Key: record.Key, Value: append([]byte{}, record.Value...)}) // nil would delete it
	}
	if len(records) == 0 {
		return fmt.Errorf("%w: the store of %q is empty", ErrUnknownRun, id)
	}
	if _, err := provisioning.NewClusterDriver(provisioning.ClusterShape{RunID: id}, provisioning.Config{Store: records}); err != nil {
		return err // a replica could not read them, or they are of another run
	}
	l, err := newLease(ctx, r.config.Etcd, r.config.Lease)
	if err != nil {
		return err
	}
	defer r.revoke(ctx, l.id)
	defer l.end(nil)
	// The run has an owner before it exists, so no replica claims it too early.
	o := &run{Replica: r, id: id, lease: l}
	owner, exist, open := o.key("owners", id), o.key("runs", id), o.key("imports", id)
	begun, err := o.transact(ctx, []clientv3.Cmp{missing(owner), missing(exist), missing(o.key("gone", id))}, []clientv3.Op{
		clientv3.OpPut(owner, r.name, clientv3.WithLease(l.id)), clientv3.OpPut(open, ""),
		clientv3.OpDelete(o.key("head", id)), clientv3.OpDelete(o.key("data", id)+"/", clientv3.WithPrefix())}, []clientv3.Op{clientv3.OpGet(owner)})
	if err != nil {
		return err
	}
	o.epoch = begun.Header.Revision
	if !begun.Succeeded {
		kvs := found(begun, 0)
		if len(kvs) == 0 || clientv3.LeaseID(kvs[0].Lease) != l.id {
			return fmt.Errorf("%w: run %q exists or is being imported", provisioning.ErrInUse, id)
		}
		o.epoch = kvs[0].CreateRevision // the answer to an earlier try was lost
	}
	if err := (&store{run: o}).Commit(ctx, records); err != nil {
		return err
	}
	done, err := o.transact(ctx, []clientv3.Cmp{o.owns()}, []clientv3.Op{clientv3.OpPut(exist, ""), clientv3.OpDelete(open), clientv3.OpDelete(owner)},
		[]clientv3.Op{clientv3.OpGet(open)})
	if err == nil && !done.Succeeded && len(found(done, 0)) > 0 { // otherwise an earlier try has succeeded
		err = errLeaseEnded
	}
	return err
}

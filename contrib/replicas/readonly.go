// This file reads the records of a run without owning it.

package replicas

import (
	"context"
	"fmt"
	"io/fs"
	"iter"
	"strings"

	clientv3 "go.etcd.io/etcd/client/v3"

	"github.com/swactor/provisioning"
)

// ReadOnly returns the store of a run for reading, for example to list its billed machines
// or to move it to another store. The owner is not disturbed. Load yields the records of one
// moment, or [ErrUnknownRun] if there are none. Commit returns [fs.ErrPermission].
func (r *Replica) ReadOnly(run provisioning.RunID) provisioning.Store { return readOnly{r, run} }

type readOnly struct {
	replica *Replica
	run     provisioning.RunID
}

func (s readOnly) Load(ctx context.Context) iter.Seq2[provisioning.Record, error] {
	return func(yield func(provisioning.Record, error) bool) {
		empty := true
		if checkRun(s.run) == nil {
			for record, err := range s.replica.records(ctx, s.run) {
				if empty = false; !yield(record, err) {
					return
				}
			}
		}
		if empty {
			yield(provisioning.Record{}, fmt.Errorf("%w: %q", ErrUnknownRun, s.run))
		}
	}
}

func (s readOnly) Commit(context.Context, []provisioning.Record) error {
	return fmt.Errorf("replicas: the store of %q is read-only: %w", s.run, fs.ErrPermission)
}

// records yields the records of a run. It reads all pages at the revision of the first.
func (r *Replica) records(ctx context.Context, run provisioning.RunID) iter.Seq2[provisioning.Record, error] {
	return func(yield func(provisioning.Record, error) bool) {
		prefix := r.key("data", run) + "/"
		end := clientv3.GetPrefixRangeEnd(prefix)
		var first int64
		for next, size := prefix, pageSize; size == pageSize; {
			page, revision, err := r.get(ctx, next, clientv3.WithRange(end), clientv3.WithLimit(pageSize), clientv3.WithRev(first))
			if err != nil {
				yield(provisioning.Record{}, err)
				return
			}
			for _, kv := range page {
				if !yield(provisioning.Record{Key: strings.TrimPrefix(string(kv.Key), prefix), Value: kv.Value}, nil) {
					return
				}
				next = string(kv.Key) + "\x00"
			}
			if size = len(page); first == 0 {
				first = revision
			}
		}
	}
}

package replicas

import (
	"bytes"
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"time"

	clientv3 "go.etcd.io/etcd/client/v3"

	"github.com/swactor/provisioning"
)

// ErrUnknownRun: no shape of the run was submitted.
var ErrUnknownRun = errors.New("replicas: there is no such run")

// request is what a caller wants from the owner of a run. The owner adds the answer.
type request struct {
	Kind    string                     `json:"kind"`
	Shape   *provisioning.ClusterShape `json:"shape,omitempty"`
	Slot    provisioning.LogicalNodeID `json:"slot,omitempty"`
	Attempt provisioning.NodeAttemptID `json:"attempt,omitempty"`
	Reason  string                     `json:"reason,omitempty"`
	Group   provisioning.NodeGroupID   `json:"group,omitempty"`
	Begun   bool                       `json:"begun,omitempty"`  // the shape may be in force
	Strict  bool                       `json:"strict,omitempty"` // the caller of a read refuses fields that it does not know
	Answer  *answer                    `json:"answer,omitempty"`

	key        string
	unreadable error // why the request is refused without being carried out
}

// refusal returns the error for the caller if etcd does not store a request.
func (q request) refusal(err error) error {
	switch {
	case err == nil || !isAnswer(err):
		return err
	case q.Shape != nil && isTooLarge(err):
		return fmt.Errorf("%w: it is too large for etcd: %w", provisioning.ErrInvalidShape, err)
	}
	return fmt.Errorf("%w: %w", provisioning.ErrStore, err)
}

// The kinds of requests.
const (
	submit   = "submit"
	read     = "read"   // the owner adds the shape in force
	update   = "update" // submit, but only if the generation before is in force
	teardown = "teardown"
	pauseRun = "pause"
	resume   = "resume"
	replace  = "replace"
	retire   = "retire"
	retry    = "retry"
)

// Submit makes shape the desired state of its run, or starts the run. It returns nil
// once the owner has stored the shape, and otherwise the error of
// [provisioning.Controller.UpdateDesired]. So of two shapes the one with the higher
// generation stays, whichever replicas they come from. Groups must not be nil; for a run
// without groups, pass an empty list.
//
// The owner answers, so Submit waits while another replica takes the run over. If ctx
// is done first, it is unknown whether the shape is accepted: submit it again.
func (r *Replica) Submit(ctx context.Context, shape provisioning.ClusterShape) error {
	if _, err := provisioning.Expand(shape); err != nil {
		return err
	}
	if shape.Groups == nil { // The owner would start an unknown run before it refuses the shape.
		return &provisioning.ShapeError{Faults: []provisioning.ShapeFault{{Position: -1, Field: "groups",
			Problem: "is nil; for a run without groups, write an empty list"}}}
	}
	return r.ask(ctx, shape.RunID, &request{Kind: submit, Shape: &shape})
}

// Update is like [provisioning.Controller.Update], from any replica. It passes a copy of
// the desired state to change and submits the result. The updates of a run in one process
// take turns. If another update still comes first, Update calls change again with a copy
// of the new desired state.
//
// If there is no such run, change gets a shape without groups. If it adds some, Update
// starts the run, and otherwise it returns [ErrUnknownRun].
//
// If ctx is done first, or after [provisioning.ErrStore], it is unknown whether the change
// is accepted.
func (r *Replica) Update(ctx context.Context, run provisioning.RunID, change func(*provisioning.ClusterShape)) error {
	return r.updates.inTurn(ctx, run, func(endTurn func()) error {
		return r.updateShape(ctx, run, func(shape *provisioning.ClusterShape) {
			defer time.AfterFunc(maxChangeTime, endTurn).Stop()
			change(shape)
		})
	})
}

func (r *Replica) updateShape(ctx context.Context, run provisioning.RunID, change func(*provisioning.ClusterShape)) error {
	for {
		current := &request{Kind: read, Strict: true}
		unknown := r.ask(ctx, run, current)
		if errors.Is(unknown, ErrUnknownRun) {
			current.Shape = &provisioning.ClusterShape{RunID: run}
		} else if unknown != nil {
			return unknown
		}
		shape, generation := current.Shape, current.Shape.Generation
		before, err := json.Marshal(shape)
		if err != nil {
			return err
		}
		change(shape)
		if shape.RunID != run {
			return fmt.Errorf("%w: from %q to %q", provisioning.ErrRunChanged, run, shape.RunID)
		}
		shape.Generation = generation
		after, err := json.Marshal(shape)
		if err != nil {
			return err
		}
		if bytes.Equal(before, after) {
			return unknown
		}
		shape.Generation++
		err = r.ask(ctx, run, &request{Kind: update, Shape: shape})
		if !errors.Is(err, provisioning.ErrGenerationReused) && !errors.Is(err, provisioning.ErrGenerationRegressed) {
			return err
		}
	}
}

// Teardown gives all machines of a run back and returns nil once they are gone, like
// [provisioning.Controller.Teardown]. If ctx is done first, the next owner goes on, unless
// etcd did not answer. The RunID cannot be used again.
func (r *Replica) Teardown(ctx context.Context, run provisioning.RunID) error {
	err := r.ask(ctx, run, &request{Kind: teardown})
	if errors.Is(err, provisioning.ErrTeardown) {
		return nil
	}
	return err
}

// Pause is like [provisioning.Controller.Pause], from any replica.
func (r *Replica) Pause(ctx context.Context, run provisioning.RunID) error {
	return r.ask(ctx, run, &request{Kind: pauseRun})
}

// Resume is like [provisioning.Controller.Resume], from any replica.
func (r *Replica) Resume(ctx context.Context, run provisioning.RunID) error {
	return r.ask(ctx, run, &request{Kind: resume})
}

// Replace is like [provisioning.Controller.Replace], from any replica.
func (r *Replica) Replace(ctx context.Context, run provisioning.RunID, slot provisioning.LogicalNodeID, reason string) error {
	return r.ask(ctx, run, &request{Kind: replace, Slot: slot, Reason: reason})
}

// Retire is like [provisioning.Controller.Retire], from any replica.
func (r *Replica) Retire(ctx context.Context, key provisioning.ExternalKey, reason string) error {
	return r.ask(ctx, key.Run, &request{Kind: retire, Slot: key.Node, Attempt: key.Attempt, Reason: reason})
}

// Retry is like [provisioning.Controller.Retry], from any replica.
func (r *Replica) Retry(ctx context.Context, run provisioning.RunID, group provisioning.NodeGroupID) error {
	return r.ask(ctx, run, &request{Kind: retry, Group: group})
}

// requestLease is how long a request stays whose caller has died, in seconds.
const requestLease = 24 * 60 * 60

// ask puts a request on record, waits for the answer, and reads what the owner has added
// to q. The lease of the request ends with the call, so a request that the network has
// delayed has no effect later. Only a teardown goes on without its caller.
func (r *Replica) ask(ctx context.Context, run provisioning.RunID, q *request) error {
	if err := checkRun(run); err != nil {
		return err
	}
	lease, err := persist(ctx, r.config.Etcd, func(ctx context.Context) (*clientv3.LeaseGrantResponse, error) {
		return r.config.Etcd.Grant(ctx, requestLease)
	})
	if err != nil {
		return q.refusal(err)
	}
	defer func() {
		if q.Kind != teardown || ctx.Err() == nil {
			r.revoke(ctx, lease.ID)
		}
	}()
	text, err := q.encode()
	if err != nil {
		return err
	}
	key, exist := fmt.Sprintf("%s/%x", r.key("requests", run), lease.ID), r.key("runs", run)
	put := []clientv3.Op{clientv3.OpPut(key, text, clientv3.WithLease(lease.ID))}
	is := []clientv3.Cmp{missing(key), exists(exist)}
	if q.Shape != nil {
		put = append(put, clientv3.OpTxn([]clientv3.Cmp{missing(exist)}, []clientv3.Op{clientv3.OpPut(exist, "")}, nil))
		is = []clientv3.Cmp{missing(key), missing(r.key("gone", run)), missing(r.key("imports", run))}
	}
	done, err := r.transact(ctx, is, put, []clientv3.Op{clientv3.OpGet(key), clientv3.OpGet(r.key("gone", run)), clientv3.OpGet(r.key("imports", run))})
	switch {
	case err != nil:
		return q.refusal(err)
	case done.Succeeded || len(found(done, 0)) > 0: // by an earlier try whose answer was lost
	case len(found(done, 1)) > 0:
		return fmt.Errorf("%w: %s", provisioning.ErrTeardown, run)
	case len(found(done, 2)) > 0:
		return fmt.Errorf("%w: run %q is being imported; if the import has failed, repeat it", provisioning.ErrInUse, run)
	default:
		return fmt.Errorf("%w: %s", ErrUnknownRun, run)
	}
	for {
		now, revision, err := r.get(ctx, key)
		if err == nil && len(now) == 0 {
			err = errors.New("replicas: the request has expired, so its outcome is unknown")
		}
		if err != nil {
			return err
		}
		if answered := decodeRequest(key, now[0].Value); answered.Answer != nil {
			if err := answered.Answer.err(); err != nil || q.Kind != read {
				return err
			}
			q.Shape = answered.Shape
			return answered.unreadable
		}
		r.awaitChange(ctx, key, revision)
	}
}

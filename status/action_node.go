// This file prepares the actions that end one attempt.

package status

import (
	"context"
	"fmt"
	"net/http"

	"github.com/swactor/provisioning"
)

const (
	reason    = "requested on the status page"
	drainNote = "Running work finishes first only if the backend drains nodes."
)

func (r request) replace() (change, error) {
	return r.endAttempt("%s gets another machine after the restart delay. This counts as a failure. "+drainNote,
		func(_ context.Context, key provisioning.ExternalKey) error {
			_, err := r.controller.Replace(key.Node, reason)
			return err
		})
}

func (r request) retire() (change, error) {
	return r.endAttempt("%s gives its machine back and gets another one. This is no failure. "+drainNote,
		func(ctx context.Context, key provisioning.ExternalKey) error {
			return r.controller.Retire(ctx, key, reason)
		})
}

func (r request) endDrain() (change, error) {
	c, err := r.endAttempt("%s is destroyed now. Work that still runs on it is lost.",
		func(_ context.Context, key provisioning.ExternalKey) error {
			if !r.controller.Lost(key.Token(), reason) {
				return errStale
			}
			return nil
		})
	// The check comes second, so that c never names the successor of a node that drained.
	if e, _ := r.controller.Explain(provisioning.LogicalNodeID(r.id)); err == nil && !drains(&e) {
		return change{}, refuse(http.StatusConflict, "%s is not draining", r.id)
	}
	return c, err
}

// endAttempt prepares a call about the current attempt of the slot. format takes its name.
func (r request) endAttempt(format string, end func(context.Context, provisioning.ExternalKey) error) (change, error) {
	n, ok := r.controller.Driver().Node(provisioning.LogicalNodeID(r.id))
	if !ok {
		return change{}, fmt.Errorf("%w: %s", provisioning.ErrUnknownSlot, r.id)
	}
	s := r.controller.Status()
	key := provisioning.ExternalKey{Run: s.RunID, Node: n.Record.Node, Attempt: n.Attempt}
	text := fmt.Sprintf(format, key.Node)
	if s.Paused {
		text += " The cluster is paused, so no machine is rented until you resume."
	}
	return change{
		text:  text,
		ends:  func(e *provisioning.Explanation) bool { return e.Node == key.Node && e.Attempt == key.Attempt },
		apply: func(ctx context.Context) error { return end(ctx, key) },
	}, nil
}

// This file recovers events from the times that nodes have on record.

package status

import (
	"cmp"
	"slices"
	"time"

	"github.com/swactor/provisioning"
)

// restore records the events from before a status. Nothing else may use the recorder yet.
func (r *recorder) restore(c *provisioning.Controller, s provisioning.Status) {
	if max(s.Desired, s.Billed) > maxCells {
		return
	}
	var past []provisioning.Event
	for n := range c.Snapshot().All() {
		add := func(kind provisioning.EventKind, at time.Time, reason string) {
			if !at.IsZero() {
				past = append(past, provisioning.Event{Kind: kind, At: at, Node: n.Record.Node, Attempt: n.Attempt, Reason: reason})
			}
		}
		add(provisioning.EventReady, n.Record.ReadyAt, "")
		add(provisioning.EventSuspected, n.Record.Leaving.SuspectedAt, n.Record.Loss.Reason)
		add(provisioning.EventAttemptFailed, n.Record.FailedAt, n.Record.FailedReason)
		reason := cmp.Or(n.Record.Leaving.Note, string(n.Record.Leaving.Reason))
		if n.Record.Leaving.Held != "" {
			reason += "; its machine is held"
		}
		add(provisioning.EventDeleting, n.Retry.DrainSince, reason)
	}
	slices.SortStableFunc(past, func(a, b provisioning.Event) int { return a.At.Compare(b.At) })
	for _, e := range past {
		r.onEvent(e)
	}
	for i := range r.events {
		r.events[i].Restored = true
	}
}

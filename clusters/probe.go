// This file lets idle clusters share the commit that probes the store. The file driver_probe.go of the root package has the
// controller's half.
//
// A probe is the clock of a controller. It joins the records of its part when it is queued, so that a deletion erases it. If it
// is withdrawn, the store has an earlier clock than the memory. That does no harm, because a controller stores its clock again
// with each record that depends on it.

package clusters

import (
	"bytes"
	"context"

	"github.com/swactor/provisioning"
)

// queueProbe implements seam.QueueRecord. It ignores the probe of a part that is writing or owes a commit, because the changes of
// one part have to be stored in order.
func (h *handle) queueProbe(key string, value []byte) {
	p := h.part
	if !p.turn.tryTake() {
		return
	}
	defer p.turn.end()
	if h.isRevoked || len(p.owed) > 0 {
		return
	}
	p.withdrawProbe()
	value = bytes.Clone(value)
	p.mu.Lock()
	p.records[runPrefix+key] = value
	p.mu.Unlock()
	p.probe = p.all.queue([]provisioning.Record{{Key: p.prefix + runPrefix + key, Value: value}})
}

// isQueuedProbe reports whether the changes of a controller are just the probe that it has queued.
func (p *part) isQueuedProbe(changes []provisioning.Record) bool {
	if p.probe == nil || len(changes) != 1 {
		return false
	}
	queued := p.probe.records[0]
	return queued.Key == p.prefix+runPrefix+changes[0].Key && bytes.Equal(queued.Value, changes[0].Value)
}

// finishProbe returns once the queued probe is stored. After an error it is owed, like any other change.
func (p *part) finishProbe(ctx context.Context) error {
	probe := p.probe
	p.probe = nil
	err := p.all.finish(ctx, probe)
	if err != nil {
		p.owed = probe.records
	}
	return err
}

// withdrawProbe takes a queued probe back, so that its clock neither overwrites a later one nor outlives its cluster. If a
// commit includes it already, that commit ends before the next begins. The caller holds the turn of the part.
func (p *part) withdrawProbe() {
	if p.probe != nil {
		p.all.withdraw(p.probe)
		p.probe = nil
	}
}

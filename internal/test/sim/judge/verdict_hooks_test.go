//go:build proof

// This file says what a service with hooks would not accept.

package judge

import (
	"bytes"
	"context"
	"fmt"
	"maps"
	"slices"
	"time"

	"github.com/swactor/provisioning"
	"github.com/swactor/provisioning/clusters"
)

const (
	leakedThing         offence = "networks and targets that outlast their cluster"
	madeTwice           offence = "second keys for a cluster with machines"
	removedThing        offence = "calls of Finalize for a cluster that lives"
	rentedBeforeEnsure  offence = "machines without the network or the Data of their cluster"
	hookOnDoubtfulStore offence = "calls of a hook on a copy, or on a backup before Resume"
	overlappingHooks    offence = "calls of a hook that overlap"
	stoppedBeforeDrain  offence = "healthy machines that are stopped before Drain agrees"
	stoppedInBalancer   offence = "healthy machines that are stopped before Ensure has seen them leave"
)

// These are counted in verdict.seen.
const (
	overdueDrain    incident = "machine that is stopped at the deadline of Drain"
	replacedAccused incident = "worker that goes because Check accuses it"
)

// These are the times that the manual promises.
const (
	drainTimeout     = time.Hour
	gangDrainTimeout = 2 * time.Minute
	ensureWait       = 5 * time.Minute
)

// estateLedger is what the verdict needs to know about an estate.
type estateLedger struct {
	wasEnsured, wasFinalized bool
	ensured                  []string                          // what the last successful Ensure has wanted
	wasUp                    map[provisioning.ExternalKey]bool // in a list that Ensure has read
	awaitsResume             bool                              // the store is a backup that has a mark and this run, and nobody has called Resume
}

func (e *estate) String() string {
	if e.owner == nil {
		return "the judged cluster"
	}
	return e.owner.String()
}

func (w *world) isDeleted(e *estate) bool {
	if e.owner == nil {
		return w.operator.tearsDown
	}
	return e.owner.hasLeft || e.owner.run != e.run
}

// machinesOf returns the billed machines of a run.
func (w *world) machinesOf(e *estate) []*machine {
	all := w.billed()
	for _, g := range w.desk.guests {
		all = append(all, g.machine)
	}
	return slices.DeleteFunc(all, func(m *machine) bool { return m.key.Run != e.run })
}

// judgeHookCall is called when a call of a hook begins, and its result when that ends.
func (p *process) judgeHookCall(e *estate, hook spell, lane string) (end func()) {
	w := p.world
	isDeleting := w.isDeleted(e) && (hook == failingDrain || hook == failingFinalize)
	if e.awaitsResume && !isDeleting {
		w.charge(hookOnDoubtfulStore, "%s is called for %v", lane, e)
	}
	call := fmt.Sprint(e.run, lane)
	if hook == failingFinalize {
		call = fmt.Sprint(e.run, "Ensure")
	}
	if p.openCalls[call] {
		w.charge(overlappingHooks, "%s of %v", lane, e)
	}
	p.openCalls[call] = true
	return func() { delete(p.openCalls, call) }
}

// noteHookRestore is called when the store is put back. The judged cluster has other ways to be resumed, so it is left out.
func (w *world) noteHookRestore() {
	for _, e := range w.estates {
		e.isLost = true
		e.awaitsResume = w.isMarkedRestore && e.owner != nil && !e.owner.isForgotten
	}
}

// noteResume is called before Manager.Resume.
func (w *world) noteResume() {
	for _, e := range w.estates {
		e.awaitsResume = false
	}
}

func (w *world) judgeNewKey(e *estate) {
	if own := w.machinesOf(e); len(own) > 0 {
		w.charge(madeTwice, "Ensure gets no Data for %v, which has %v", e, own)
	}
}

// judgeHookedRent is called for each create of a machine. A restore may bring back a cluster that has been finalized.
func (w *world) judgeHookedRent(ctx context.Context, name string, key provisioning.ExternalKey) {
	run, data, _ := clusters.FromContext(ctx)
	e := w.estateOf(name, key.Run)
	hasNetwork := e.things[network] || e.wasFinalized
	if run != key.Run || len(data) == 0 || !e.wasEnsured || !hasNetwork {
		w.charge(rentedBeforeEnsure, "%s of %v is created with the data %q of %s", key.Node, e, data, run)
	}
	if own := w.machinesOf(e); len(own) > 0 && !bytes.Equal(data, e.key) {
		w.charge(madeTwice, "%s of %v gets %q, but %v have %q", key.Node, e, data, own, e.key)
	}
	e.key = data
}

func (w *world) judgeFinalize(e *estate) {
	if own := w.machinesOf(e); !w.isDeleted(e) || len(own) > 0 {
		w.charge(removedThing, "%v is finalized, and has %v", e, own)
	}
}

// wasSeenUp reports whether the service has ever seen a guest as up. One that comes up while its boot is canceled has no work.
func (w *world) wasSeenUp(g *guest) bool {
	e := w.estates[g.key.Run]
	return e != nil && e.wasUp[g.key]
}

// owesDrain reports whether a machine of the judged cluster works, and nothing forces it to go.
func (w *world) owesDrain(m *machine) bool {
	isForced := m.givenUp || m.endsAt != 0
	return w.passesCheck(m) && w.reachable(m) && m.isReadyOnRecord() && !m.leaving && !isForced
}

// isWithHooks reports whether Drain has been called for a machine.
func (w *world) isWithHooks(m *machine) bool {
	e := w.estates[m.key.Run]
	return e != nil && e.evictions[m.key] != nil
}

// hasKnownJob reports whether Drain has said that it is at work on a machine, which may take a day without a stall.
func (w *world) hasKnownJob(m *machine) bool {
	return m.isBilled() && w.isWithHooks(m) && w.estates[m.key.Run].evictions[m.key].wasAtWork
}

// judgeHookedStop is called for each order or call that ends a healthy machine, and judges the first.
func (w *world) judgeHookedStop(m *machine, hasData bool) {
	e := w.estates[m.key.Run]
	if e == nil || m.isPastHooks {
		return
	}
	m.isPastHooks = true
	ev := e.evictions[m.key]
	hasDeadline := !hasData || w.isDeleted(e)
	limit := drainTimeout
	if m.group != nil && m.group.role.hasRounds() {
		limit = gangDrainTimeout
	}
	switch {
	case ev != nil && ev.agreedAt != 0:
		if slices.Contains(e.ensured, targetFor(m.key)) && !w.isDeleted(e) && w.now-ev.agreedAt < ensureWait {
			w.charge(stoppedInBalancer, "%v of %v is stopped %v after Drain has agreed", m, e, w.now-ev.agreedAt)
		}
	case ev != nil && hasDeadline && w.now-ev.askedAt >= limit:
		w.verdict.seen[overdueDrain]++
	default:
		w.charge(stoppedBeforeDrain, "%v of %v is stopped, and its eviction is %+v", m, e, ev)
	}
}

// judgeRemains follows the last deletion.
func (w *world) judgeRemains() {
	for _, run := range slices.Sorted(maps.Keys(w.estates)) {
		if e := w.estates[run]; e.hasRemains() {
			w.charge(leakedThing, "%v still has %v, and %d creates under way", e, slices.Sorted(maps.Keys(e.things)), e.pending)
		}
	}
}

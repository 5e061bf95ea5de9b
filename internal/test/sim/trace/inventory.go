package trace

import (
	"context"
	"fmt"
	"slices"
	"time"

	"github.com/swactor/provisioning"
	"github.com/swactor/provisioning/fakebackend"
	"github.com/swactor/provisioning/internal/test/sim/invariant"
)

// listEvery is the time between two lists in the tail.
const listEvery = provisioning.DefaultInventoryInterval

// leak adds a machine that no slot remembers.
func (w *World) leak(s Step) {
	key := provisioning.ExternalKey{Run: Run, Node: s.Slot}
	switch s.Leaked {
	case OfPastAttempt:
		past := w.watch.attempts[s.Slot]
		if len(past) == 0 || !w.watch.over[past[0]] {
			return
		}
		key.Attempt = past[0]
	case OfAnotherRun:
		key.Run, key.Attempt = "another", 1
	case WithoutKey:
		key = provisioning.ExternalKey{}
	}
	w.leaked[w.Fake.Add(key).Lease] = true
}

// list delivers a list of the machines. d passes between its two pages. If missing is
// not 0, the list lacks each machine whose place is a multiple of it, as if the backend
// had not read all pages.
func (w *World) list(d time.Duration, missing int) error {
	l := &provisioning.Listing{BeganAt: w.Now()}
	began, n := w.Driver.Clock(l.BeganAt), 0
	for m, err := range (fakebackend.Lister{Backend: w.Fake}).ListMachines(context.Background(), Run) {
		if err != nil {
			return err
		}
		if n++; missing == 0 || n%missing > 0 {
			l.Machines = append(l.Machines, m)
		}
		if n == 1 && d > 0 {
			if err := w.wait(d); err != nil {
				return err
			}
		}
	}
	w.compare(l, began)
	w.Deliver(provisioning.Observation{Kind: provisioning.MachinesListed, Listing: l})
	return nil
}

// wait lets d pass, with passes whenever something is due unless ManualDrive is set.
func (w *World) wait(d time.Duration) error {
	if w.config.ManualDrive {
		w.moveTo(w.Fake.Now().Add(d))
		return nil
	}
	return w.Through(d)
}

// compare finds out which nodes may be replaced after a list: those whose machine is
// dead, and those whose machine was in none of two or more lists for the settle time.
func (w *World) compare(l *provisioning.Listing, began time.Time) {
	machines := make(map[provisioning.ProviderLeaseID]provisioning.Machine)
	for _, m := range l.Machines {
		machines[m.Lease] = m
	}
	for node := range w.Driver.Snapshot().All() {
		m, listed := machines[node.Record.Lease]
		since, absent := w.absent[node.Attempt]
		switch {
		case listed:
			delete(w.absent, node.Attempt)
			w.watch.doomed[node.Attempt] = w.watch.doomed[node.Attempt] || m.Dead
		case !absent:
			w.absent[node.Attempt] = began
		case began.Sub(since) >= provisioning.DefaultSettleTime:
			w.watch.doomed[node.Attempt] = true
		}
	}
}

// loseSilently removes a machine of a converged cluster. Only lists show that.
func (w *World) loseSilently() error {
	before, there := w.Driver.Node(w.present(Slots[0], anyNode))
	if !there {
		return nil
	}
	w.countFromHere() // this is a new fault
	w.Fake.Remove(before.Record.Node)
	w.config.Silent = true
	if err := w.Settle(); err != nil {
		return err
	}
	if now, _ := w.Driver.Node(before.Record.Node); now.Attempt == before.Attempt {
		return invariant.Wrong(fmt.Sprintf("%s#%d to be replaced (G15)", before.Record.Node, before.Attempt), "it was not")
	}
	return nil
}

// ours returns the machines of the provider except those that a Leak step has added.
func (w *World) ours() []fakebackend.Machine {
	return slices.DeleteFunc(w.Fake.Machines(), func(m fakebackend.Machine) bool { return w.leaked[m.Lease] })
}

// orphan returns the slot that destroys the machine of a key with this operation. The
// attempt of the key must be over.
func (w *World) orphan(id provisioning.OperationID, key provisioning.ExternalKey) (provisioning.ManagedNode, bool) {
	if now, there := w.Driver.Node(key.Node); key.Run != Run || there && now.Attempt == key.Attempt && now.Record.Stage != provisioning.StageDestroyed {
		w.problem("G15: a machine of %+v is destroyed as an orphan", key)
	}
	for node := range w.Driver.Snapshot().All() {
		if node.Attempt == id.Attempt && node.Record.Orphan != nil && *node.Record.Orphan == key {
			return node, true
		}
	}
	return provisioning.ManagedNode{}, false
}

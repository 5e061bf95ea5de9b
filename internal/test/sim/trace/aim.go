package trace

import (
	"context"
	"errors"

	"github.com/swactor/provisioning"
	"github.com/swactor/provisioning/fakebackend"
)

// Some coincidences are too rare to occur at random, for example a look-up that
// returns in the same pass in which an operator replaces its attempt. An Aim
// step brings one about. It drives the world until the right operation is
// pending, changes the node, and then ends the operation. It may miss, because
// the state of the world may not allow the cell.

// aimRounds limits the rounds of each wait.
const aimRounds = 120

var aimedOutcomes = [...]fakebackend.Outcome{Succeeded: fakebackend.OK(), Rejected: fakebackend.Rejected(), Ambiguous: fakebackend.Ambiguous(),
	NotStarted: fakebackend.Refuse(), LeaseLost: fakebackend.Lost(), TimedOut: fakebackend.Hang()}

func (w *World) aim(c Cell, lose bool) error {
	if w.config.Order == AtOnce { // answers come within Submit, so nothing can happen before them
		return nil
	}
	w.Fake.ClearScripts()
	w.Driver.Resume(context.Background())
	if err := errors.Join(w.release(), w.provoke(c)); err != nil {
		return err
	}
	pending := func(n provisioning.ManagedNode) bool {
		return n.Pending != nil && n.Pending.Kind == c.Operation && (n.Intent == c.Intent || n.Intent == provisioning.Active) &&
			(!c.checksMachine() || n.Record.Ready)
	}
	cleanup := c.Operation == provisioning.CancelBootstrap || c.Operation == provisioning.DestroyLease
	first := pending
	if cleanup {
		first = func(n provisioning.ManagedNode) bool {
			return n.Intent == provisioning.Active && (n.Record.Stage == c.Stage || c.Stage == provisioning.StageFailed && n.Record.Lease != "" &&
				(n.ActiveBootstrap != "" || c.Operation == provisioning.DestroyLease))
		}
	}
	before := w.watch.cells[c]
	slot, ok, err := w.until("", first)
	if err != nil || !ok {
		return err
	}
	if cleanup {
		if err := w.turn(slot, c, lose); err != nil {
			return err
		}
		if _, ok, err = w.until(slot, pending); err != nil || !ok {
			return err
		}
	}
	if c.Result == TimedOutQueued {
		w.Fake.Script(slot, c.Operation, fakebackend.Hang())
		w.runWork(maxRounds)
		if err := w.outlive(slot); err != nil {
			return err
		}
		queued := func(n provisioning.ManagedNode) bool { return pending(n) && w.watch.behind[n.Pending.ID] }
		if _, ok, err := w.until(slot, queued); err != nil || !ok {
			return err
		}
	} else {
		w.Fake.Script(slot, c.Operation, fakebackend.Repeat(aimedTimes(c), aimedOutcomes[c.Result])...)
		w.runWork(maxRounds)
		if c.Result == TimedOut && c.Stage == provisioning.StageFailed && c.Intent == provisioning.Active {
			w.toDeadline(slot) // the failure and the expiry fall into one pass
		}
	}
	if !cleanup {
		if err := w.turn(slot, c, lose); err != nil {
			return err
		}
	}
	if c.Result == TimedOut || c.Result == TimedOutQueued {
		return w.outlive(slot)
	}
	if _, err := w.answer(); err != nil {
		return err
	}
	if _, err := w.pass(); err != nil || aimedTimes(c) == 1 {
		return err
	}
	_, _, err = w.until(slot, func(provisioning.ManagedNode) bool { return w.watch.cells[c] > before })
	return err
}

// aimedTimes returns how often to script the outcome. Within the settle time,
// the provider answers Ambiguous first (B3) and the driver repeats the call.
func aimedTimes(c Cell) int {
	if c.Result == LeaseLost && c.Operation == provisioning.DestroyLease {
		return 12
	}
	return 1
}

// checksMachine reports whether the operation is the look-up of a machine that seems
// lost.
func (c Cell) checksMachine() bool {
	return c.Operation == provisioning.LookupEndpoint && c.Stage == provisioning.StageDormant
}

// alarm makes all nodes seem lost. That is an outage, so the provider is asked about
// each of them.
func (w *World) alarm() error {
	if err := w.Update([]Group{{ID: groupNames[0], Count: 2, Image: "a"}}); err != nil {
		return err
	}
	_, ok, err := w.until("", func(provisioning.ManagedNode) bool { return w.Driver.Converged(w.Generation()) })
	if err != nil || !ok {
		return err
	}
	for node := range w.Driver.Snapshot().All() {
		w.Deliver(provisioning.Observation{Kind: provisioning.NodeSuspected, Node: node.Record.Node, Attempt: node.Attempt, Reason: "it is silent"})
	}
	return nil
}

// provoke makes sure that there is a node that is not ready yet. If the cell
// needs it, creates return no endpoint.
func (w *World) provoke(c Cell) error {
	if c.checksMachine() {
		return w.alarm()
	}
	groups := w.Groups()
	desired := 0
	for _, g := range groups {
		desired += g.Count
	}
	if desired == 0 {
		groups = []Group{{ID: groupNames[0], Count: 1, Image: "a"}}
		if err := w.Update(groups); err != nil {
			return err
		}
	}
	if c.Operation == provisioning.LookupEndpoint || c.Stage == provisioning.StageLeaseCreated {
		for _, slot := range Slots {
			w.Fake.Script(slot, provisioning.CreateLease, fakebackend.OKNoEndpoint())
		}
	}
	if c.Stage == provisioning.StageDormant && c.Operation == provisioning.DestroyLease {
		return nil
	}
	for node := range w.Driver.Snapshot().All() {
		if node.Record.Ready && w.target.specs[node.Record.Node] != nil {
			return w.replace(node.Record.Node)
		}
	}
	return nil
}

// until runs one pass or answer at a time until a slot fits. If named is not
// empty, only that slot counts.
func (w *World) until(named provisioning.LogicalNodeID, fits func(provisioning.ManagedNode) bool) (provisioning.LogicalNodeID, bool, error) {
	for range aimRounds {
		for node := range w.Driver.Snapshot().All() {
			if (named == "" || named == node.Record.Node) && fits(node) {
				return node.Record.Node, true, nil
			}
		}
		w.Driver.TriggerIfDue(w.Now())
		if ran, err := w.pass(); err != nil {
			return "", false, err
		} else if ran {
			continue
		}
		if answered, err := w.answer(); err != nil {
			return "", false, err
		} else if answered || w.reportJoins() {
			continue
		}
		next, ok := w.nextDue()
		if !ok {
			break
		}
		w.Fake.AdvanceTo(next)
	}
	return "", false, nil
}

// reportJoins delivers the joins that are due, but not the closes: they would
// end the attempt too early.
func (w *World) reportJoins() bool {
	return w.tell(func(r report) bool { return r.Kind == provisioning.SwactorJoined })
}

// turn brings a node to the stage and intent of the cell.
func (w *World) turn(slot provisioning.LogicalNodeID, c Cell, lose bool) error {
	node, ok := w.Driver.Node(slot)
	if !ok {
		return nil
	}
	if c.Stage == provisioning.StageDormant && !node.Record.Ready { // close the bootstrap before the convergence call ends
		w.Deliver(provisioning.Observation{Kind: provisioning.BootstrapClosed, Node: slot, Attempt: node.Attempt, Session: node.ActiveBootstrap})
		if _, err := w.pass(); err != nil {
			return err
		}
	}
	switch {
	case c.Stage == provisioning.StageFailed && lose && node.Record.Lease != "" && c.Operation != provisioning.CancelBootstrap: // a lost machine has no session
		w.Deliver(provisioning.Observation{Kind: provisioning.NodeLost, Node: slot, Attempt: node.Attempt, Reason: "it burnt down"})
	case c.Stage == provisioning.StageFailed:
		if err := w.replace(slot); err != nil {
			return err
		}
	case c.Intent == provisioning.Deleting && node.Intent == provisioning.Active:
		groups := w.Groups()
		for i, g := range groups {
			if g.ID == node.Record.Group && lose {
				groups[i].Count = min(g.Count, node.Record.Index)
			} else if g.ID == node.Record.Group {
				groups[i].Image = otherImage[g.Image]
			}
		}
		if err := w.Update(groups); err != nil {
			return err
		}
	}
	if c.Intent == provisioning.Active {
		return nil
	}
	_, err := w.pass()
	return err
}

var otherImage = map[string]string{"a": "b", "b": "a", BrokenImage: "a"}

// toDeadline moves the time to the deadline of the pending operation.
func (w *World) toDeadline(slot provisioning.LogicalNodeID) {
	if node, ok := w.Driver.Node(slot); ok && node.Pending != nil {
		w.Fake.AdvanceTo(w.Fake.Now().Add(max(0, node.Pending.Deadline.Sub(w.Driver.Clock(w.Now())))))
	}
}

// outlive lets the pending operation expire.
func (w *World) outlive(slot provisioning.LogicalNodeID) error {
	w.toDeadline(slot)
	w.Driver.TriggerIfDue(w.Now())
	_, err := w.pass()
	return err
}

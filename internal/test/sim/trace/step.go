package trace

import (
	"context"
	"errors"
	"fmt"
	"slices"
	"time"

	"github.com/swactor/provisioning"
	"github.com/swactor/provisioning/fakebackend"
	"github.com/swactor/provisioning/internal/test/sim/invariant"
)

// Step plays one step and checks the result. Unless ManualDrive is set, it
// drives first.
func (w *World) Step(s Step) error {
	w.say("## %v", s)
	if err := w.play(s); err != nil {
		return err
	}
	if !w.config.ManualDrive {
		if err := w.Drive(); err != nil {
			return err
		}
	}
	state := w.Driver.Snapshot()
	return errors.Join(w.checkState(state), w.checkExplained(state))
}

func (w *World) play(s Step) error {
	switch s.Kind {
	case Update:
		return w.Update(s.Groups)
	case UpdateDuring:
		w.during = append(w.during, s.Groups)
	case Resubmit:
		return w.Driver.UpdateDesired(context.Background(), w.target.shape)
	case Refused:
		return w.Refuse(s.Refusal, s.Groups)
	case Script:
		w.Fake.Script(s.Slot, s.Operation, fakebackend.Repeat(s.N, s.Outcome)...)
	case Release:
		if w.Fake.Hanging(s.Slot, s.Operation) > 0 {
			return w.Fake.Release(s.Slot, s.Operation, s.Outcome)
		}
	case Remove:
		w.Fake.Remove(w.present(s.Slot, anyNode))
	case Kill:
		w.Fake.Kill(w.present(s.Slot, anyNode))
	case Leak:
		w.leak(s)
	case List:
		return w.list(s.D, s.N)
	case Event:
		o := w.observation(s)
		if s.Event.Last {
			return w.deliver(provisioning.Observation{Kind: provisioning.EndExpected, Node: o.Node, Attempt: o.Attempt}, o)
		}
		return w.deliver(o)
	case Redeliver:
		past := w.Delivered(w.present(s.Slot, busy))
		return w.deliver(past[max(0, len(past)-s.N):]...)
	case LoseReports:
		w.losing[s.Slot] += s.N
	case Due:
		if due, ok := w.nextDue(); ok {
			w.moveTo(due.Add(s.D))
		}
	case Leap:
		w.moveTo(w.Fake.Now().Add(s.D))
	case Through:
		return w.wait(s.D)
	case Back:
		w.setBack += s.D
		// Controllers do the same when they check whether something is due.
		// Otherwise the driver would miss this time, and its waits would take
		// longer.
		w.Driver.TriggerIfDue(w.Now())
	case BreakPass:
		w.breaking = s.N
	case Trigger:
		w.Driver.Trigger()
	case Pause:
		w.Driver.Pause(context.Background())
	case Resume:
		w.Driver.Resume(context.Background())
	case Replace:
		return w.replace(w.present(s.Slot, anyNode))
	case Retry:
		return w.retry()
	case Work:
		w.runWork(s.N)
	case Pass:
		if _, err := w.answer(); err != nil {
			return err
		}
		w.Driver.TriggerIfDue(w.Now())
		_, err := w.pass()
		return err
	case Drive:
		return w.Drive()
	case Aim:
		return w.aim(s.Cell, s.N == 1)
	case Settle:
		w.Driver.Resume(context.Background())
		return w.settle(time.Time{})
	}
	return nil
}

// replace asks for another attempt of a slot. Only a slot in the state has one.
func (w *World) replace(slot provisioning.LogicalNodeID) error {
	node, there := w.Driver.Node(slot)
	attempt, err := w.Driver.Replace(slot, "it is slow")
	if there != (err == nil) || attempt != node.Attempt {
		return invariant.Wrong(fmt.Sprintf("attempt %d of %s to be named", node.Attempt, slot), fmt.Sprint(attempt, err))
	}
	return nil
}

// retry ends the halts of all rollouts.
func (w *World) retry() error {
	w.retries++
	for _, g := range w.target.groups {
		if err := w.Driver.Retry(g.ID); err != nil {
			return err
		}
	}
	return nil
}

func (w *World) moveTo(t time.Time) {
	w.Fake.AdvanceTo(t)
	w.Driver.TriggerIfDue(w.Now())
}

// present returns the slot, or the next one that is in the state and fits, so
// that most steps have an effect. If none fits, it returns the slot.
func (w *World) present(slot provisioning.LogicalNodeID, fits func(provisioning.ManagedNode) bool) provisioning.LogicalNodeID {
	from := slices.Index(Slots, slot)
	for i := range Slots {
		candidate := Slots[(from+i)%len(Slots)]
		if node, there := w.Driver.Node(candidate); there && fits(node) {
			return candidate
		}
	}
	return slot
}

func anyNode(provisioning.ManagedNode) bool { return true }

// busy reports whether an operation is pending and an earlier one has ended.
func busy(n provisioning.ManagedNode) bool { return n.Pending != nil && n.NextSequence > 2 }

// bootstrapping reports whether there is a session, or a start that may have
// made one.
func bootstrapping(n provisioning.ManagedNode) bool {
	return n.ActiveBootstrap != "" || n.Pending != nil && n.Pending.Kind == provisioning.StartBootstrap ||
		n.Retry.Ambiguous == provisioning.StartBootstrap
}

// observation returns the observation of an Event step.
func (w *World) observation(s Step) provisioning.Observation {
	fits := bootstrapping
	switch s.Event.Kind {
	case provisioning.NodeLost, provisioning.NodeSuspected, provisioning.NodeAlive, provisioning.RetireRequested, provisioning.LeaseEnds,
		provisioning.EndExpected, provisioning.NodeUnproven, provisioning.NodeProven, provisioning.AgentFailed:
		fits = anyNode
	}
	slot := w.present(s.Slot, fits)
	attempt := w.watch.attemptOf(slot, s.Age)
	key := provisioning.ExternalKey{Run: Run, Node: slot, Attempt: attempt}
	o := provisioning.Observation{Kind: s.Event.Kind, Node: slot, Attempt: attempt, Session: w.Fake.SessionID(key), Stage: s.Event.Stage, Exit: s.Event.Exit}
	if s.DeadSession {
		o.Session = "session/that/never/was"
	}
	switch o.Kind {
	case provisioning.SwactorJoined:
		o.Swactor = s.Event.Agent
		if o.Swactor == "" {
			o.Swactor = fakebackend.SwactorID(key)
		}
		if w.Fake.SessionLive(key) {
			w.told[joinOf(o)] = true
		}
	case provisioning.NodeLost, provisioning.NodeSuspected, provisioning.NodeAlive, provisioning.RetireRequested, provisioning.EndExpected,
		provisioning.NodeUnproven, provisioning.NodeProven, provisioning.AgentFailed:
		o.Session, o.In = "", s.Event.In
	case provisioning.LeaseEnds:
		o.Session, o.At = "", w.Now().Add(s.D)
	}
	return o
}

// joinOf returns a name for the join of a session.
func joinOf(o provisioning.Observation) string { return "join of " + string(o.Session) }

// refusalErrors maps each refusal to its error.
var refusalErrors = [...]error{provisioning.ErrRunChanged, provisioning.ErrGenerationRegressed, provisioning.ErrInvalidShape, provisioning.ErrGenerationReused}

// Refuse submits an update that must be refused with the right error and must
// change nothing (G9).
func (w *World) Refuse(r Refusal, groups []Group) error {
	shape := Shape(w.target.shape.Generation+1, groups...)
	switch r {
	case OtherRun:
		shape.RunID = "another"
		for i := range shape.Groups {
			shape.Groups[i].Count = -1 // invalid too, but the run is checked first
		}
	case LowerGeneration:
		if shape.Generation = w.target.shape.Generation - 1; shape.Generation == 0 {
			return nil // 0 is the next free number
		}
	case InvalidShape:
		shape.Groups = append(shape.Groups, provisioning.NodeGroupSpec{GroupID: "w", Count: -1})
	case SameGeneration:
		shape.Generation = w.target.shape.Generation
		shape.Groups = append(shape.Groups, provisioning.NodeGroupSpec{GroupID: "another", Count: 1})
		shape.MaxSpendPerHour = 0 // that group has no price
	}
	before := w.known()
	err := w.Driver.UpdateDesired(context.Background(), shape)
	if !errors.Is(err, refusalErrors[r]) {
		return invariant.Wrong(fmt.Sprintf("%q", refusalErrors[r]), fmt.Sprint(err))
	}
	if after := w.known(); after != before {
		return invariant.Wrong("a refused update to change nothing: "+before, after)
	}
	return nil
}

// known returns everything that a refused update could change.
func (w *World) known() string {
	requeue, stored := w.Driver.RequeueAt()
	cluster := w.Driver.ExplainCluster(w.Now())
	return fmt.Sprintf("%s, requeue %v %v, generation %d, observed %d, converged %v, %d of %d ready, %v",
		w.State(), requeue.Sub(w.Now()), stored, w.Driver.Generation(), cluster.Observed, w.Driver.Converged(w.target.shape.Generation),
		cluster.Ready, cluster.Desired, w.Driver.Plan(w.Now()).Actions)
}

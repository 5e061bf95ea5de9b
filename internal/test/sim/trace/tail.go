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

// Tail ends the trace without faults. It drops all scripts, lets hanging calls
// return and late effects happen, moves the clock only forward, repairs broken
// images, and ends a pause, the halts of rollouts, the cap and the maximum age. The provider lists its
// machines every five minutes, and reports once what it has not reported before.
// The cluster must then reach the desired state within Bound, with few attempts per
// slot, and stay there without a call. A machine that then vanishes must be replaced,
// although only the lists show it. Finally, an empty desired state must leave nothing
// behind but the machines of others.
func (w *World) Tail() error { return w.tail() }

// TailAgain is like Tail, but repeats all reports. Tail finds reports that the
// library misses, TailAgain finds those that it counts twice.
func (w *World) TailAgain() error {
	w.again = true
	return w.tail()
}

func (w *World) tail() error {
	if err := w.Calm(); err != nil {
		return err
	}
	if err := w.Stay(30 * 24 * time.Hour); err != nil {
		return err
	}
	if err := errors.Join(w.CheckMachines(), w.loseSilently(), w.CheckMachines()); err != nil {
		return err
	}
	if err := w.Update(nil); err != nil {
		return err
	}
	if err := w.Settle(); err != nil {
		return err
	}
	left := slices.ContainsFunc(w.Fake.Machines(), func(m fakebackend.Machine) bool { return m.Key.Run == Run })
	if stats := w.Executor.Stats(); w.Driver.Snapshot().Len() > 0 || left || stats.Attempts > 0 || stats.Running > 0 {
		return invariant.Wrong("nothing left after an empty desired state",
			fmt.Sprintf("%d slots, machines %v, %d attempts in the ledger, %d calls", w.Driver.Snapshot().Len(), w.Fake.Machines(), stats.Attempts, stats.Running))
	}
	return w.Stay(time.Hour)
}

// Calm ends the faults and calls Settle.
func (w *World) Calm() error {
	w.say("## the faults stop")
	w.Fake.ClearScripts()
	clear(w.losing)
	w.during, w.breaking = nil, 0
	w.Driver.Resume(context.Background())
	w.Driver.Trigger()
	w.countFromHere()
	return w.Settle()
}

// triesInCalm is how many attempts a slot may start after the faults have
// stopped. Usually it is one, because an earlier fault may end the current
// attempt. An observation from that time may end the next one too.
const triesInCalm = 3

// countFromHere starts counting attempts for triesInCalm.
func (w *World) countFromHere() {
	w.calm = make(map[provisioning.LogicalNodeID]int, len(Slots))
	for _, slot := range Slots {
		w.calm[slot] = len(w.watch.attempts[slot])
	}
}

// repeat delivers the latest observations again, and the reports of the
// provider that are still true.
func (w *World) repeat() {
	const kept = 30
	for _, slot := range Slots {
		heard := w.heard[slot]
		for _, o := range heard[max(0, len(heard)-kept):] {
			w.Driver.Deliver(o)
		}
	}
	for _, r := range w.reports() {
		if w.told[r.name] {
			w.Driver.Deliver(r.Observation)
		}
	}
}

// Bound is how long the cluster may take to converge after the faults have
// stopped. A failing attempt takes up to its longest limit, and a late effect
// up to maxFault. Both can happen one after the other, during cleanup and
// during growth. The wait before a restart comes on top.
func (w *World) Bound() time.Duration {
	longest := maxFault
	policies := []provisioning.RetryPolicy{w.config.Retry}
	for _, p := range w.config.GroupRetry {
		policies = append(policies, p)
	}
	for _, p := range policies {
		longest = max(longest, p.MaxDelay, p.MaxRestartDelay, p.OperationTimeout, p.EndpointTimeout, p.BootstrapTimeout, p.DrainTimeout)
	}
	return 4*longest + 4*max(w.config.Settle, w.config.Lag) + 2*listsTell
}

// listsTell is how long it may take until lists have shown that a machine is lost, or
// that it is an orphan.
const listsTell = provisioning.DefaultSettleTime + 2*listEvery

// Settle drives until the cluster has converged and the provider has nothing
// left to do. It fails if that takes longer than Bound.
func (w *World) Settle() error { return w.settle(w.Fake.Now().Add(w.Bound())) }

// settle is Settle with a time limit. A zero time means no limit.
func (w *World) settle(until time.Time) error {
	if err := w.liftLimits(); err != nil {
		return err
	}
	listAt, changedAt := w.Fake.Now(), w.Fake.Now()
	for range maxRounds {
		if err := w.release(); err != nil {
			return err
		}
		if w.again {
			w.repeat()
		}
		if err := w.Drive(); err != nil {
			return err
		}
		if w.report() {
			continue
		}
		if slices.ContainsFunc(w.target.groups, func(g Group) bool { return w.isHalted(g.ID) }) {
			if err := w.retry(); err != nil {
				return err
			}
			continue
		}
		now, calls := w.Fake.Now(), w.watch.started
		if !now.Before(listAt) {
			listAt = now.Add(listEvery)
			if err := errors.Join(w.list(0, 0), w.Drive()); err != nil {
				return err
			}
		}
		next, waits := w.nextDue()
		if waits || w.watch.started > calls {
			changedAt = now
		}
		if now.Sub(changedAt) >= listsTell {
			if !w.Driver.Converged(w.Generation()) {
				return invariant.Wrong("convergence", "nothing that is waited for: "+w.unfinished())
			}
			return w.check()
		}
		if !waits || listAt.Before(next) {
			next = listAt
		}
		if !until.IsZero() && next.After(until) {
			return invariant.Wrong(fmt.Sprintf("convergence within %v (G7)", w.Bound()), w.unfinished())
		}
		w.Fake.AdvanceTo(next)
	}
	return invariant.Wrong("convergence", fmt.Sprintf("no end after %d rounds: %s", maxRounds, w.unfinished()))
}

func (w *World) unfinished() string {
	text := fmt.Sprintf("provider busy: %v", func() bool { _, busy := w.Fake.NextDue(); return busy }())
	for _, slot := range Slots {
		if e, ok := w.Driver.Explain(slot, w.Now()); ok && e.Decision.Rule.Name != "steady" {
			text += "; " + e.String()
		}
	}
	return text
}

// release makes all hanging calls return.
func (w *World) release() error {
	for _, slot := range Slots {
		for _, kind := range operations {
			for w.Fake.Hanging(slot, kind) > 0 {
				if err := w.Fake.Release(slot, kind, fakebackend.OK()); err != nil {
					return err
				}
			}
		}
	}
	return nil
}

// report is an observation that the provider has to deliver.
type report struct {
	provisioning.Observation
	name  string
	after string // name of the report that must come first; empty: none
}

// reports returns what the provider can report now: the loss of recorded
// machines, and with ManualBootstrap the join and then the close of each
// session.
func (w *World) reports() []report {
	var all []report
	live := make(map[provisioning.ProviderLeaseID]bool)
	for _, m := range w.ours() {
		live[m.Lease] = !m.Dead
		if !w.config.ManualBootstrap || !w.Fake.SessionLive(m.Key) {
			continue
		}
		o := provisioning.Observation{Kind: provisioning.SwactorJoined, Node: m.Key.Node, Attempt: m.Key.Attempt,
			Session: w.Fake.SessionID(m.Key), Swactor: fakebackend.SwactorID(m.Key)}
		join := report{Observation: o, name: joinOf(o)}
		o.Kind, o.Swactor = provisioning.BootstrapClosed, ""
		all = append(all, join, report{Observation: o, name: "close of " + string(o.Session), after: join.name})
	}
	for node := range w.Driver.Snapshot().All() {
		if lease := node.Record.Lease; lease != "" && !live[lease] && !w.config.Silent {
			o := provisioning.Observation{Kind: provisioning.NodeLost, Node: node.Record.Node, Attempt: node.Attempt}
			all = append(all, report{Observation: o, name: "loss of " + string(lease)})
		}
	}
	return all
}

// report delivers each report that has not been delivered yet. It returns false
// if there was none.
func (w *World) report() bool { return w.tell(func(report) bool { return true }) }

func (w *World) tell(what func(report) bool) bool {
	due := slices.DeleteFunc(w.reports(), func(r report) bool { return !what(r) || w.told[r.name] || r.after != "" && !w.told[r.after] })
	for _, r := range due {
		w.told[r.name] = true
		w.Deliver(r.Observation)
	}
	return len(due) > 0
}

// Stay lets d pass and verifies that nothing was called or changed. The cluster
// must have converged, so RequeueAt must be unset.
func (w *World) Stay(d time.Duration) error {
	state, calls := w.State(), w.watch.started
	if at, stored := w.Driver.RequeueAt(); stored {
		return invariant.Wrong("nothing to wait for", moment(at.Sub(w.Now()), true))
	}
	const looks = 5
	for range looks {
		w.Fake.AdvanceTo(w.Fake.Now().Add(d / looks))
		w.Driver.Trigger()
		if err := w.Drive(); err != nil {
			return err
		}
	}
	if after := w.State(); after != state || w.watch.started > calls || !w.Driver.Converged(w.Generation()) {
		return invariant.Wrong(fmt.Sprintf("it to stay converged for %v: %s", d, state), fmt.Sprintf("%d calls and %s", w.watch.started-calls, after))
	}
	return nil
}

// CheckMachines verifies that a converged cluster has exactly the desired
// machines, each with its recorded lease, and none dead. With class Label an
// attempt may have a second machine, made by a late create. It is destroyed
// with the attempt.
func (w *World) CheckMachines() error {
	state := w.Driver.Snapshot()
	owned, serving := make(map[provisioning.LogicalNodeID]int), make(map[provisioning.LogicalNodeID]bool)
	for spec := range w.target.desired.All() {
		serving[w.serving(&spec)] = true
	}
	for _, m := range w.Fake.Machines() {
		node, ok := state.Node(m.Key.Node)
		switch {
		case m.Key.Run != Run: // of others
		case !ok || node.Attempt != m.Key.Attempt || !serving[m.Key.Node]:
			return invariant.Wrong("only machines of desired slots' attempts", fmt.Sprintf("%+v", m))
		case node.Record.Lease == m.Lease && !m.Dead:
			owned[m.Key.Node]++
		case w.config.Class != fakebackend.Label || w.Fake.CreatedKey(m.Key) < 2:
			return invariant.Wrong("no machine beside the one on record", fmt.Sprintf("%+v beside %s", m, node.Record.Lease))
		}
	}
	for spec := range w.target.desired.All() {
		if owned[w.serving(&spec)] != 1 {
			return invariant.Wrong("one machine of "+string(spec.Node), fmt.Sprint(owned[w.serving(&spec)]))
		}
	}
	return nil
}

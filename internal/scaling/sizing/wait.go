// This file finds out why jobs wait.

package sizing

import (
	"cmp"
	"errors"
	"fmt"
	"slices"
	"time"

	"github.com/swactor/provisioning"
	"github.com/swactor/provisioning/internal/core/lifecycle"
	"github.com/swactor/provisioning/internal/core/wait"
)

// Reason says why jobs wait. Package pool exports these values, and describes them.
type Reason string

// The reasons.
const (
	Booting  Reason = "booting"
	SoldOut  Reason = "sold-out"
	Quota    Reason = "quota"
	Provider Reason = "provider"
	Failing  Reason = "failing"
	Halted   Reason = "halted"
	Cap      Reason = "cap"
	Max      Reason = "max"
	Paused   Reason = "paused"

	Unassigned Reason = "unassigned"
)

// ErrStandsStill is the only error of a scaler with which its jobs may still get done. So package status does not call
// for a person.
var ErrStandsStill = errors.New("the queue does not get shorter, and nothing shows whether the workers have jobs; " +
	"unless their jobs are long, check that they reach the queue, and that its length leaves out running jobs")

// Wait says why jobs wait. It is zero if none does.
type Wait struct {
	Reason Reason
	Detail string // for people, such as the error of the provider

	// held is what a slot without a machine waits for, if the controller holds its create back. Reason does not depend on
	// it, because plans and job systems go by that.
	held *wait.Reason
}

// reasons has the row of each Reason. Booting has none, because the slots have their own waits.
var reasons = map[Reason]*wait.Reason{
	SoldOut:    wait.SoldOut,
	Quota:      wait.Quota,
	Provider:   wait.CallFails,
	Failing:    wait.MachineFails,
	Halted:     wait.Halted,
	Cap:        wait.SpendingCap,
	Max:        wait.AtMaximum,
	Paused:     wait.Paused,
	Unassigned: wait.Unassigned,
}

// Cause returns the wait for the condition of the group. It has no Reason while machines merely boot.
func (w Wait) Cause(have Counts) wait.Cause {
	c := wait.Cause{Reason: cmp.Or(w.held, reasons[w.Reason]), Detail: w.Detail}
	if w.Reason == Cap && have.Busy > 0 { // the queue moves without a person
		c.Reason = wait.AtCap
	}
	return c
}

// CauseOfError returns the wait of a group that cannot be sized, or the zero Cause if err is nil.
func CauseOfError(err error) wait.Cause {
	switch {
	case err == nil, errors.Is(err, provisioning.ErrTeardown):
		return wait.Cause{}
	case errors.Is(err, provisioning.ErrStore), errors.Is(err, provisioning.ErrStoreCorrupt):
		return wait.Cause{Reason: wait.StoreFails, Detail: err.Error()}
	}
	return wait.Cause{Reason: wait.NotInForce, Detail: err.Error()}
}

// Causes returns the causes that have a Reason, and then the wait of a group that yields to another.
func (t *Tenant) Causes(all ...wait.Cause) []wait.Cause {
	if why := t.Yielding(); why != "" {
		all = append(all, wait.Cause{Reason: wait.Yields, Detail: why})
	}
	return slices.DeleteFunc(all, func(c wait.Cause) bool { return c.Reason == nil })
}

// holds are the waits of a slot that keep its create from the provider, or its answer from us, without any failure.
var holds = []*wait.Reason{wait.Throttled, wait.RateLimited, wait.MaxInFlight, wait.OverdueCall, wait.FirstList, wait.Account}

// heldBy returns the wait with the words of a slot's own waits, if those say why it has no machine.
func (w Wait) heldBy(ofSlot []provisioning.Wait) Wait {
	if w.Reason != Booting && w.Reason != Provider {
		return w
	}
	for _, own := range ofSlot {
		if r := wait.Named(own.Reason); slices.Contains(holds, r) {
			if w.Reason == Booting {
				w.Detail = "a machine has yet to be rented"
			}
			w.held = r
			w.Detail += "; a slot waits for " + r.For
			if own.Detail != "" {
				w.Detail += ": " + own.Detail
			}
			break
		}
	}
	return w
}

// setback is why an attempt has given no working machine. It is zero if there is none.
type setback struct {
	Wait
	at time.Time
}

func (s *setback) isRefusal() bool { return s.Reason != "" && s.Reason != Failing }

func setbackOf(n *lifecycle.Node) setback {
	f := &n.Failure
	failed := func(reason Reason) setback { return setback{Wait{Reason: reason, Detail: f.Reason}, f.At} }
	switch f.Cause {
	case provisioning.OutOfCapacity:
		return failed(SoldOut)
	case provisioning.QuotaReached:
		return failed(Quota)
	case provisioning.InvalidSpec:
		return failed(Failing)
	case provisioning.OtherCause:
		if n.Create.Refusal != lifecycle.NoRefusal {
			return failed(Provider)
		}
		// One lost machine that had worked says nothing about the next.
		if hadWorked := !n.ReadyAt.IsZero() && !n.Unproven; f.Machines > one(hadWorked) {
			return failed(Failing)
		}
	case provisioning.NoCause:
		if n.HasMachine() || f.LastError == "" {
			break
		}
		reason := Provider // the attempt repeats its create
		if n.Create.Refusal == lifecycle.Quota {
			reason = Quota
		}
		return setback{Wait{Reason: reason, Detail: f.LastError}, f.LastErrorAt}
	}
	return setback{}
}

// remember keeps the latest setbacks in the group. A slot forgets them with its next attempt, and
// goes when its job gives up, but the next job meets the same trouble.
func (g *Group) remember(s *slot) {
	if !s.unproven && s.readyAt.After(g.bootedAt) {
		g.bootedAt = s.readyAt
	}
	if s.rented && s.beganAt.After(g.servedAt) {
		g.servedAt = s.beganAt
	}
	if s.failedTry && s.rentedAt.After(g.failedTryAt) {
		g.failedTryAt = s.rentedAt
	}
	news, last := s.setback, &g.refusal
	switch {
	case news.Reason == Failing:
		last = &g.failure
	case news.Reason == "" && s.overdue && !s.rented:
		news = setback{Wait{Reason: Provider, Detail: "the provider throttles the creates, or does not answer"}, s.silentSince.Add(overdueAfter)}
	}
	if news.at.After(last.at) {
		if *last = news; last == &g.refusal {
			g.refusedBy = s.boot.kind.Provider
		}
	}
}

// outlook is why jobs wait, as far as the nodes show it.
type outlook struct {
	Wait
	lacksMachine bool // a slot has none yet, which may be because of the cap
	lacksStandIn bool // a slot drains, and the cap or a halt may hold its stand-in back

	// sample is the index of a slot that has yet to get a machine for the jobs, if hasSample is set.
	sample    int
	hasSample bool
}

// outlook names what keeps the queue from getting shorter. So the reason is Booting only if
// nothing else stands in the way of any waiting job.
func (g *Group) outlook(waiting int, now time.Time) outlook {
	have, places, soldOut := &g.total, g.config.Places, len(g.soldOutSlots(now))
	coming := (have.Starting+have.Stopped-soldOut)*places + have.promised
	short := coming-have.unrented*places < waiting
	mayBeRefused := have.unrented > 0 && g.refusal.at.After(g.bootedAt) // no machine has come up since the last refusal
	refused := short && (have.refused > 0 || mayBeRefused)
	failing := coming+have.doubtful > 0 && g.failure.at.After(g.bootedAt)
	isFull := have.taken >= g.config.Max && coming < waiting
	hasUseless := have.Busy+have.Starting+have.Idle < have.taken
	// An agent is idle, for example, and still gets no job, because the jobs ask for another label.
	hasRoom := have.free+have.unusable > 0 && (have.Idle > 0 || have.free >= waiting)
	o := outlook{lacksMachine: short && have.unrented > 0, lacksStandIn: short && len(g.draining) > 0}
	if short && have.unrented+have.refused > 0 {
		o.sample, o.hasSample = g.someUnrented(), true
	}
	switch {
	case g.view.paused:
		return outlook{Wait: Wait{Reason: Paused, Detail: "the cluster is paused"}}
	case refused && !(failing && g.failure.at.After(g.refusal.at)):
		o.Wait = g.refusal.Wait
	case failing:
		o.Wait = g.failure.Wait
	case soldOut > 0 && coming < waiting:
		o.Wait = Wait{Reason: SoldOut, Detail: "the provider has no capacity or quota to start the stopped machines"}
	case g.config.KnowsQueue && coming == 0 && hasRoom:
		o.Wait = Wait{Reason: Unassigned, Detail: "agents have room, and the job system does not give them the jobs"}
	case isFull && hasUseless && g.config.KnowsQueue:
		o.Wait = Wait{Reason: Max, Detail: fmt.Sprintf("the group's maximum is %d, and some machines take no job: they are offline, held or leaving", g.config.Max)}
	case isFull && have.Idle > have.arriving && g.config.KnowsQueue:
		o.Wait = Wait{Reason: Max, Detail: fmt.Sprintf("the group's maximum is %d, and the job system does not give the jobs to its idle agents", g.config.Max)}
	case isFull && have.Starting+have.arriving > 0 && g.config.KnowsQueue:
		o.Wait = Wait{Reason: Max, Detail: fmt.Sprintf("machines are still starting, and the group's maximum is %d", g.config.Max)}
	case isFull:
		o.Wait = Wait{Reason: Max, Detail: fmt.Sprintf("all machines are in use, and the group's maximum is %d", g.config.Max)}
	default:
		o.Wait = Wait{Reason: Booting, Detail: "machines are on their way"}
	}
	return o
}

// someUnrented returns a slot without a machine, and keeps to it for as long as it has none. It takes the last one, which is
// served last, so that a burst of creates causes few searches.
func (g *Group) someUnrented() int {
	if s := g.all[g.sample]; s != nil && s.counted.unrented+s.counted.refused > 0 {
		return g.sample
	}
	g.sample = -1
	for index, s := range g.all {
		if s.counted.unrented+s.counted.refused > 0 {
			g.sample = max(g.sample, index)
		}
	}
	return g.sample
}

// needsStatus reports whether the status of the group may know better.
func (o *outlook) needsStatus() bool { return o.lacksMachine || o.lacksStandIn || o.Reason == Failing }

// with adds what only the status of the group shows.
func (o *outlook) with(s provisioning.GroupStatus) Wait {
	switch {
	case s.Capped && (o.lacksMachine || o.lacksStandIn):
		return Wait{Reason: Cap, Detail: "another machine would exceed the spending cap"}
	case s.Halted > 0 && o.Reason == Failing:
		return Wait{Reason: Halted, Detail: "the rollout is halted, and no machine has booted since this failure: " + o.Detail}
	case s.Halted > 0 && o.Reason == Max && o.lacksStandIn:
		return Wait{Reason: Halted, Detail: "the rollout is halted, so a machine that drains gets no stand-in: " + s.HaltReason}
	}
	return o.Wait
}

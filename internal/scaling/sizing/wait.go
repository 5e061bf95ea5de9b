// This file finds out why jobs wait.

package sizing

import (
	"errors"
	"fmt"
	"time"

	"github.com/swactor/provisioning"
	"github.com/swactor/provisioning/internal/core/lifecycle"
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
}

// setback is why an attempt has given no working machine. It is zero if there is none.
type setback struct {
	Wait
	at time.Time
}

func (s *setback) isRefusal() bool { return s.Reason != "" && s.Reason != Failing }

func setbackOf(n *lifecycle.Node) setback {
	f := &n.Failure
	failed := func(reason Reason) setback { return setback{Wait{reason, f.Reason}, f.At} }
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
		return setback{Wait{reason, f.LastError}, f.LastErrorAt}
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
		news = setback{Wait{Provider, "the provider throttles the creates, or does not answer"}, s.silentSince.Add(overdueAfter)}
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
	switch {
	case g.view.paused:
		return outlook{Wait: Wait{Paused, "the cluster is paused"}}
	case refused && !(failing && g.failure.at.After(g.refusal.at)):
		o.Wait = g.refusal.Wait
	case failing:
		o.Wait = g.failure.Wait
	case soldOut > 0 && coming < waiting:
		o.Wait = Wait{SoldOut, "the provider has no capacity or quota to start the stopped machines"}
	case g.config.KnowsQueue && coming == 0 && hasRoom:
		o.Wait = Wait{Unassigned, "agents have room, and the job system does not give them the jobs"}
	case isFull && hasUseless && g.config.KnowsQueue:
		o.Wait = Wait{Max, fmt.Sprintf("the group's maximum is %d, and some machines take no job: they are offline, held or leaving", g.config.Max)}
	case isFull && have.Idle > have.arriving && g.config.KnowsQueue:
		o.Wait = Wait{Max, fmt.Sprintf("the group's maximum is %d, and the job system does not give the jobs to its idle agents", g.config.Max)}
	case isFull && have.Starting+have.arriving > 0 && g.config.KnowsQueue:
		o.Wait = Wait{Max, fmt.Sprintf("machines are still starting, and the group's maximum is %d", g.config.Max)}
	case isFull:
		o.Wait = Wait{Max, fmt.Sprintf("all machines are in use, and the group's maximum is %d", g.config.Max)}
	default:
		o.Wait = Wait{Booting, "machines are on their way"}
	}
	return o
}

// needsStatus reports whether the status of the group may know better.
func (o *outlook) needsStatus() bool { return o.lacksMachine || o.lacksStandIn || o.Reason == Failing }

// with adds what only the status of the group shows.
func (o *outlook) with(s provisioning.GroupStatus) Wait {
	switch {
	case s.Capped && (o.lacksMachine || o.lacksStandIn):
		return Wait{Cap, "another machine would exceed the spending cap"}
	case s.Halted > 0 && o.Reason == Failing:
		return Wait{Halted, "the rollout is halted, and no machine has booted since this failure: " + o.Detail}
	case s.Halted > 0 && o.Reason == Max && o.lacksStandIn:
		return Wait{Halted, "the rollout is halted, so a machine that drains gets no stand-in: " + s.HaltReason}
	}
	return o.Wait
}

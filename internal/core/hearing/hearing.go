// Package hearing tells a fault of a service's own network from faults of its machines.
//
// A machine that stops reporting looks dead. But when a certificate has expired, all machines stop reporting while they
// go on working, and their successors could not report either. So:
//
//  1. Silence counts against a machine only if the service has heard another one meanwhile. Until then the machine is
//     cut off. No failed check makes its suspicion final, and its boot or drain gets the lost time back.
//  2. Evidence is two minutes of reports without a gap, because only some machines get through in a shorter return of the
//     network. It condemns the machines that have been in trouble for five minutes. After ten minutes without any report,
//     evidence takes five minutes, because the machines do not all return at once.
//  3. If no machine reports for three minutes, the service rents a witness, which runs no command and only reports.
//  4. A few machines may get past a wrong firewall rule. So while most clusters, and at least three, are silent, only the
//     machines that were rented since are evidence.
//  5. When the grace is over, one machine an hour loses its protection, so that its successor tests the network. That is
//     a trial.
//  6. Nothing is evidence against the machines of a cluster that is held until it hears them. After that hold they get as long
//     again to report, but at most five minutes.
//  7. Only a report ends an outage that is blamed on the service, even if the machines that it has cut off are gone. Until
//     then, the new machines of their clusters count as cut off too.
//
// The backends pass each report to a [Hearing], and the controllers carry out its verdicts. All clusters of a manager share
// one. This file has the locks and reads the clock, and the others are pure.
package hearing

import (
	"cmp"
	"log/slog"
	"maps"
	"slices"
	"sync"
	"time"
)

// A Hearing follows the reports of all machines of a service. It is safe for concurrent use.
type Hearing struct {
	// surveyMu is held during a survey, which takes the locks of controllers and backends. A backend holds its own lock
	// when it passes a report on, so mu must not be held then.
	surveyMu sync.Mutex

	mu         sync.Mutex
	logger     *slog.Logger
	members    map[Run]*member
	evidence   evidence
	outage     outage
	verdicts   map[Run]Verdict
	orders     map[Run]Order // those that no controller has taken yet
	surveyedAt time.Time
}

// A member is a controller whose loop is running.
type member struct{ describe func() Cluster }

// New returns a Hearing that logs the beginning and the end of an outage. A nil logger means [slog.Default].
func New(logger *slog.Logger) *Hearing {
	return &Hearing{logger: logger, members: make(map[Run]*member), evidence: newEvidence(), orders: make(map[Run]Order)}
}

// Expect says that a backend listens to machines that report in this interval. A Hearing does nothing before that.
func (h *Hearing) Expect(interval time.Duration) {
	h.mu.Lock()
	defer h.mu.Unlock()
	h.evidence.interval = max(h.evidence.interval, interval)
}

// Hear records a report that has just arrived. It does not block.
func (h *Hearing) Hear(report Report) {
	h.mu.Lock()
	defer h.mu.Unlock()
	h.evidence.record(report, time.Now())
}

// Period returns how often a controller should ask for its verdict.
func (h *Hearing) Period() time.Duration {
	h.mu.Lock()
	defer h.mu.Unlock()
	return h.evidence.unit()
}

// Join adds the controller of a run, until it calls leave. describe must not call the Hearing. stored is the last
// Verdict.Memo that the controller has stored, or nil.
func (h *Hearing) Join(run Run, describe func() Cluster, stored *Memo) (leave func()) {
	h.mu.Lock()
	defer h.mu.Unlock()
	joined := &member{describe}
	h.members[run] = joined
	if stored != nil {
		h.outage.resume(run, *stored, time.Now())
		h.surveyedAt = time.Time{}
	}
	return func() {
		h.mu.Lock()
		defer h.mu.Unlock()
		if h.members[run] == joined {
			delete(h.members, run)
			delete(h.orders, run)
			h.evidence.forget(run)
		}
	}
}

// VerdictOn returns the present verdict on a run. The caller must not modify it, and must hold no lock that a
// describe function takes.
func (h *Hearing) VerdictOn(run Run) Verdict {
	h.survey()
	h.mu.Lock()
	defer h.mu.Unlock()
	verdict := h.verdicts[run]
	verdict.IsResuming = h.outage.isResuming(&h.evidence, time.Now())
	return verdict
}

// TakeOrder returns what the controller of a run has to do for a witness, once. Otherwise the result is zero.
func (h *Hearing) TakeOrder(run Run) Order {
	h.mu.Lock()
	defer h.mu.Unlock()
	order := h.orders[run]
	delete(h.orders, run)
	return order
}

// survey brings the verdicts up to date, at most twice in a Period.
func (h *Hearing) survey() {
	h.surveyMu.Lock()
	defer h.surveyMu.Unlock()
	members, isDue := h.beginSurvey()
	if !isDue {
		return
	}
	clusters := make([]Cluster, 0, len(members))
	for _, run := range slices.Sorted(maps.Keys(members)) {
		cluster := members[run].describe()
		cluster.Run = run
		clusters = append(clusters, cluster)
	}
	h.finishSurvey(clusters).log(cmp.Or(h.logger, slog.Default()))
}

// beginSurvey returns the members that have to be described. That takes a walk over their machines, so it leaves out
// those that report while all is well.
func (h *Hearing) beginSurvey() (members map[Run]*member, isDue bool) {
	h.mu.Lock()
	defer h.mu.Unlock()
	now := time.Now()
	if h.evidence.interval == 0 || now.Sub(h.surveyedAt) < h.evidence.unit()/2 {
		return nil, false
	}
	h.surveyedAt = now
	members = make(map[Run]*member)
	for run, m := range h.members {
		if h.outage.isUnsettled() || !h.evidence.hearsRun(run, now) || h.evidence.awaitsRun(run, now) {
			members[run] = m
		}
	}
	return members, true
}

func (h *Hearing) finishSurvey(clusters []Cluster) news {
	h.mu.Lock()
	defer h.mu.Unlock()
	result := h.outage.review(clusters, &h.evidence, time.Now())
	h.verdicts = result.verdicts
	if result.order.Step != NoStep || h.outage.witness.run == "" {
		clear(h.orders)
	}
	if result.order.Step != NoStep {
		h.orders[h.outage.witness.run] = result.order
	}
	return result.news
}

func (n news) log(logger *slog.Logger) {
	switch {
	case n.blamedMachines > 0:
		logger.Warn("all or most machines have fallen silent together, so the fault is probably in the network or the certificate of this service; "+
			"the silent machines are kept", "machines", n.blamedMachines)
	case n.hasEnded:
		logger.Info("the outage of the network is over")
	}
	if n.givenUp.Machine != nil {
		logger.Warn("the grace for an outage is over, so one silent machine is replaced; the others follow if its successor reports",
			"node", n.givenUp.Slot, "run", n.givenUp.cluster.Run)
	}
}

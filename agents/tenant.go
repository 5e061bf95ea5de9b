// This file connects a scaler to its controller: each round reads the job system and the nodes,
// lets the term decide, and carries the decisions out.

package agents

import (
	"context"
	"errors"
	"time"

	"github.com/swactor/provisioning"
	"github.com/swactor/provisioning/internal/sizing"
)

// tenant keeps the methods for the controller out of the API of Scaler. Package status finds
// Stats and Jobs through it.
type tenant struct{ *Scaler }

// Jobs has an entry for each busy machine. A survey does not name the jobs, so the lists are empty.
func (s tenant) Jobs() map[provisioning.ExternalKey][]string {
	s.mu.Lock()
	defer s.mu.Unlock()
	busy := make(map[provisioning.ExternalKey][]string)
	if s.term != nil {
		for _, m := range s.term.machines {
			if m.hasJob() {
				busy[m.Key] = []string{}
			}
		}
	}
	return busy
}

// onEvent asks for a round when a slot has become free, so that it neither rents a machine
// without need nor stays empty until the next survey.
func (s tenant) onEvent(e provisioning.Event) {
	switch e.Kind {
	case provisioning.EventAttemptFailed, provisioning.EventDeleting, provisioning.EventDestroyed, provisioning.EventReaped:
		if groupOf(e.Node) == s.config.Group {
			s.rouse()
		}
	case provisioning.EventUpdateAccepted:
		s.rouse()
	}
}

func (s tenant) Serve(ctx context.Context, c *provisioning.Controller) {
	if !s.awaitTurn(ctx) {
		return
	}
	defer func() { <-s.turn }()
	if s.hooked != c {
		s.hooked = c
		c.OnEvent(s.onEvent)
		c.OnEvent(s.markNewNodes(c))
	}
	loopEnds := c.SetMemos(ctx) != nil // it waits for memos that an earlier Run has left queued
	t, err := s.begin(ctx, c)
	if err == nil {
		l := &link{term: t, sizing: sizing.NewLink(c, s.config.Group)}
		if !loopEnds {
			s.setTerm(t, nil)
			l.loop(ctx)
			s.setTerm(nil, nil)
		}
		err = l.lastSweep(ctx)
	}
	s.setTerm(nil, err)
}

// awaitTurn waits for the last controller, which may still be stopping. It takes a free turn even
// if ctx is done: a teardown without machines ends at once, and still needs its last sweep.
func (s *Scaler) awaitTurn(ctx context.Context) bool {
	select {
	case s.turn <- struct{}{}:
		return true
	default:
	}
	select {
	case s.turn <- struct{}{}:
		return true
	case <-ctx.Done():
		return false
	}
}

// begin returns a term with the stored enrollments.
func (s *Scaler) begin(ctx context.Context, c *provisioning.Controller) (*term, error) {
	config, now := &s.config, time.Now()
	stored, err := readMemos(c.Memos(memoPrefix(config.Group)))
	if err != nil {
		return nil, err
	}
	limits := sizing.Config{Max: config.Max, Places: config.JobsPerMachine, IdleTime: config.IdleTime, KnowsQueue: true}
	t := &term{Scaler: s, config: config, ctx: ctx, controller: c, run: c.Driver().ShapeOf(config.Group).RunID, machines: make(map[agentName]*machine),
		group: sizing.New(limits, c.Driver().Clock(now))}
	for _, e := range stored {
		m := t.machineOf(e.Key, now)
		m.enrollment, m.stored = e, e
	}
	return t, nil
}

func (s *Scaler) setTerm(t *term, err error) {
	s.mu.Lock()
	defer s.mu.Unlock()
	s.term, s.err = t, err
}

// serving returns the term, or nil.
func (s *Scaler) serving() *term {
	s.mu.Lock()
	defer s.mu.Unlock()
	return s.term
}

// link makes the calls of a round. Only the goroutine of Serve uses it.
type link struct {
	*term
	sizing *sizing.Link
}

// loop runs a round with a survey in each interval, and one without after each event.
func (l *link) loop(ctx context.Context) {
	l.deliverProofs(l.controller.Driver().NodesOf(l.config.Group)) // the first survey may take long
	for surveyAt := time.Now(); ctx.Err() == nil; {
		survey := !time.Now().Before(surveyAt)
		if survey {
			surveyAt = time.Now().Add(l.config.Interval)
		}
		select {
		case <-l.wake: // this round sees its cause
		default:
		}
		l.round(ctx, survey)
		select {
		case <-l.wake:
		case <-time.After(time.Until(surveyAt)):
		case <-ctx.Done():
		}
	}
}

// round sizes the group. With a new survey, it also gives machines up and removes registrations.
func (l *link) round(ctx context.Context, survey bool) {
	if survey {
		l.readSurvey(ctx)
	}
	driver := l.controller.Driver()
	nodes, view, now := driver.NodesOf(l.config.Group), l.sizing.Read(survey), time.Now()
	clock := driver.Clock(now)

	l.mu.Lock()
	plan := l.plan(view, nodes, survey, now, clock)
	informed := survey && l.hasSurvey()
	var losses []loss
	if informed {
		losses = l.losses(nodes, now)
	}
	// The sizing gives silent machines up. But their agents may still reach the job system, and
	// get a job at any time.
	for _, key := range plan.TakeLost() {
		if m := l.machineOf(key, now); informed && !l.doubt.holds() && !m.vetoes(l.config, now) && !m.mayRegister(l.config) {
			losses = append(losses, loss{m, "it has no job, and does not answer", noStatus})
		}
	}
	memos := l.takeMemos()
	l.mu.Unlock()

	l.deliverProofs(nodes)
	l.giveUp(ctx, losses) // before their slots are released, which would hide their failure
	wait, err := l.sizing.Why(plan, clock), view.Err
	if err == nil {
		err = l.sizing.Apply(ctx, plan)
	}
	if errors.Is(err, provisioning.ErrTeardown) {
		err = nil
	}
	l.mu.Lock()
	l.wait = wait
	if err != nil || survey || plan.Resizes() {
		l.sizeErr = err
	}
	l.mu.Unlock()

	if len(memos) > 0 && l.controller.SetMemos(ctx, memos...) != nil {
		return // the loop ends
	}
	if informed {
		l.sweep(ctx)
	}
}

func (l *link) readSurvey(ctx context.Context) {
	began := time.Now()
	l.mu.Lock()
	probedBusy := l.probedBusy(began)
	l.mu.Unlock()
	survey, err := l.system.survey(ctx)
	nodes := l.controller.Driver().NodesOf(l.config.Group)
	l.mu.Lock()
	defer l.mu.Unlock()
	if err != nil {
		l.surveyErr = err
		return
	}
	l.takeSurvey(survey, probedBusy, nodes, began, time.Now())
}

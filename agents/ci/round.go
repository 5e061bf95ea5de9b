// This file shares each survey among the scalers.
//
// The first scaler whose interval is over surveys the server. That calls the others, which wait for the
// same answer. So all groups act on one queue and one routing, and their intervals run in step from then on.

package ci

import (
	"context"
	"errors"
	"fmt"
	"maps"
	"slices"
	"sync"
	"time"

	"github.com/swactor/provisioning"
	"github.com/swactor/provisioning/agents"
	"github.com/swactor/provisioning/internal/core"
)

const (
	// joinTimeout is how long the scalers that have started wait for the others. Otherwise the first to start
	// would get the jobs of all groups, including those for which a machine boots.
	joinTimeout = 5 * time.Second
	// shelfLife is how long a scaler that comes late may still take a survey.
	shelfLife = 5 * time.Second
)

// result is a survey and its routing.
type result struct {
	Survey
	waiting   map[provisioning.NodeGroupID]int
	unmatched []Job
}

func (s *Survey) lacksLabel(agent string, labels []string) bool {
	has, named := s.Labels[agent]
	return named && !hasAll(has, labels)
}

// round is one survey for all scalers.
type round struct {
	beganAt  time.Time
	outdated chan struct{} // closed by a wake-up, or by the next round
	outdate  func()
	done     chan struct{}

	// Router.mu guards these.
	takers  map[provisioning.NodeGroupID]bool
	closed  bool // the routing has begun, so it lacks a scaler that joins now
	endedAt time.Time

	// These are read-only once done is closed.
	result
	summary   string // of the unmatched jobs
	err       error
	abandoned bool // the scaler that made the call has stopped, which says nothing about the server
}

// share returns a survey that the scaler has not had yet.
func (r *Router) share(ctx context.Context, id provisioning.NodeGroupID, call *core.Survey) (result, error) {
	if call.Group != id {
		return result{}, fmt.Errorf("%w: ci: the scaler of group %q has the System of group %q", provisioning.ErrInvalidConfig, call.Group, id)
	}
	for {
		current, leads, err := r.enter(id, call.Scaler)
		if err != nil {
			return result{}, err
		}
		if leads {
			r.lead(ctx, current)
		}
		select {
		case <-current.done:
		case <-ctx.Done():
			return result{}, ctx.Err()
		}
		if leads || !current.abandoned {
			call.BeganAt, call.Outdated, call.Unmatched, call.Warning = current.beganAt, current.outdated, current.summary, current.Warning
			return current.result, current.err
		}
	}
}

// enter returns the round for a scaler, and whether the round is new.
func (r *Router) enter(id provisioning.NodeGroupID, scaler core.Surveyor) (current *round, isNew bool, err error) {
	r.mu.Lock()
	defer r.mu.Unlock()
	now, joins := time.Now(), r.scalers[id] != scaler
	if other := r.scalers[id]; joins && other != nil && other.Serves() { // both would rent for each job
		return nil, false, fmt.Errorf("%w: ci: another scaler serves the group %q", provisioning.ErrInvalidConfig, id)
	}
	if joins {
		close(r.joined)
		r.scalers[id], r.joinedAt, r.joined = scaler, now, make(chan struct{})
	}
	last := r.latest
	if last == nil || last.closed && (joins || last.takers[id]) || !last.endedAt.IsZero() && now.Sub(last.endedAt) > shelfLife {
		outdated := make(chan struct{})
		r.latest = &round{beganAt: now, outdated: outdated, outdate: sync.OnceFunc(func() { close(outdated) }),
			done: make(chan struct{}), takers: make(map[provisioning.NodeGroupID]bool)}
		if last != nil {
			last.outdate()
		}
	}
	r.latest.takers[id] = true
	return r.latest, r.latest != last, nil
}

// lead surveys the server, and routes its jobs.
func (r *Router) lead(ctx context.Context, current *round) {
	defer close(current.done)
	survey, err := r.survey(ctx)
	if err == nil && len(survey.Waiting) > 0 {
		err = r.awaitScalers(ctx)
	}
	r.mu.Lock()
	current.closed, current.endedAt = true, time.Now()
	scalers := maps.Clone(r.scalers)
	r.mu.Unlock()
	if err != nil {
		current.err, current.abandoned = err, errors.Is(ctx.Err(), context.Canceled)
		return
	}
	current.result = r.route(survey, func(g Group) Supply {
		if scalers[g.ID] == nil || len(survey.Waiting) == 0 {
			return Supply{}
		}
		return Supply(scalers[g.ID].Supply(func(agent string) (online, idle bool) {
			state := survey.Agents[agent]
			return state >= agents.Idle, state == agents.Idle && !survey.lacksLabel(agent, g.Labels)
		}))
	})
	current.summary = r.warnings.note(ctx, current.unmatched, time.Now())
}

// awaitScalers waits until each group has a scaler, or none has joined for joinTimeout.
func (r *Router) awaitScalers(ctx context.Context) error {
	for {
		r.mu.Lock()
		groups, scalers, left, joined := r.groups, maps.Clone(r.scalers), time.Until(r.joinedAt.Add(joinTimeout)), r.joined
		r.mu.Unlock()
		isMissing := func(g checkedGroup) bool { return scalers[g.ID] == nil || !scalers[g.ID].Serves() }
		if left <= 0 || !slices.ContainsFunc(groups, isMissing) {
			return nil
		}
		select {
		case <-joined:
		case <-time.After(left):
		case <-ctx.Done():
			return ctx.Err()
		}
	}
}

func (r *Router) route(survey Survey, supplyOf func(Group) Supply) result {
	r.mu.Lock()
	checked := r.groups
	r.mu.Unlock()
	groups, supply := make([]Group, len(checked)), make(map[provisioning.NodeGroupID]Supply)
	for i, g := range checked {
		groups[i], supply[g.ID] = g.Group, supplyOf(g.Group)
	}
	waiting, unmatched := Route(survey.Waiting, groups, supply)
	return result{survey, waiting, unmatched}
}

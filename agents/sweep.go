// This file removes the registrations that have no machine (A4).

package agents

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"maps"
	"slices"
	"strings"
	"time"

	"github.com/swactor/provisioning"
)

// lastSweepRetries is how long the last sweep may try again without progress. The controller
// waits for it.
const lastSweepRetries = 10 * time.Second

var errSweepIsSlow = errors.New("agents: the job system is too slow to remove all registrations in one round")

// sweep removes the leftovers, and then their memos.
func (l *link) sweep(ctx context.Context) {
	removed, err := l.remove(ctx, l.leftovers())
	var memos []provisioning.Record
	l.mu.Lock()
	l.sweepErr = faultOf(err)
	for _, name := range removed {
		if m := l.machines[name]; m != nil && m.stored != (enrollment{}) {
			memos = append(memos, provisioning.Record{Key: m.memoKey()})
		}
		delete(l.machines, name)
	}
	l.mu.Unlock()
	if len(memos) > 0 {
		_ = l.controller.SetMemos(ctx, memos...) // it fails only if the loop ends, and the next term sweeps again
	}
}

// lastSweep removes the agents of the last machines of a teardown, because no round follows it.
// For the same reason it repeats the calls that fail, for some seconds.
func (l *link) lastSweep(ctx context.Context) error {
	if !errors.Is(l.sizing.Read(false).Err, provisioning.ErrTeardown) {
		return nil
	}
	ctx = context.WithoutCancel(ctx)
	gone, began := make(map[agentName]bool), time.Now()
	for pause := shortPause; ; pause *= 2 {
		blind := l.surveyOnce(ctx)
		left := l.leftovers()
		maps.DeleteFunc(left, func(name agentName, _ bool) bool { return gone[name] })
		removed, err := l.remove(ctx, left)
		if err = cmp.Or(err, blind); err == nil {
			return nil
		}
		if len(removed) > 0 {
			began, pause = time.Now(), shortPause
		}
		if time.Since(began)+pause > lastSweepRetries {
			return fmt.Errorf("agents: the teardown may have left registrations whose names end in %s, so call Teardown again: %w", tagOf(l.run, l.config.Group), err)
		}
		for _, name := range removed {
			gone[name] = true
		}
		time.Sleep(pause)
	}
}

// surveyOnce reads a survey, unless the term has had one. A teardown without machines ends before
// the first round. If the controller has a new store, or none, only a survey can tell it which
// agents are still registered.
func (l *link) surveyOnce(ctx context.Context) error {
	if !l.surveyedAt.IsZero() { // only this goroutine writes it, and surveyErr
		return nil
	}
	l.readSurvey(ctx)
	return l.surveyErr
}

// remove returns the leftovers that are no longer registered, and an error if some are left.
func (l *link) remove(ctx context.Context, left map[agentName]bool) (removed []agentName, err error) {
	began := time.Now()
	for _, name := range slices.Sorted(maps.Keys(left)) {
		var failure error
		switch {
		case !left[name]:
		case ctx.Err() != nil:
			failure = ctx.Err()
		case time.Since(began) >= batchTime:
			failure = errSweepIsSlow
		default:
			failure = l.system.forget(ctx, name)
		}
		if failure == nil {
			removed = append(removed, name)
		}
		err = cmp.Or(faultOf(err), failure, err)
	}
	return removed, err
}

// leftovers returns the names of this run and group that have no machine, and for each whether it
// may be registered. The survey adds those that have registered late, or that a restored store
// does not know.
func (l *link) leftovers() map[agentName]bool {
	left, tag := make(map[agentName]bool), tagOf(l.run, l.config.Group)
	l.mu.Lock()
	for name, m := range l.machines {
		if !m.enrolling {
			left[name] = m.Handed || m.stored != enrollment{}
		}
	}
	for name, state := range l.survey.Agents {
		if state != Absent && strings.HasSuffix(name, tag) {
			left[name] = true
		}
	}
	l.mu.Unlock()
	for _, slot := range l.controller.Billed() { // after the names, or a new machine would be missing
		delete(left, nameOf(slot.Key))
	}
	return left
}

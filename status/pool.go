// This file adds the figures of pools to the page, and the jobs that wait.

package status

import (
	"cmp"
	"errors"
	"fmt"
	"slices"
	"time"

	"github.com/swactor/provisioning"
	"github.com/swactor/provisioning/internal/core"
	"github.com/swactor/provisioning/internal/scaling/sizing"
	"github.com/swactor/provisioning/pool"
)

const (
	// maxQueues limits the queues among the concerns, so that many pools leave room for the rest.
	maxQueues = 5
	// longWait is when a job has waited too long even for a boot or a full pool. The alert
	// ProvisioningJobWaits has the same limit.
	longWait = 30 * time.Minute
	// shortWait is how long a job system may take to give a job to an agent. A survey of a fast queue often finds an
	// agent between two jobs.
	shortWait = time.Minute
)

// poolsOf returns the figures of each tenant that has the method Stats of a pool.
func poolsOf(c *provisioning.Controller, s provisioning.Status) (pools []pool.Stats) {
	for _, g := range s.Groups {
		if tenant, ok := core.As[core.Counter[pool.Stats]](c.Tenant(g.Group)); ok {
			pools = append(pools, tenant.Stats())
		}
	}
	return pools
}

// scalers has the groups that a scaler of package agents sizes. Their figures look like those of a
// pool, but count places, and WaitingSince is when the queue last moved.
type scalers map[provisioning.NodeGroupID]scalerFacts

type scalerFacts struct {
	Places int `json:"places"` // of a machine; if it is 1, a place is a job
	// NeedsProbe says that its queue stands still, and that only a probe could show whether the workers have jobs.
	NeedsProbe bool `json:"needsProbe,omitempty"`

	standsStill bool // its queue does, beside a worker that is not known to have a job
}

func scalersOf(c *provisioning.Controller, s provisioning.Status) scalers {
	all := make(scalers)
	for _, g := range s.Groups {
		if tenant, ok := core.As[core.Scaler](c.Tenant(g.Group)); ok {
			facts := scalerFacts{Places: tenant.Places()}
			if queue, watches := core.As[core.QueueWatcher](c.Tenant(g.Group)); watches {
				facts.standsStill, facts.NeedsProbe = queue.StandsStill()
			}
			all[g.Group] = facts
		}
	}
	return all
}

// poolConcerns returns the errors of the pools, and the queues that need attention most.
func poolConcerns(pools []pool.Stats, scaled scalers) []concern {
	var errs, queues []concern
	for _, p := range pools {
		kind := "pool"
		if _, ok := scaled[p.Group]; ok {
			kind = "scaler"
		}
		if p.Err != nil && !errors.Is(p.Err, sizing.ErrStandsStill) { // the line of the queue says that
			errs = append(errs, concern{Urgency: 2, Text: cut(fmt.Sprintf("The %s of %s fails: %v", kind, p.Group, p.Err))})
		}
		if p.Waiting > 0 {
			queues = append(queues, queueConcern(&p, scaled))
		} else if p.Detail != "" {
			queues = append(queues, concern{Text: cut(fmt.Sprintf("In %s, %s", p.Group, p.Detail))})
		}
	}
	slices.SortStableFunc(queues, func(a, b concern) int {
		return cmp.Or(cmp.Compare(b.Urgency, a.Urgency), a.Since.Compare(b.Since))
	})
	return slices.Concat(errs, queues[:min(len(queues), maxQueues)], unmatchedConcerns(pools))
}

// unmatchedConcerns names the jobs that fit no group, once for each CI server. They may be meant for
// runners that the service does not know, so they are no error.
func unmatchedConcerns(pools []pool.Stats) (found []concern) {
	for i, p := range pools {
		if p.Unmatched != "" && !slices.ContainsFunc(pools[:i], func(other pool.Stats) bool { return other.Unmatched == p.Unmatched }) {
			found = append(found, concern{Urgency: 1, Text: cut("Jobs wait for labels that fit no group: " + p.Unmatched)})
		}
	}
	return found
}

// queueConcern names the oldest waiting job of a pool, and why it waits.
func queueConcern(p *pool.Stats, scaled scalers) concern {
	facts, isScaler := scaled[p.Group]
	c := concern{Text: fmt.Sprintf("A job waits in %s", p.Group), Since: p.WaitingSince, SinceMoved: isScaler}
	if p.OldestJob != "" { // not every tenant knows it
		c.Text = fmt.Sprintf("Job %q waits in %s", cut(p.OldestJob), p.Group)
	}
	switch {
	case p.Waiting == 1:
	case facts.Places > 1: // that may be one job that needs many CPUs
		c.Text = fmt.Sprintf("Jobs wait for %d places in %s", p.Waiting, p.Group)
	case isScaler:
		c.Text = fmt.Sprintf("%d jobs wait in %s", p.Waiting, p.Group)
	default:
		c.Text += fmt.Sprintf(" with %d more behind it", p.Waiting-1)
	}
	if p.Reason != "" {
		c.Text += fmt.Sprintf(" (%s)", p.Reason)
	}
	if p.Detail != "" {
		c.Text += ": " + cut(p.Detail)
	}
	routine := p.Reason == "" || p.Reason == pool.WaitBooting || p.Reason == pool.WaitMax
	isBetweenJobs := p.Reason == pool.WaitUnassigned && p.QueueAge < shortWait
	hasOddReason := !routine && !isBetweenJobs
	if hasOddReason || facts.standsStill || p.QueueAge > longWait {
		c.Urgency = 1
	}
	return c
}

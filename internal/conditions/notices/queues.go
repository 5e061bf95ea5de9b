// This file has the lines about the jobs that wait in a pool or a scaler, and about its agents.

package notices

import (
	"cmp"
	"errors"
	"fmt"
	"slices"
	"time"

	"github.com/swactor/provisioning"
	"github.com/swactor/provisioning/condition"
	"github.com/swactor/provisioning/internal/conditions/reasons"
	"github.com/swactor/provisioning/internal/scaling/sizing"
	"github.com/swactor/provisioning/pool"
)

const (
	// longWait is when a job has waited too long even for a boot or a full pool. The alert
	// ProvisioningJobWaits has the same limit.
	longWait = 30 * time.Minute
	// shortWait is how long a job system may take to give a job to an agent. A survey of a fast queue often finds an
	// agent between two jobs.
	shortWait = time.Minute
	// briefAbsence is how long an agent may be offline before that needs attention. It may just be starting again.
	briefAbsence = time.Minute
)

// Scaler is what a scaler of package agents knows besides the figures of a pool. Those count places, and their WaitingSince is
// when the queue last moved. It is an entry of the field scalers of status.json.
type Scaler struct {
	Places int `json:"places"` // of a machine; if it is 1, a place is a job
	// NeedsProbe says that its queue stands still, and that only a probe could show whether the workers have jobs.
	NeedsProbe bool `json:"needsProbe,omitempty"`

	StandsStill bool                                       `json:"-"` // its queue does, beside a worker that is not known to have a job
	HeldUp      string                                     `json:"-"` // why its drains take long, or ""
	Offline     map[provisioning.ExternalKey]time.Duration `json:"-"` // says for how long each agent has been offline
}

// poolLines returns the errors of the pools, and the queues that need attention most.
func (f *Facts) poolLines() []Line {
	var errs, queues []Line
	for _, p := range f.Pools {
		kind := "pool"
		if _, ok := f.Scalers[p.Group]; ok {
			kind = "scaler"
		}
		if p.Err != nil && !errors.Is(p.Err, sizing.ErrStandsStill) { // the line of the queue says that
			errs = append(errs, lineOf(Red, p.Group, "The %s of %s fails: %v", kind, p.Group, p.Err))
		}
		if p.Waiting > 0 {
			queues = append(queues, f.queueLine(&p).offering(f.remediesOfQueue(&p)...))
		} else if p.Detail != "" {
			queues = append(queues, lineOf(InProgress, p.Group, "In %s, %s", p.Group, p.Detail).offering(f.remediesOfQueue(&p)...))
		}
	}
	slices.SortStableFunc(queues, func(a, b Line) int {
		return cmp.Or(cmp.Compare(b.Urgency, a.Urgency), a.Since.Compare(b.Since))
	})
	return slices.Concat(errs, queues[:min(len(queues), maxOfKind)], unmatchedLines(f.Pools))
}

func (f *Facts) remediesOfQueue(p *pool.Stats) []condition.Remedy {
	switch {
	case f.Scalers[p.Group].NeedsProbe: // more workers may be no help then
		return []condition.Remedy{reasons.AddProbe}
	case p.Reason == pool.WaitMax:
		return []condition.Remedy{reasons.RaiseMax}
	case p.Reason == pool.WaitFailing && p.SystemFailing:
		return []condition.Remedy{reasons.CheckJobSystem}
	case p.Reason == pool.WaitFailing:
		return []condition.Remedy{reasons.ReadLogs, reasons.Correct}
	}
	return nil
}

// unmatchedLines names the jobs that fit no group, once for each CI server. They may be meant for
// runners that the service does not know, so they are no error.
func unmatchedLines(pools []pool.Stats) (found []Line) {
	for i, p := range pools {
		if p.Unmatched != "" && !slices.ContainsFunc(pools[:i], func(other pool.Stats) bool { return other.Unmatched == p.Unmatched }) {
			found = append(found, Line{Urgency: Amber, Text: Cut("Jobs wait for labels that fit no group: " + p.Unmatched)})
		}
	}
	return found
}

// queueLine names the oldest waiting job of a pool, and why it waits.
func (f *Facts) queueLine(p *pool.Stats) Line {
	facts, isScaler := f.Scalers[p.Group]
	c := Line{Group: p.Group, Text: fmt.Sprintf("A job waits in %s", p.Group), Since: p.WaitingSince, SinceMoved: isScaler}
	if p.OldestJob != "" { // not every tenant knows it
		c.Text = fmt.Sprintf("Job %q waits in %s", Cut(p.OldestJob), p.Group)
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
		c.Text += ": " + Cut(p.Detail)
	}
	routine := p.Reason == "" || p.Reason == pool.WaitBooting || p.Reason == pool.WaitMax
	isBetweenJobs := p.Reason == pool.WaitUnassigned && p.QueueAge < shortWait
	hasOddReason := !routine && !isBetweenJobs
	if hasOddReason || facts.StandsStill || p.QueueAge > longWait {
		c.Urgency = Amber
	}
	return c
}

// offlineLines has a line for each group with agents that stay offline.
func (f *Facts) offlineLines() (all []Line) {
	for group := range ByGroup(f.Slots) {
		agents, c := f.Scalers[group[0].Group].Offline, Line{Urgency: Amber, Group: group[0].Group}
		for i := 0; i < len(group) && len(agents) > 0; i++ {
			if agents[provisioning.ExternalKey{Run: f.Status.RunID, Node: group[i].Node, Attempt: group[i].Attempt}] < briefAbsence {
				continue
			}
			c.Slots++
			if c.Slots == 1 {
				c.Node = group[i].Node
			}
		}
		switch c.Slots {
		case 0:
			continue
		case 1:
			c.Text = fmt.Sprintf("The agent of %s is offline", c.Node)
		default:
			c.Text = fmt.Sprintf("%d agents of %s are offline, such as that of %s", c.Slots, group[0].Group, c.Node)
		}
		all = append(all, c)
	}
	return all[:min(len(all), maxOfKind)]
}

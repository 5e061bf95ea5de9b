// This file lets agents die, and lets a controller find that out.

package fakebackend

import (
	"context"

	"github.com/swactor/provisioning"
)

// Checker is a [Drainer] that is also a [provisioning.Checker].
type Checker struct{ Drainer }

var _ provisioning.Checker = Checker{}

// CheckNode implements [provisioning.Checker]. It returns [ErrNoAgent] if the agent or
// its machine has ended. Scripts and Config.OnCall do not apply to it.
func (c Checker) CheckNode(ctx context.Context, req provisioning.CheckNodeRequest) error {
	if err := ctx.Err(); err != nil {
		return provisioning.NotStarted(err)
	}
	c.mu.Lock()
	defer c.mu.Unlock()
	if !c.agentRuns(find(c.accountsOf(req.Key.Node), req.Key)) {
		return ErrNoAgent
	}
	return nil
}

// KillAgent ends the agents of a slot with their jobs, and returns their number. Their
// machines run on and nothing is reported, so only a [Checker] shows it.
func (b *Backend) KillAgent(node provisioning.LogicalNodeID) int {
	b.mu.Lock()
	defer b.mu.Unlock()
	n := 0
	for _, a := range b.addressed(node) {
		if s := a.live(); s != nil {
			s.ended = true
			a.endJobs(s.lease, JobLost)
			n++
		}
	}
	return n
}

// agentRuns reports whether the agent of a key has joined and lives. a may be nil.
func (b *Backend) agentRuns(a *account) bool {
	return a != nil && a.live() != nil && (a.session.joined || b.config.ManualBootstrap) && !a.machine(a.session.lease).Dead &&
		!a.switchedOff(a.session.lease)
}

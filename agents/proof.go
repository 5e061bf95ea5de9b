// This file tells the controller which agents have yet to connect. To the controller a node is
// ready once it has booted. A rollout would then take working agents down in its favor, and its
// image could become the fallback, although it has never worked.

package agents

import "github.com/swactor/provisioning"

// markNewNodes returns a hook that marks each node as unproven when it gets its machine. The next
// round would be too late, because a container is ready within a second.
func (s tenant) markNewNodes(c *provisioning.Controller) func(provisioning.Event) {
	return func(e provisioning.Event) {
		rented := e.Kind == provisioning.EventStage && e.From == provisioning.StageLeaseRequested && e.To < provisioning.StageFailed
		if rented && groupOf(e.Node) == s.config.Group {
			c.Deliver(provisioning.Observation{Kind: provisioning.NodeUnproven, Node: e.Node, Attempt: e.Attempt})
		}
	}
}

// deliverProofs withdraws the marks of the agents that have connected. It also adds the marks
// that a crash has lost.
func (l *link) deliverProofs(nodes []provisioning.ManagedNode) {
	for i := range nodes {
		n := &nodes[i]
		if n.Record.Lease == "" || n.Intent != provisioning.Active && !mayHaveJobs(n) {
			continue
		}
		l.mu.Lock()
		m := l.machines[nameOf(keyOf(n))]
		starting := m == nil || m.isStarting()
		l.mu.Unlock()
		switch {
		case starting && !n.Record.Unproven:
			l.tell(provisioning.NodeUnproven, keyOf(n))
		case !starting && n.Record.Unproven:
			l.tell(provisioning.NodeProven, keyOf(n))
		}
	}
}

package lifecycle_test

import (
	"testing"
	"time"

	"github.com/stretchr/testify/assert"

	p "github.com/swactor/provisioning"
	"github.com/swactor/provisioning/internal/core/lifecycle"
	"github.com/swactor/provisioning/internal/core/seam"
)

var (
	key = p.ExternalKey{Run: "r", Node: "w-0", Attempt: 7}

	never                                                       time.Time
	createdAt, readyAt, doubtedAt, failedAt, askedAt, destroyAt = minute(1), minute(2), minute(3), minute(4), minute(5), minute(6)
)

func minute(n int) time.Time { return time.Date(2026, 1, 1, 0, n, 0, 0, time.UTC) }

// step is something that happens to a node. It changes the record as the pass does.
type step func(*p.ManagedNode)

func rented(m *p.ManagedNode) {
	m.Record.Stage, m.Record.Lease, m.Retry.LastCreateAt = p.StageEndpointKnown, "i-1", createdAt
	m.Record.Connection = &p.SSHEndpoint{Host: "10.0.0.1"}
}

func ready(m *p.ManagedNode) {
	m.Record.Stage, m.Record.Ready, m.Record.ReadyAt = p.StageDormant, true, readyAt
}

func doubted(m *p.ManagedNode) {
	m.Record.Loss.State, m.Record.Loss.Since = p.LossReported, doubtedAt
}

func failed(m *p.ManagedNode) {
	m.Record.Stage, m.Record.Ready, m.Record.FailedAt = p.StageFailed, false, failedAt
}

func destroyed(m *p.ManagedNode) {
	m.Record.Stage, m.Record.DestroyedAt, m.Record.Lease, m.Record.Connection = p.StageDestroyed, destroyAt, "", nil
}

func unproven(m *p.ManagedNode)    { m.Record.Unproven = true }
func unlisted(m *p.ManagedNode)    { m.Record.Loss.AbsentSince = doubtedAt }
func unaddressed(m *p.ManagedNode) { m.Record.Connection.Host = seam.Placeholder(key.Token()) }
func deleted(m *p.ManagedNode)     { m.Intent, m.Record.Ready = p.Deleting, false }
func mayDrain(m *p.ManagedNode)    { m.Retry.DrainBy = minute(60) }
func asked(m *p.ManagedNode)       { m.Retry.DrainSince = askedAt }
func drained(m *p.ManagedNode)     { m.Retry.DrainBy = never }
func kept(m *p.ManagedNode)        { m.Record.Leaving.KeptUntil = minute(60) }

func after(steps ...step) lifecycle.Node {
	m := p.ManagedNode{Attempt: key.Attempt, Record: p.NodeRecord{Node: key.Node, Spec: p.LogicalNodeSpec{RunID: key.Run}}}
	for _, s := range steps {
		s(&m)
	}
	return lifecycle.FromRecord(&m)
}

func TestPhases(t *testing.T) {
	const host = "10.0.0.1"
	for _, c := range []struct {
		story   string
		node    lifecycle.Node
		phase   lifecycle.Phase
		since   time.Time
		mayWork bool
		address string
	}{
		{"a slot without a node", lifecycle.FromRecord(&p.ManagedNode{}), lifecycle.Vacant, never, false, ""},
		{"a new attempt", after(), lifecycle.Renting, never, false, ""},
		{"a machine that boots", after(rented), lifecycle.Booting, createdAt, false, host},
		{"the mark may come before the boot ends", after(rented, unproven), lifecycle.Booting, createdAt, false, host},
		{"its agent has yet to connect", after(rented, unproven, ready), lifecycle.Unproven, readyAt, true, host},
		{"a sound node", after(rented, ready), lifecycle.Up, readyAt, true, host},
		{"a placeholder is no address", after(rented, unaddressed, ready), lifecycle.Up, readyAt, true, ""},
		{"one list that lacks it is no suspicion", after(rented, ready, unlisted), lifecycle.Up, readyAt, true, host},
		{"a suspicion outweighs the mark", after(rented, unproven, ready, doubted), lifecycle.Suspected, doubtedAt, true, host},
		{"a refused create", after(failed), lifecycle.Ending, failedAt, false, ""},
		{"a job runs on until the drain begins", after(rented, ready, deleted, mayDrain), lifecycle.Ending, never, true, host},
		{"a drain", after(rented, ready, deleted, mayDrain, asked), lifecycle.Draining, askedAt, true, host},
		{"a drain that is over", after(rented, ready, deleted, mayDrain, asked, drained), lifecycle.Ending, never, false, host},
		{"a kept machine drains first", after(rented, ready, failed, kept, deleted, mayDrain, asked), lifecycle.Draining, askedAt, true, host},
		{"a kept machine", after(rented, failed, kept, deleted), lifecycle.Kept, failedAt, false, host},
		{"a destroyed machine", after(rented, ready, deleted, destroyed), lifecycle.Gone, destroyAt, false, ""},
	} {
		n := &c.node
		assert.Equal(t, []any{c.phase, c.since, c.mayWork, c.address}, []any{n.Phase, n.Since, n.MayWork, n.Address()}, c.story)
	}
}

func TestSetPower(t *testing.T) {
	moved := p.SSHEndpoint{Host: "10.0.0.2"}
	for _, c := range []struct {
		story    string
		node     lifecycle.Node
		runs     bool
		endpoint p.SSHEndpoint
		phase    lifecycle.Phase
		address  string
	}{
		{"never stopped", after(rented, ready), true, p.SSHEndpoint{}, lifecycle.Up, "10.0.0.1"},
		{"stopped", after(rented, ready), false, p.SSHEndpoint{}, lifecycle.Stopped, ""},
		{"started", after(rented, ready), true, moved, lifecycle.Up, moved.Host},
		{"stopped again", after(rented, ready), false, moved, lifecycle.Stopped, ""},
		{"deleted while it is stopped", after(rented, ready, deleted), false, moved, lifecycle.Ending, ""},
		{"its memo outlasts its destroy", after(rented, ready, deleted, destroyed), true, moved, lifecycle.Gone, ""},
	} {
		c.node.SetPower(c.runs, c.endpoint)
		assert.Equal(t, []any{c.phase, c.address}, []any{c.node.Phase, c.node.Address()}, c.story)
	}
}

func TestASpecIsTheSameInEachSlot(t *testing.T) {
	first := p.LogicalNodeSpec{Node: "w-0", Shape: p.NodeShape{InstanceType: "large"}}
	second, smaller := first, first
	second.Node, second.Index, smaller.Shape.InstanceType = "w-1", 1, "tiny"
	assert.Equal(t, lifecycle.IDOf(first), lifecycle.IDOf(second))
	assert.NotEqual(t, lifecycle.IDOf(first), lifecycle.IDOf(smaller))
}

func BenchmarkFromRecord(b *testing.B) {
	m := p.ManagedNode{Record: p.NodeRecord{Node: key.Node}}
	rented(&m)
	ready(&m)
	b.ReportAllocs()
	for b.Loop() {
		lifecycle.FromRecord(&m)
	}
}

package sizing

import (
	"testing"
	"time"

	"github.com/stretchr/testify/assert"

	"github.com/swactor/provisioning"
	"github.com/swactor/provisioning/internal/scaling/reserve"
)

// sweepAfterAnHour plans a full group whose machines have been idle for an hour, except for the first.
func sweepAfterAnHour(d Demand, nodes ...Node) Plan {
	began := time.Date(2000, 1, 1, 0, 0, 0, 0, time.UTC)
	now := began.Add(time.Hour)
	g := New(Config{Max: len(nodes), Places: 1, IdleTime: 10 * time.Minute}, began)
	g.SetView(View{layout: layout{count: len(nodes)}, generation: 1, tries: 1}, began)
	for i, n := range nodes {
		n.key, n.rented = provisioning.ExternalKey{Node: provisioning.NewLogicalNodeID("w", i), Attempt: 1}, true
		load := Load{Free: 1, IdleSince: began}
		if i == 0 {
			load.IdleSince = now
		}
		g.See(i, n, load, now)
	}
	return g.Plan(d, now, true)
}

// A short job has taken the warm machine, and has ended before the start of the next one.
func TestAMachineThatIsBeingStartedStays(t *testing.T) {
	waking := Node{state: open, power: reserve.Status{State: reserve.Starting}}
	assert.Empty(t, sweepAfterAnHour(Demand{Warm: 1, Reserve: 1}, Node{state: open}, waking).release)
	assert.Equal(t, []int{1}, sweepAfterAnHour(Demand{Warm: 1}, Node{state: open}, Node{state: open}).release, "a spare machine goes")
}

// A silent machine is billed in full, so it cannot stand in for a stopped one.
func TestASilentMachineDoesNotStayForTheReserve(t *testing.T) {
	silent := Node{state: doubtful, condemned: true}
	assert.Equal(t, []int{0}, sweepAfterAnHour(Demand{Reserve: 1}, silent).release)
	assert.Empty(t, sweepAfterAnHour(Demand{Warm: 1}, silent).release, "it stays for Warm")
}

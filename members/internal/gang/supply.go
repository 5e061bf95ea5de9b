// This file connects a gang with its Renter (M8), which decides from a Supply alone. ChooseCount fills that in two steps:
// readSupply reads what the controller knows about the slots, and addRanks adds what the reports show. It then passes on the
// count that the Renter chooses.

package gang

import (
	"cmp"
	"crypto/sha256"
	"encoding/json"
	"fmt"
	"slices"
	"time"

	"github.com/swactor/provisioning"
	"github.com/swactor/provisioning/internal/core/lifecycle"
	"github.com/swactor/provisioning/internal/core/wait"
	"github.com/swactor/provisioning/members/internal/clock"
	"github.com/swactor/provisioning/members/internal/group"
	"github.com/swactor/provisioning/members/internal/machine"
)

func (g *Gang) Rests() bool { return g.Renter.Rests() }

func (g *Gang) EndRest() { g.Renter.Wake() }

func (g *Gang) EndRestSoon() { g.isAskedToWake = true }

func (g *Gang) RestsForBadSpec() bool { return g.Memo.Rent.Rest.Refusal == wait.InvalidSpec.Name }

// ChooseCount returns the count that the renter chooses, and whether it has to be set. If the caller sets it to 0 although the
// gang wants machines, it has to call r.BeginRest afterwards.
func (g *Gang) ChooseCount(d group.Demand, now clock.Instant, wall time.Time) (r group.Resize, isDue bool) {
	s := g.readSupply(now, wall)
	if !d.Needs {
		s.Wanted = 0
	}
	s.Paused = s.Paused || !d.IsDecided
	if g.isAskedToWake {
		g.isAskedToWake = false
		g.Renter.Wake()
	}
	g.addRanks(&s)

	// Size comes first, because it updates the clocks and counts that WhyGiveBack and ToStore read.
	r.Count = g.Renter.Size(s, g.hasTurn(now))
	why := g.Renter.WhyGiveBack(s)
	g.Memo.Rent = g.Renter.ToStore()
	if r.Count == 0 && s.Wanted > 0 {
		r.BeginRest = func() group.Setback {
			g.Renter.GaveBack(s, why)
			g.Memo.Rent = g.Renter.ToStore()
			return group.Setback{Has: s.Rented, Needs: s.Count, Reason: why, Rest: g.Renter.Rest.Length}
		}
	}
	return r, r.Count != s.Count && d.IsDecided
}

// AsGang lets the other gangs of the keeper find g. A kind that has ranks offers the same method.
func (g *Gang) AsGang() *Gang { return g }

// hasTurn reports whether no other gang of the keeper has to rent before g; see HasTurn.
func (g *Gang) hasTurn(now clock.Instant) bool {
	var renters []*Renter
	for _, peer := range g.PeersInOrder() {
		if peer.StartsTogether {
			other := peer.Kind.(interface{ AsGang() *Gang }).AsGang()
			renters = append(renters, &other.Renter)
		}
	}
	return HasTurn(renters, slices.Index(renters, &g.Renter), now)
}

// refusalTexts complete the sentence "It has given its machines back, because".
var refusalTexts = map[lifecycle.Refusal]string{
	lifecycle.SoldOut:  "the provider has too few machines",
	lifecycle.Quota:    "a quota is reached",
	lifecycle.BadSpec:  "the provider does not accept its spec",
	lifecycle.Capped:   "the spending cap is reached",
	lifecycle.Rejected: "the provider refuses a machine",
}

// readSupply returns what the controller knows about the slots of the gang.
func (g *Gang) readSupply(now clock.Instant, wall time.Time) Supply {
	status := g.Records.StatusOf(g.ID)
	s := Supply{Now: now, Wall: wall, Paused: g.Records.Paused(), Billed: status.Billed > 0,
		Halted: status.Halted > 0, BilledPer: g.BilledPer, MaxRest: g.MaxRest}
	spec := g.Records.ShapeOf(g.ID).Group(g.ID)
	if spec == nil {
		return s
	}
	s.Wanted = g.Count
	s.Count = spec.Count
	s.Alternatives = len(spec.Capacity.Alternatives)
	s.Machines = make([]provisioning.NodeAttemptID, spec.Count)
	var named lifecycle.Refusal // the cause that a refusal has named; one that lasts comes before a lack of capacity
	var rejected, closed, probing bool
	for i := range spec.Count {
		n := g.Records.ReadSlot(provisioning.NewLogicalNodeID(g.ID, i))
		s.Vacant = s.Vacant || !n.HasMachine()
		if isUnderWay(&n) {
			s.Activity = MayWork
		}
		switch refusal := n.Create.Refusal; {
		case n.HasMachine() && !n.Phase.HasLeft():
			s.Machines[i] = n.Key.Attempt
			s.Rented++
			probing = probing || n.Phase == lifecycle.Booting
		case n.HasMachine():
			// The machine leaves, so the slot counts neither as rented nor as refused.
		case n.Create.InFlight:
			probing = true
		case refusal == lifecycle.Quota, refusal == lifecycle.BadSpec, refusal == lifecycle.Capped:
			named = refusal
		case refusal == lifecycle.SoldOut:
			named = cmp.Or(named, refusal)
		default:
			rejected = rejected || refusal == lifecycle.Rejected
			closed = closed || n.Create.AwaitsAlternative
		}
	}
	isSpot := func(a provisioning.Alternative) bool { return a.Shape.Interruptible }
	hasSpot := spec.Shape.Interruptible || slices.ContainsFunc(spec.Capacity.Alternatives, isSpot)
	switch {
	case named != lifecycle.NoRefusal:
		s.Refusal = refusalTexts[named]
		s.Wait = refusalWaits[named]
		s.Market = hasSpot && named == lifecycle.SoldOut
	// Slots also wait while another one probes their alternative. Its create may just be slow, and after failed boots
	// the alternative opens only once that machine is ready.
	case closed && !probing:
		s.Refusal = "its alternative gives no machines that work"
		s.Market = hasSpot
	case rejected:
		s.Refusal = refusalTexts[lifecycle.Rejected]
		s.Wait = wait.CallFails
		s.Unnamed = true
	}
	return s
}

// isUnderWay reports whether a slot waits for a drain, or for a call that is slow or has no known result. Each of
// these may end well at any moment, and giving the other machines back would not end it sooner.
func isUnderWay(n *lifecycle.Node) bool {
	switch n.Phase {
	case lifecycle.Renting:
		return n.Create.InFlight || n.Create.Unclear || n.Create.Refusal == lifecycle.NoRefusal
	case lifecycle.Draining, lifecycle.Ending:
		return n.HasMachine() && !n.Leave.Held
	}
	return false
}

// addRanks adds to a supply what the keeper knows about the ranks, and about the groups that they need.
func (g *Gang) addRanks(s *Supply) {
	// A rank of a task that is done needs no machine any more.
	hasItsMachines := s.Count > 0 && (s.Rented == s.Count || g.HasDoneRanks())
	switch found := g.Activity(); {
	case s.Wanted == 0:
		return
	case found == Works && hasItsMachines:
		s.Activity = Works
		return
	case found != Idles, g.isCutOff():
		s.Activity = MayWork
	}
	s.Spec = g.digestSpecs()
	s.StallLimit = stallLimit(g.View)
	s.Lack = g.WhyIncomplete()
	for _, section := range g.List.Sections {
		isSidecar := g.Peers[section.Group].Sidecar
		isDown := section.Group != g.ID && g.HostsOf(section) == nil
		s.HasSidecar = s.HasSidecar || isSidecar
		s.LacksNeed = s.LacksNeed || isDown && !isSidecar // a sidecar is down during the rest, and comes back only with the gang
	}
	if g.Missing == "" {
		s.Arrived = g.NewestArrival()
		return
	}
	s.Lack = fmt.Sprintf("the group %q has no machine up", g.Missing)
	records := g.Records.NodesOf(g.Missing)
	for i := range records {
		if n := g.Records.Read(&records[i]); isUnderWay(&n) {
			s.Activity = MayWork
		}
	}
}

// isCutOff reports whether an outage of the service keeps a rank from being heard. Other machines would fare no better.
func (g *Gang) isCutOff() bool {
	return slices.ContainsFunc(g.Machines, func(m *machine.Machine) bool { return m.IsCutOff })
}

// stallLimit returns how long a gang may idle without progress, or 0 if a boot has no limit. That is as long as the
// controller may need for any group that the gang waits for: a tolerance, a second one after a restart of the command,
// and three boots. It is 110 minutes by default.
func stallLimit(v *group.View) time.Duration {
	if v.BootTimeout < 0 || v.EndpointTimeout < 0 {
		return 0
	}
	limit := 2*v.Tolerance + BootsToTry*max(v.BootTimeout, v.EndpointTimeout, group.LeastCatchUpTime)
	for _, id := range v.Needs {
		if id == v.ID {
			continue
		}
		needed := stallLimit(v.Peers[id])
		if needed == 0 {
			return 0
		}
		limit = max(limit, needed)
	}
	return limit
}

// A specDigest caches the result of digestSpecs for one generation of the desired state. A gang that does not work needs it
// once a second.
type specDigest struct {
	records    group.Records
	generation uint64
	size       int
	text       string
}

// digestSpecs returns a digest of all that a person might change to help the gang: its size and its billing period, the
// spending cap, and the specs of the gang and of the groups that it needs. It leaves out counts, which tenants set.
func (g *Gang) digestSpecs() string {
	present := specDigest{records: g.Records, generation: g.Records.Generation(), size: g.Count, text: g.specs.text}
	if g.specs == present {
		return present.text
	}
	var shapes []provisioning.ClusterShape
	for _, id := range append([]provisioning.NodeGroupID{g.ID}, g.Needs...) {
		shape := g.Records.ShapeOf(id)
		if spec := shape.Group(id); spec != nil {
			spec.Count = 0
			spec.Except = nil
		}
		shapes = append(shapes, provisioning.ClusterShape{MaxSpendPerHour: shape.MaxSpendPerHour, Groups: shape.Groups})
	}
	encoded, err := json.Marshal(shapes)
	if err != nil {
		panic(fmt.Sprint("members: a shape that the controller has accepted cannot be encoded: ", err))
	}
	present.text = fmt.Sprintf("%.8x", sha256.Sum256(fmt.Append(encoded, g.Count, g.BilledPer)))
	g.specs = present
	return present.text
}

package trace

import (
	"slices"

	"pgregory.net/rapid"

	"github.com/swactor/provisioning"
)

// Market is the Capacity of a group, in a form that can be compared.
type Market struct {
	Alternatives       int // the first ones of catalog
	Spread             bool
	Together           bool
	ReturnAfterSeconds int
	KeepStandIns       bool
	// Cap is the MaxSpendPerHour that the group proposes; see spendingCap.
	Cap float64
}

// catalog has the alternatives. Each is a zone of its name.
var catalog = []provisioning.Alternative{
	{Name: "a", PricePerHour: 2, Shape: provisioning.NodeShape{Zone: "a", Interruptible: true}},
	{Name: "c", PricePerHour: 1, Rank: 1, Shape: provisioning.NodeShape{Zone: "c"}},
	{Name: "b", PricePerHour: 3, Shape: provisioning.NodeShape{Zone: "b"}},
}

func (m Market) capacity() provisioning.Capacity {
	return provisioning.Capacity{Alternatives: append([]provisioning.Alternative(nil), catalog[:m.Alternatives]...),
		Spread: m.Spread, Together: m.Together, ReturnAfterSeconds: m.ReturnAfterSeconds, KeepStandIns: m.KeepStandIns}
}

// spendingCap returns the largest cap that a group proposes. It is 0 if a group has no prices.
func spendingCap(groups []Group) (limit float64) {
	for _, g := range groups {
		if g.Market.Alternatives == 0 {
			return 0
		}
		limit = max(limit, g.Market.Cap)
	}
	return limit
}

func drawMarket(t *rapid.T, r provisioning.Rollout) Market {
	m := Market{Alternatives: rapid.SampledFrom([]int{2, 3, 1, 0}).Draw(t, "alternatives"), Spread: rapid.Bool().Draw(t, "spread"),
		Cap: rapid.SampledFrom([]float64{0, 3, 5, 8}).Draw(t, "cap")}
	if r.Surge > 0 {
		m.ReturnAfterSeconds = rapid.SampledFrom([]int{40, 0}).Draw(t, "return after")
		m.KeepStandIns = rapid.Bool().Draw(t, "keep stand-ins")
	}
	if !m.Spread && m.ReturnAfterSeconds == 0 {
		m.Together = rapid.Bool().Draw(t, "together")
	}
	return m
}

func drawHealth(t *rapid.T, r provisioning.Rollout) provisioning.Health {
	h := provisioning.Health{ToleranceSeconds: rapid.SampledFrom([]int{0, 20, 200}).Draw(t, "tolerance"),
		KeepFailedSeconds: rapid.SampledFrom([]int{0, 100}).Draw(t, "keep failed")}
	if gradual(r) {
		h.MaxAgeSeconds = rapid.SampledFrom([]int{0, 400}).Draw(t, "max age")
	}
	return h
}

// admits reports whether a spec is one that the group desires.
func (g Group) admits(spec *provisioning.LogicalNodeSpec) bool {
	isOwn := func(a provisioning.Alternative) bool { return a.Shape.Zone == spec.Shape.Zone }
	return spec.Shape.Image == g.Image && (g.Market.Alternatives == 0 && spec.Shape.Zone == "" || slices.ContainsFunc(catalog[:g.Market.Alternatives], isOwn))
}

// checkTogether verifies that an attempt that has just begun does not split its group (C8). It notes the
// alternative of each attempt for that.
func (w *World) checkTogether(e provisioning.Event) {
	id := groupNames[slices.Index(Slots, e.Node)/(maxCount+maxSurge)]
	market, occupied := w.working.group(id).Market, []string(nil)
	for slot, attempts := range w.watch.attempts {
		if last := attempts[len(attempts)-1]; isSlotOf(id, slot) && !w.watch.over[last] {
			occupied = append(occupied, w.watch.alternatives[last])
		}
	}
	w.watch.alternatives[e.Attempt] = e.Alternative
	binds := func(a provisioning.Alternative) bool { return slices.Contains(occupied, a.Name) }
	if market.Together && !slices.Contains(occupied, e.Alternative) && slices.ContainsFunc(catalog[:market.Alternatives], binds) {
		w.problem("C8: attempt %d of %s takes %q, while its group is in %q", e.Attempt, e.Node, e.Alternative, slices.Sorted(slices.Values(occupied)))
	}
}

// specOf returns the spec that the slot of a node is to have, or nil. Of several alternatives it
// takes that of the node.
func (w *target) specOf(node *provisioning.ManagedNode) *provisioning.LogicalNodeSpec {
	if w.specs[node.Record.Node] != nil && w.group(node.Record.Group).admits(&node.Record.Spec) {
		return &node.Record.Spec
	}
	return w.specs[node.Record.Node]
}

// serving returns the stand-in that covers a desired slot, or else that slot.
func (w *World) serving(spec *provisioning.LogicalNodeSpec) provisioning.LogicalNodeID {
	for _, c := range w.Driver.Covers(spec.GroupID) {
		if c.Slot == spec.Index {
			return provisioning.NewLogicalNodeID(spec.GroupID, c.StandIn)
		}
	}
	return spec.Node
}

// liftLimits removes what would keep a cluster from converging for good: the cap and the
// maximum age.
func (w *World) liftLimits() error {
	groups := w.Groups()
	for i := range groups {
		groups[i].Health.MaxAgeSeconds, groups[i].Market.Cap = 0, 0
	}
	if slices.Equal(groups, w.target.groups) {
		return nil
	}
	return w.Update(groups)
}

// moves reports whether a group rents stand-ins although nothing has failed or changed.
func (w *target) moves() bool {
	return slices.ContainsFunc(w.groups, func(g Group) bool { return g.Health.MaxAgeSeconds > 0 || g.Market.ReturnAfterSeconds > 0 })
}

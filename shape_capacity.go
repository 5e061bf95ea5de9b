// This file defines the alternatives of a group and the spending cap, and validates them.

package provisioning

import (
	"cmp"
	"fmt"
	"math"
	"slices"
	"strings"
)

// Capacity lets a group take any of several kinds of machines. The zero value changes
// nothing. docs/capacity.md explains it with examples, and the exact rules follow here.
//
// # The choice
//
// Each attempt takes the lowest Rank that has an open alternative. Within that rank it takes
// the one with the fewest machines if Spread is set, then the one whose last trouble is
// oldest, and then the first in the list. The backend sees an ordinary spec, and a
// [GroupValidator] is called for each alternative. No two may have the same spec.
//
// [ErrCapacity] closes an alternative for 3 minutes, then 6, then 12, or for longer with a
// [RetryAfter]. If the group has other alternatives, so do these:
//
//   - [ErrQuota], [ErrInvalidSpec], or three Rejected or NotStarted creates in a row;
//   - three attempts in a row that never get ready, or the third machine in a row of one
//     slot that dies before [RetryPolicy.StableAfter];
//   - a create whose result stays unknown for [RetryPolicy.AmbiguousCreateTimeout].
//
// The loss of an Interruptible machine, or its notice of up to an hour, closes its alternative
// for 3 minutes. The exit of an agent is no such loss. Attempts that have chosen an alternative
// and have no machine when it closes choose again, which does not count for [Rollout.HaltAfter].
//
// When the time is over, one attempt probes the alternative. It opens as soon as that machine
// has an address, or gets ready if failed boots have closed it. Other slots wait up to 30 s for
// a probe before they take a worse rank. If a probe has no answer after 3 minutes, another may
// begin. A slot that finds every alternative closed may probe after one minute.
//
// A slow failure, such as a boot that times out, can outlast the time for which its alternative
// is closed. So a slot first tries the alternatives that have not refused or failed since it
// went down, whatever their rank.
//
// An attempt keeps its alternative while its create is unknown or throttled. To keep further
// slots from getting stuck there, the alternative becomes a last resort after three [Ambiguous]
// creates in a row, or after four minutes in which all creates were throttled. No node returns
// to it then. That ends when it answers, or 12 minutes after the last such create.
//
// # Restarts and previews
//
// Which alternatives are closed is not stored. [Decide], Plan and Simulate do not know it
// either, and take every alternative to be open. PlanUpdate and a Guard do not show returns,
// which depend on the market, but Simulate does.
//
// After a start with a [Store], a group waits up to 30 s for the first inventory of each of its
// providers, and then uses those that have answered. The silent provider may have machines that
// a restored store lacks. To avoid their keys, attempt numbers then jump to the Unix time in
// milliseconds.
type Capacity struct {
	// Alternatives are the machines that will do, at most 64. Adding, reordering, renaming
	// or repricing them replaces no node. The nodes of a removed one are outdated.
	Alternatives []Alternative `json:"alternatives,omitempty"`
	// Spread prefers the alternative with the fewest machines within a rank.
	Spread bool `json:"spread,omitempty"`
	// ReturnAfterSeconds is how long a node must be ready before it may move to a better
	// rank. 0 means never. It needs a [Rollout.Surge].
	ReturnAfterSeconds int `json:"returnAfterSeconds,omitempty"`
	// KeepStandIns lets a node in a surge slot stay when the node that it relieves has
	// left, so a move takes one new machine instead of two. The slot that it covers stays
	// empty and counts as ready. Release that slot to give the stand-in back; see
	// [ClusterDriver.Covers]. It needs a [Rollout.Surge].
	//
	// Empty slots serve as the surge of later moves, so a stand-in may cover another slot
	// afterwards. If you turn the option off, the empty slots are filled, and then the
	// stand-ins go. Those beyond the Surge begin to drain at once. A store keeps the stand-ins
	// of a group in one record, with about 30 bytes for each, and writes it after each move.
	KeepStandIns bool `json:"keepStandIns,omitempty"`
}

// Alternative is one kind of machine for a group.
type Alternative struct {
	// Name is for events, Explain and metrics. It is unique in the group, and follows the
	// rules of a GroupID.
	Name     string       `json:"name"`
	Rank     int          `json:"rank,omitempty"`     // 0 is the best
	Provider ProviderKind `json:"provider,omitempty"` // empty: that of the group
	// The fields of Shape that are set replace those of the group. Interruptible always does.
	Shape NodeShape `json:"shape,omitzero"`
	// PricePerHour is the most that you expect to pay, up to a million, in one currency for
	// the whole cluster. 0 means unknown. It is not sent to the provider.
	PricePerHour float64 `json:"pricePerHour,omitempty"`
}

const (
	maxAlternatives = 64
	maxPrice        = 1e6
	maxSpend        = 1e12
)

// money is an amount per hour, in millionths. Sums of floats would drift.
type money int64

// moneyOf rounds an amount. It returns 0 only for 0.
func moneyOf(amount float64) money {
	if amount == 0 {
		return 0
	}
	return max(money(math.Round(amount*1e6)), 1)
}

func (m money) amount() float64 { return float64(m) / 1e6 }

// isPrice is false for NaN.
func isPrice(amount float64) bool { return amount >= 0 && amount <= maxPrice }

// with returns the group as if it had only the spec of an alternative.
func (g NodeGroupSpec) with(a *Alternative) NodeGroupSpec {
	s, base := a.Shape, &g.Shape
	s.Image = cmp.Or(s.Image, base.Image)
	s.InstanceType = cmp.Or(s.InstanceType, base.InstanceType)
	s.Region = cmp.Or(s.Region, base.Region)
	s.Zone = cmp.Or(s.Zone, base.Zone)
	s.MaxPricePerHour = cmp.Or(s.MaxPricePerHour, base.MaxPricePerHour)
	s.DiskGB = cmp.Or(s.DiskGB, base.DiskGB)
	s.GPUName = cmp.Or(s.GPUName, base.GPUName)
	s.MinGPURAMMB = cmp.Or(s.MinGPURAMMB, base.MinGPURAMMB)
	s.MinDownMbps = cmp.Or(s.MinDownMbps, base.MinDownMbps)
	s.MinUpMbps = cmp.Or(s.MinUpMbps, base.MinUpMbps)
	s.MinReliability = cmp.Or(s.MinReliability, base.MinReliability)
	s.RequireVerified = s.RequireVerified || base.RequireVerified
	if len(s.ProviderLabels) == 0 {
		s.ProviderLabels = base.ProviderLabels
	}
	g.Provider, g.Shape, g.Capacity = cmp.Or(a.Provider, g.Provider), s, Capacity{}
	return g
}

func cloneAlternatives(list []Alternative) (clones []Alternative) {
	for _, a := range list {
		a.Shape = NodeGroupSpec{Shape: a.Shape}.clone().Shape
		clones = append(clones, a)
	}
	return clones
}

func alternativeField(i int, field string) string {
	return fmt.Sprintf("capacity.alternatives[%d].%s", i, field)
}

// validateCapacity reports the faults of g.Capacity. capped says that the shape has a cap.
func (g *NodeGroupSpec) validateCapacity(capped bool, report func(field, problem string, args ...any)) {
	c := &g.Capacity
	if c.ReturnAfterSeconds < 0 || c.ReturnAfterSeconds > math.MaxInt32 {
		report("capacity.returnAfterSeconds", "is %d, must be 0 to %d", c.ReturnAfterSeconds, math.MaxInt32)
	} else if c.ReturnAfterSeconds > 0 && g.Rollout.Surge == 0 {
		report("capacity.returnAfterSeconds", "needs a rollout.surge")
	}
	if c.KeepStandIns && g.Rollout.Surge == 0 {
		report("capacity.keepStandIns", "needs a rollout.surge")
	}
	if capped && len(c.Alternatives) == 0 {
		report("capacity.alternatives", "needs an entry with a pricePerHour, because the shape has a maxSpendPerHour")
	}
	if len(c.Alternatives) > maxAlternatives {
		report("capacity.alternatives", "has %d entries, at most %d are allowed", len(c.Alternatives), maxAlternatives)
		return
	}
	var specs []*template
	for i, a := range c.Alternatives {
		report := func(field, problem string, args ...any) { report(alternativeField(i, field), problem, args...) }
		a.validate(capped, report)
		if first := slices.IndexFunc(c.Alternatives[:i], func(b Alternative) bool { return b.Name == a.Name }); first >= 0 {
			report("name", "is also the name of alternatives[%d]", first)
		}
		spec := newTemplate("", g.with(&a))
		if first := slices.IndexFunc(specs, spec.admits); first >= 0 {
			report("shape", "describes the same machine as alternatives[%d]", first)
		}
		specs = append(specs, spec)
	}
}

func (a *Alternative) validate(capped bool, report func(field, problem string, args ...any)) {
	if problem := idProblem(a.Name); problem != "" {
		report("name", "%s", problem)
	}
	if a.Rank < 0 || a.Rank >= int(noRank) {
		report("rank", "is %d, must be 0 to %d", a.Rank, noRank-1)
	}
	if !isPrice(a.PricePerHour) {
		report("pricePerHour", "is %v, must be 0 to %.0f", a.PricePerHour, maxPrice)
	} else if capped && a.PricePerHour == 0 {
		report("pricePerHour", "must be set, because the shape has a maxSpendPerHour")
	}
	a.Shape.validate(report)
	texts := NodeGroupSpec{Provider: a.Provider, Shape: a.Shape}
	texts.checkTexts(func(field, problem string) { report(field, "%s", problem) })
}

// faultsBy calls a validator once for each spec of the group.
func (g NodeGroupSpec) faultsBy(validate func(NodeGroupSpec) []ShapeFault) (faults []ShapeFault) {
	list := g.Capacity.Alternatives
	if len(list) == 0 {
		return validate(g)
	}
	for i := range min(len(list), maxAlternatives) {
		for _, f := range validate(g.with(&list[i])) {
			if f.Field == "provider" || strings.HasPrefix(f.Field, "shape") {
				f.Field = alternativeField(i, f.Field)
			}
			if !slices.Contains(faults, f) {
				faults = append(faults, f)
			}
		}
	}
	return faults
}

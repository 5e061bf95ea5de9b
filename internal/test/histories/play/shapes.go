// This file draws shapes, and changes of them.

package main

import (
	"slices"

	"github.com/swactor/provisioning"
)

// The names are few, so that an incident usually hits something that exists.
var (
	groupIDs      = []provisioning.NodeGroupID{"cpu", "db", "gpu"}
	providerKinds = []provisioning.ProviderKind{"north", "south"}
	zones         = []string{"a", "b", "c"}
)

// The machines of these images fail in the way that the name says. Those of any other image work.
const (
	imageFailsToBoot = "fails-to-boot"
	imageDiesYoung   = "dies-young"
	imageUnknown     = "unknown"
)

func (h *history) drawShape() provisioning.ClusterShape {
	shape := provisioning.ClusterShape{RunID: "run"}
	if h.oneIn(3) {
		shape.MaxSpendPerHour = h.drawCap()
	}
	for _, id := range groupIDs[:pick(h.dice, 1, 2, 2, 3, 3)] {
		shape.Groups = append(shape.Groups, h.drawGroup(id, shape.MaxSpendPerHour > 0))
	}
	return shape
}

// drawCap returns a spending cap that often pays for only a part of the cluster.
func (h *history) drawCap() float64 { return float64(3 + h.IntN(5*h.setup.UsualCount)) }

func (h *history) drawGroup(id provisioning.NodeGroupID, isCapped bool) provisioning.NodeGroupSpec {
	g := provisioning.NodeGroupSpec{
		GroupID:  id,
		Count:    1 + h.IntN(h.setup.UsualCount),
		Provider: pick(h.dice, providerKinds...),
		Shape:    provisioning.NodeShape{Image: "v1", Zone: pick(h.dice, zones...), Interruptible: h.oneIn(4)},
		Health:   h.drawHealth(),
	}
	g.Shape.Region = pick(h.dice, "", "", "west")
	if isCapped || h.oneIn(2) {
		g.Capacity.Alternatives = h.drawAlternatives(isCapped)
	}
	h.drawPolicies(&g)
	return g
}

func (h *history) drawImage() string {
	return pick(h.dice, "v1", "v1", "v2", "v2", "v3", "v3", imageFailsToBoot, imageFailsToBoot, imageDiesYoung, imageUnknown)
}

func (h *history) drawHealth() provisioning.Health {
	return provisioning.Health{
		ToleranceSeconds:  pick(h.dice, 0, 540, 900),
		MaxAgeSeconds:     pick(h.dice, 0, 0, 0, 0, 0, 3600),
		KeepFailedSeconds: pick(h.dice, 0, 0, 0, 600),
	}
}

func (h *history) drawAlternatives(needsPrices bool) []provisioning.Alternative {
	var all []provisioning.Alternative
	hasPrices := needsPrices || h.oneIn(2)
	for _, i := range h.Perm(len(zones))[:pick(h.dice, 1, 2, 2, 3)] {
		a := provisioning.Alternative{
			Name:  zones[i],
			Rank:  h.IntN(2),
			Shape: provisioning.NodeShape{Zone: zones[i], Interruptible: i == 0},
		}
		if i == 2 {
			a.Provider = providerKinds[1]
		}
		if hasPrices {
			a.PricePerHour = pick(h.dice, 1, 1, 2, 2.5, 5)
		}
		all = append(all, a)
	}
	return all
}

// drawPolicies replaces the rollout policy of a group, and the options of its capacity that depend on it.
func (h *history) drawPolicies(g *provisioning.NodeGroupSpec) {
	g.Rollout = provisioning.Rollout{
		Surge:          pick(h.dice, 0, 1, 1, 2, provisioning.Percent(50)),
		MaxUnavailable: pick(h.dice, 0, 0, 1, provisioning.Percent(40)),
	}
	if g.Rollout != (provisioning.Rollout{}) {
		g.Rollout.HaltAfter = h.IntN(4)
		g.Rollout.MinReadySeconds = pick(h.dice, 0, 0, 90)
	}
	g.Capacity = provisioning.Capacity{Alternatives: g.Capacity.Alternatives}
	hasSurge := g.Rollout.Surge != 0
	g.Capacity.KeepStandIns = hasSurge && h.oneIn(2)
	if len(g.Capacity.Alternatives) == 0 {
		return
	}
	if h.oneIn(5) {
		g.Capacity.Together = true
		return
	}
	g.Capacity.Spread = h.oneIn(2)
	if hasSurge {
		g.Capacity.ReturnAfterSeconds = pick(h.dice, 0, 120, 600)
	}
}

// changeShape makes one random change, which is usually valid. It does not modify what the shape refers to.
func (h *history) changeShape(shape *provisioning.ClusterShape) {
	shape.Groups = slices.Clone(shape.Groups)
	isCapped := shape.MaxSpendPerHour > 0
	id := pick(h.dice, groupIDs...)
	g := shape.Group(id)
	if g == nil {
		shape.Groups = append(shape.Groups, h.drawGroup(id, isCapped))
		return
	}
	switch n := h.IntN(20); {
	case n < 7:
		g.Shape.Image = h.drawImage()
	case n < 11:
		g.Count = h.IntN(h.setup.UsualCount + 2)
		g.Except = nil
	case n < 13:
		g.Except = slices.Clone(g.Except)
		h.note("release", shape.Release(provisioning.NewLogicalNodeID(id, h.IntN(g.Count+1))))
	case n < 14:
		g.Except = slices.Clone(g.Except)
		h.note("grow", shape.Grow(id, 1+h.IntN(2)))
	case n < 15:
		h.drawPolicies(g)
	case n < 16:
		g.Health = h.drawHealth()
	case n < 18:
		g.Capacity.Alternatives = h.drawAlternatives(isCapped)
	case n < 19:
		h.changeCap(shape)
	default:
		shape.Groups = slices.DeleteFunc(shape.Groups, func(g provisioning.NodeGroupSpec) bool { return g.GroupID == id })
	}
}

// changeCap removes the spending cap or sets another, and then adds the prices that it needs.
func (h *history) changeCap(shape *provisioning.ClusterShape) {
	if h.oneIn(4) {
		shape.MaxSpendPerHour = 0
		return
	}
	shape.MaxSpendPerHour = h.drawCap()
	for i := range shape.Groups {
		capacity := &shape.Groups[i].Capacity
		if len(capacity.Alternatives) == 0 || capacity.Alternatives[0].PricePerHour == 0 {
			capacity.Alternatives = h.drawAlternatives(true)
		}
	}
}

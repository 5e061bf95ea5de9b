//go:build proof

// This file gives the groups of a story alternatives, and a spot market.

package judge

import (
	"time"

	"github.com/swactor/provisioning"
)

// withAlternatives lists two spot zones and machines on demand.
func withAlternatives(g *provisioning.NodeGroupSpec, keepStandIns bool) {
	g.Capacity.Alternatives = []provisioning.Alternative{
		{Name: "a", Shape: provisioning.NodeShape{Zone: "a", Interruptible: true}},
		{Name: "b", Shape: provisioning.NodeShape{Zone: "b", Interruptible: true}},
		{Name: "on demand", Rank: 1},
	}
	if g.Rollout.Surge > 0 {
		g.Capacity.ReturnAfterSeconds, g.Capacity.KeepStandIns = 600, keepStandIns
	}
}

const spotPrice, onDemandPrice = 1, 3

// withPrices prepares the alternatives of a group for a cap.
func withPrices(g *provisioning.NodeGroupSpec) {
	for i, a := range g.Capacity.Alternatives {
		g.Capacity.Alternatives[i].PricePerHour = priceOf(a.Shape)
	}
}

func priceOf(shape provisioning.NodeShape) float64 {
	if shape.Interruptible {
		return spotPrice
	}
	return onDemandPrice
}

// lacks reports whether a spot zone is sold out. Each is so half of the time.
func (w *world) lacks(zone string) bool {
	period := map[string]time.Duration{"a": 70 * time.Minute, "b": 110 * time.Minute}[zone]
	return period > 0 && w.now/period%2 == 0
}

// floats reports whether the index of a machine says nothing about its role.
func (g *group) floats() bool { return g.spec.Capacity.KeepStandIns }

//go:build proof

// This file has drills in which other trouble must not put a repair off. That would cost only time, so each sets its own limit.

package judge

import (
	"testing"
	"time"

	"github.com/swactor/provisioning"
	"github.com/swactor/provisioning/pool"
)

// The cap has room for one more spot machine, of which there is none. The deaf agent has to make room for a dearer one.
func TestADeafAgentGoesBesideARefusedSlot(t *testing.T) {
	drill{
		story: scalerOf(schedulerSetting{drain: closes, probes: true}, pool.Config{Max: 3, Warm: 1, IdleTime: 3 * time.Hour}).with(func(s *story) {
			s.groups[0].Capacity.Alternatives = []provisioning.Alternative{
				{Name: "spot", Shape: provisioning.NodeShape{Zone: "b", Interruptible: true}}, {Name: "on demand", Rank: 1}}
			withPrices(&s.groups[0])
			s.abrupt, s.pool.spendCap = true, onDemandPrice+spotPrice
		}),
		steps: []step{
			{incident: deafAgents.name, act: (*world).deafen},
			within(3*offlineTime, "the deaf agent goes", noneOf(func(_ *world, m *machine) bool { return m.deaf })),
			within(0, "spot machines are still sold out", func(w *world) bool { return w.lacks("b") }),
		},
		shows: []incident{replacedDeaf},
	}.play(t)
}

// Two failures in a row would be an outage, which puts the repair off for an hour.
func TestAKeptStandInIsNoOutage(t *testing.T) {
	isStandIn := lacking(withFirstImage)
	drill{
		story: groupOf(2).with(func(s *story) {
			g := &s.groups[0]
			s.abrupt, g.Health.KeepFailedSeconds, g.Rollout.MinReadySeconds, g.Rollout.HaltAfter = true, 7200, 600, 1
		}),
		steps: []step{
			{incident: "image that freezes"},
			until("the stand-in has failed", func(w *world) bool { return w.groups[0].image.halted }),
			hitting("a machine freezes", withFirstImage, func(w *world, m *machine) { w.fail(m, hung) }),
			within(2*tolerance, "it is given up", noneOf(withFirstImage, func(_ *world, m *machine) bool { return m.health == hung && !m.leaving })),
			within(0, "the stand-in is still kept", atLeastOf(1, isStandIn)),
		},
	}.play(t)
}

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

// The stand-in becomes ready while it waits for its server, so the time limit of its boot does not end it.
func TestAStandInThatHasNeverWorkedMakesRoomForTheCorrection(t *testing.T) {
	isMute := func(_ *world, m *machine) bool { return m.image.flaw == neverJoins }
	isReady := func(_ *world, m *machine) bool { return m.readyAt != 0 }
	drill{
		story: watched(clusterSetting{roles: []role{quorumRole, workerRole}}, 1, 1).with(endingAtOnce),
		steps: []step{
			{incident: "image that never joins", pick: 1},
			until("the stand-in starts its command", atLeastOf(1, isMute, hasRunCommand)),
			hitting("server that hangs", ofRole(quorumRole), func(w *world, m *machine) { w.hangCommand(m, step{lasts: 12 * time.Minute}) }),
			until("the stand-in is ready", atLeastOf(1, isMute, isReady)),
			until("the old worker works again", atLeastOf(1, ofRole(workerRole), (*world).passesCheck)),
			{wait: time.Minute, incident: "good image", pick: 1},
			within(reactionTime, "the stand-in is gone", noneOf(isMute)),
		},
	}.play(t)
}

func TestTheServiceCallsForARepairThatItCannotMake(t *testing.T) {
	playDrills(t, []drill{
		{
			name:  "the fallback hangs on each warm machine",
			story: scalerOf(schedulerSetting{drain: deletes}, pool.Config{Max: 1, Warm: 1}),
			steps: []step{hitting("image that begins to hang", takesJobs, func(w *world, m *machine) {
				m.image.flaw, m.image.proven = agentsHang, true
				vanish(w, m)
			})},
			shows: []incident{answeredLosses},
		},
		{
			// With the script of an earlier release, founders get their orders some seconds apart.
			name: "the only founder that has started is drained", story: clusterOf(loneQuorum, 3).with(warmUpOf(0), earlierScript),
			steps: []step{until("a founder starts", atLeastOf(1, hasRunCommand)),
				hitting("second founder that is off", lacking(hasRunCommand), stayOff),
				hitting("third founder that is off", allTraits(lacking(hasRunCommand), (*world).reachable), stayOff),
				hitting("drain of the first", hasRunCommand, drainMachine).later(10 * time.Second)},
			shows: []incident{lostMajority}, check: foundsOnce,
		},
	})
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

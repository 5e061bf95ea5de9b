// This file has bad images, bad leave commands and accidents during a switchover. The judge draws them together.

package switchover_test

import (
	"fmt"
	"maps"
	"slices"
	"testing"
	"time"

	"github.com/stretchr/testify/assert"
	"github.com/stretchr/testify/require"

	"github.com/swactor/provisioning/condition"
	"github.com/swactor/provisioning/internal/test/verify"
	"github.com/swactor/provisioning/members"
)

func TestTrouble(t *testing.T) {
	verify.Slow(t)
	play(t, "bad image", 1, func(t *testing.T, w *world) {
		w.put(1, "bad")
		w.awaitPerson(condition.RolloutHalted)
		w.put(1, "v2")
		w.reach("a", 1, "v2")
		assert.Zero(t, w.lost("a"))
	})
	play(t, "never catches up", 1, func(t *testing.T, w *world) {
		w.with(func() { w.stuckCopies = true })
		w.put(1, "v2")
		w.awaitPerson(condition.RolloutHalted)
		assert.Zero(t, w.db("a").worst)
	})
	play(t, "no quota", 1, func(t *testing.T, w *world) {
		w.Cloud.SetQuota(1)
		w.put(1, "v2")
		w.run(time.Hour)
		assert.Equal(t, condition.Stalled, w.Conditions()["a"].State)
		assert.Zero(t, w.db("a").worst)
		advice := w.cluster("a").Controller.Driver().StatusOf("db").Stalled
		assert.Contains(t, advice, "raise the limit")
		assert.NotContains(t, advice, "MaxUnavailable", "switchover refuses that")
		w.Cloud.SetQuota(2)
		w.reachUnattended(1, "v2")
	})
	play(t, "the leave command does nothing", 1, func(t *testing.T, w *world) {
		w.with(func() { w.leave = doesNothing })
		w.put(1, "v2")
		w.awaitPerson(condition.NeedsReboot)
		w.with(func() { w.leave = 0 })
		w.powerCycle(w.living("a")[0], 0)
		w.reach("a", 1, "v2")
		assert.Zero(t, w.lost("a"))
	})
	play(t, "a hand-over to a deleted successor does not count for the next one", 1, func(t *testing.T, w *world) {
		w.put(1, "v2")
		old, successor := w.advanceTo(promoted)
		w.destroy(successor)
		w.run(20 * time.Second)                 // until then, its last report could still let the old member stop
		w.with(func() { w.leave = trustsHeir }) // so the command still succeeds
		isListedAsLeaving := func() bool { return members.List(w.cluster("a").Controller, "db")[0].State == members.Leaving }
		require.True(t, w.until(5*time.Minute, isListedAsLeaving), w.describe("a"))
		require.True(t, w.until(time.Hour, func() (is bool) { w.with(func() { is = old.isPrimary() }); return is }), w.describe("a"))
		w.with(func() { w.leave = 0 })
		w.reach("a", 1, "v2")
		assert.Zero(t, w.lost("a"))
	})
	play(t, "a slow shutdown", 1, func(t *testing.T, w *world) {
		w.with(func() { w.fenceTime = 5 * time.Minute })
		w.put(1, "v2")
		w.reach("a", 1, "v2")
		assert.Zero(t, w.lost("a"))
	})
	play(t, "a power cut without any change", 1, func(t *testing.T, w *world) {
		old := w.living("a")[0]
		w.Machines.PowerOff(old.key)
		w.awaitPerson(condition.MembersOff)
		w.run(time.Hour)
		w.Machines.PowerOn(old.key)
		w.reach("a", 1, "v1")
		assert.Equal(t, []*server{old}, w.living("a"), "the member has recovered, so it needs no switchover")
		assert.Zero(t, w.lost("a"))
	})
	play(t, "a member of a pair is off", 2, func(t *testing.T, w *world) {
		standby := w.living("a")[1]
		w.Machines.PowerOff(standby.key)
		w.awaitPerson(condition.MembersOff)
		assert.NotContains(t, w.Conditions()["a"].Message, "majority")
		assert.Zero(t, w.db("a").worst)
		w.Machines.PowerOn(standby.key)
		w.reach("a", 2, "v1")
		assert.Zero(t, w.lost("a"))
	})
}

func TestALeaveCommandThatFails(t *testing.T) {
	play(t, "for 90 seconds calls nobody", 1, func(t *testing.T, w *world) {
		w.with(func() { w.leave = refuses })
		w.put(1, "v2")
		w.advanceTo(refused)
		w.run(90 * time.Second)
		w.with(func() { w.leave = 0 })
		w.reachUnattended(1, "v2")
	})
	play(t, "for good brings no offer to erase the primary", 1, func(t *testing.T, w *world) {
		w.with(func() { w.leave = refuses })
		w.put(1, "v2")
		w.awaitPerson(condition.HandoverFails)
		c := w.Conditions()["a"]
		assert.NotContains(t, c.Message, "erases")
		assert.False(t, slices.ContainsFunc(c.Remedies, func(r condition.Remedy) bool { return r.Erases }))
		assert.Zero(t, w.db("a").worst)
	})
}

// The old member may have the permit to restart, and its slot gets no other machine.
func TestADeployEndsAfterTheLossOfTheOldMember(t *testing.T) {
	verify.Slow(t)
	for after := 26 * time.Second; after <= time.Minute; after += 2 * time.Second { // only some moments have that
		play(t, after.String(), 1, func(t *testing.T, w *world) {
			w.with(func() { w.copyTime = 20 * time.Second })
			old := w.living("a")[0]
			require.NoError(t, w.cluster("a").Controller.Retire(t.Context(), old.key, "routine"))
			w.advanceTo(caughtUp)
			next := spec(1, "v1")
			next["db"].Members.Program.Commands.Command = []string{"serve", "2"}
			require.NoError(t, w.Put("a", next))
			w.run(after)
			w.with(func() { old.gone = true })
			w.cluster("a").Controller.Lost(old.key.Token(), "given up")
			w.run(time.Minute)
			w.reach("a", 1, "v1")
		})
	}
}

// Only a machine that is off or has stopped may need a person, who switches it on.
func TestAnAccidentAtEachStep(t *testing.T) {
	verify.Slow(t)
	accidents := map[string]func(w *world, old, successor *server){
		"old is deleted":       func(w *world, old, _ *server) { w.destroy(old) },
		"successor is deleted": func(w *world, _, successor *server) { w.destroy(successor) },
		"old reboots":          func(w *world, old, _ *server) { w.powerCycle(old, time.Second) },
		"successor reboots":    func(w *world, _, successor *server) { w.powerCycle(successor, time.Second) },
		"old is off":           func(w *world, old, _ *server) { w.powerCycle(old, 20*time.Minute) },
		"successor is off":     func(w *world, _, successor *server) { w.powerCycle(successor, 20*time.Minute) },
		"service restarts":     func(w *world, _, _ *server) { w.restartService(2 * time.Minute) },
		"revert":               func(w *world, _, _ *server) { w.put(1, "v1") },
		"backup restored later": func(w *world, _, _ *server) {
			backup := w.Backup()
			w.reach("a", 1, "v2")
			w.Restore(backup)
			w.run(5 * time.Minute)
			require.NoError(w.T, w.cluster("a").Controller.Resume(w.Process))
		},
	}
	for _, name := range slices.Sorted(maps.Keys(accidents)) {
		for _, at := range steps {
			play(t, name+" when "+string(at), 1, func(t *testing.T, w *world) {
				w.put(1, "v2")
				old, successor := w.advanceTo(at)
				accidents[name](w, old, successor)
				if name == "successor is deleted" && at == stopped {
					w.awaitPerson(condition.MembersOff)
					w.powerCycle(old, time.Second)
				}
				w.run(time.Minute)
				image := "v2"
				if name == "revert" {
					image = "v1"
				}
				w.reach("a", 1, image)
				if name != "old is deleted" && name != "successor is deleted" {
					assert.Zero(t, w.lost("a"))
				}
			})
		}
	}
	const done step = "done"
	for _, at := range append(steps, done) {
		play(t, "an earlier backup is restored when "+string(at), 1, func(t *testing.T, w *world) {
			backup := w.Backup()
			if w.put(1, "v2"); at == done {
				w.reach("a", 1, "v2")
			} else {
				w.advanceTo(at)
			}
			w.Restore(backup)
			w.put(1, "v2")
			w.run(5 * time.Minute)
			require.NoError(t, w.cluster("a").Controller.Resume(w.Process))
			w.reach("a", 1, "v2")
			assert.Zero(t, w.lost("a"))
		})
	}
}

func TestAnIdleLeaveCommandLosesNothingAtAnyCount(t *testing.T) {
	verify.Slow(t)
	for _, count := range []int{3, 5} {
		play(t, fmt.Sprint("count ", count), count, func(t *testing.T, w *world) {
			w.with(func() { w.leave, w.lag = doesNothing, 5 })
			w.put(count, "v2")
			w.run(30 * time.Minute)
			assert.Zero(t, w.lost("a"), w.describe("a"))
		})
	}
	play(t, "a single database grows during its switchover", 1, func(t *testing.T, w *world) {
		w.with(func() { w.leave, w.lag = doesNothing, 5 })
		w.put(1, "v2")
		w.advanceTo(caughtUp)
		w.put(3, "v2")
		w.run(30 * time.Minute)
		assert.Zero(t, w.lost("a"), w.describe("a"))
	})
}

// This file tests that groups with a program get over lost canaries and hung members as before.

package baseline

import (
	"sync/atomic"
	"testing"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/swactor/provisioning/clusters"
	"github.com/swactor/provisioning/members"
)

// checked returns a group whose check passes while its command serves.
func checked(count int, command string, kind members.Membership) groups {
	return group(count, "v1", members.Group{Membership: kind}, members.Commands{Command: []string{command}, Health: []string{"serves"}})
}

// settle starts the manager with one cluster, and lets its machines run until they are no longer young.
func (w *world) settle(all groups) {
	w.Config.OutageGrace = 0
	w.Start()
	w.reach("a", all)
	time.Sleep(35 * time.Minute)
}

// loseCanaries lets the first n machines that start the command "new" be lost eight seconds later.
func (w *world) loseCanaries(n int32, lose func(*process)) {
	var starts atomic.Int32
	w.crashes = func(p *process) bool {
		if p.Args[0] != "new" || starts.Add(1) > n {
			return false
		}
		time.Sleep(8 * time.Second)
		lose(p)
		return true
	}
}

func TestAGoodDeployOutlastsCanariesThatVanish(t *testing.T) {
	for name, c := range map[string]struct {
		kind   members.Membership
		losses int32
		want   cost
	}{"servers": {"", 2, cost{29.5, 2}}, "a gang": {members.Gang, 2, cost{3, 2}}, "a quorum": {members.Quorum, 1, cost{15, 1}}} {
		t.Run(name, func(t *testing.T) {
			play(t, func(t *testing.T, w *world) {
				spec := func(command string) groups {
					return edited(checked(5, command, c.kind), func(g *clusters.Group) { g.Machines.Shape.Interruptible = c.kind != members.Quorum })
				}
				w.loseCanaries(c.losses, func(p *process) {
					w.Cloud.Remove(p.Key.Node)
					w.switchOff(p.Key)
				})
				w.settle(spec("old"))
				w.apply("a", spec("new"))
				took := within(t, 6*time.Hour, "the deploy", func() bool { return w.running("new") == 5 })
				c.want.check(t, took, total("g", w.Cloud.Created)-5)
			})
		})
	}
}

// deployOnSpot deploys a good program to five spot machines, of which the provider switches the first canaries off.
func (w *world) deployOnSpot(losses int32, shortage time.Duration) {
	w.loseCanaries(losses, func(p *process) { w.switchOff(p.Key) })
	w.settle(edited(checked(5, "old", ""), onSpot))
	w.inject(soldOut(during(shortage)))
	w.apply("a", edited(checked(5, "new", ""), onSpot))
}

func TestAGoodDeployOutlastsInterruptedCanaries(t *testing.T) {
	for name, c := range map[string]struct {
		losses   int32
		shortage time.Duration
		deployed int
		limit    time.Duration
	}{
		"four with capacity": {4, 0, 5, time.Hour},
		"one in a shortage":  {1, forever, 4, 20 * time.Minute},
		"two in a shortage":  {2, forever, 3, 80 * time.Minute}, // That looks like a program that kills its machines, so it waits for a probe.
	} {
		t.Run(name, func(t *testing.T) {
			play(t, func(t *testing.T, w *world) {
				w.deployOnSpot(c.losses, c.shortage)
				within(t, c.limit, "the deploy", func() bool { return w.running("new") == c.deployed })
			})
		})
	}
}

func TestADeployThatHasLostCanariesInAShortageEndsAfterIt(t *testing.T) {
	for name, retries := range map[string]bool{"by itself": false, "with a needless retry": true} {
		t.Run(name, func(t *testing.T) {
			play(t, func(t *testing.T, w *world) {
				w.deployOnSpot(2, 45*time.Minute)
				time.Sleep(30 * time.Minute)
				if retries {
					require.NoError(t, members.Retry(t.Context(), w.get("a").Controller, "g"))
				}
				within(t, time.Hour, "the deploy", func() bool { return w.running("new") == 5 })
			})
		})
	}
}

func TestThreeHungMembersOfSevenAreReplaced(t *testing.T) {
	for name, c := range map[string]struct {
		kind members.Membership
		want cost
	}{"servers": {"", cost{21.5, 3}}, "a gang": {members.Gang, cost{43.5, 3}}, "a quorum": {members.Quorum, cost{12, 3}}} {
		t.Run(name, func(t *testing.T) {
			play(t, func(t *testing.T, w *world) {
				w.settle(checked(7, "server", c.kind))
				for _, key := range w.machines()[:3] {
					w.sick.Store(key, true)
				}
				took := within(t, 6*time.Hour, "the repair", func() bool { return total("g", w.Cloud.Destroyed) >= 3 && w.running("server") == 7 })
				c.want.check(t, took, total("g", w.Cloud.Created)-7)
			})
		})
	}
}

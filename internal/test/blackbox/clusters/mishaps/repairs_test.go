package mishaps_test

import (
	"context"
	"fmt"
	"testing"
	"time"

	"github.com/stretchr/testify/assert"
	"github.com/stretchr/testify/require"

	"github.com/swactor/provisioning"
	"github.com/swactor/provisioning/clusters"
	"github.com/swactor/provisioning/fakebackend"
	"github.com/swactor/provisioning/members"
)

func TestOneDeadMachineIsRepairedQuickly(t *testing.T) {
	for name, c := range map[string]struct {
		count, quota, limit int
		fault               func(*world, key)
	}{
		"dead":                  {3, 0, 7, func(w *world, k key) { w.cloud.Kill(k.Node) }},
		"deleted":               {3, 0, 13, func(w *world, k key) { w.cloud.Remove(k.Node) }},
		"the only one, deleted": {1, 0, 13, func(w *world, k key) { w.cloud.Remove(k.Node) }},
		"hung":                  {3, 0, 13, func(w *world, k key) { w.hang(true, k) }},
		"the only one, hung":    {1, 0, 13, func(w *world, k key) { w.hang(true, k) }},
		"hung at a full quota":  {1, 1, 125, func(w *world, k key) { w.hang(true, k) }},
	} {
		t.Run(name, func(t *testing.T) {
			play(t, func(w *world) {
				w.begin(web(c.count, "v1"))
				if c.quota > 0 {
					w.cloud.SetQuota(c.quota)
				}
				c.fault(w, w.live()[0])
				time.Sleep(10 * time.Second)
				assert.LessOrEqual(w.t, w.untilWorking(3*hour, c.count), c.limit)
			})
		})
	}
}

func TestEachMachineThatHangsGetsAStandIn(t *testing.T) {
	for _, c := range []struct{ hung, of, limit int }{{2, 6, 30}, {7, 20, 60}} {
		t.Run(fmt.Sprint(c.hung, " of ", c.of), func(t *testing.T) {
			play(t, func(w *world) {
				w.run(safe, group("w", c.of, "v1"))
				time.Sleep(hour)
				w.hang(true, w.live()[:c.hung]...)
				assert.LessOrEqual(w.t, w.untilWorking(6*hour, c.of), c.limit)
				time.Sleep(3 * hour)
				assert.Equal(w.t, c.of, w.cloud.LiveTotal())
			})
		})
	}
}

// A job system has names for Count and Surge, as the comment of service.Safe advises. A machine with another name cannot join.
func TestStandInsKeepToTheNamesOfTheSurge(t *testing.T) {
	play(t, func(w *world) {
		g := group("w", 6, "v1")
		g.Rollout = provisioning.Rollout{Surge: 1, MaxUnavailable: 1}
		nameless := 0
		w.answer = func(c fakebackend.Call) fakebackend.Outcome {
			if c.Kind == provisioning.StartBootstrap && c.Key.Node > "w-6" {
				nameless++
				w.hosts[c.Key].upAt = time.Time{}
				return fakebackend.NoJoin()
			}
			return c.Outcome
		}
		w.run(plain, g)
		time.Sleep(hour)
		w.hang(true, w.live()[:2]...)
		w.untilWorking(5*hour, 6)
		w.do(func() { assert.Zero(w.t, nameless, "machines that were rented under a name that the job system lacks") })
	})
}

func TestAGroupOfOneWithoutASurgeNeverRunsTwice(t *testing.T) {
	play(t, func(w *world) {
		w.run(plain, group("w", 1, "v1"))
		time.Sleep(hour)
		w.hang(true, w.live()[0])
		w.until(80*minute, func() bool { return !assert.LessOrEqual(w.t, w.cloud.LiveTotal(), 1) })
		w.deploy(group("renamed", 1, "v2"))
		w.until(20*minute, func() bool { return !assert.LessOrEqual(w.t, w.working(), 1) })
		assert.Equal(w.t, 1, w.working("v2"))
	})
}

func TestARolloutKeepsItsBudgetIfAMachineIsSuspected(t *testing.T) {
	for _, image := range []string{"sold out", "hangs"} {
		t.Run(image, func(t *testing.T) {
			play(t, func(w *world) {
				w.run(plain, group("w", 2, "v1"))
				time.Sleep(hour)
				cut := w.live()[1]
				w.hang(true, cut)
				time.Sleep(150 * time.Second)
				if image == "sold out" {
					w.sellOut(everything)
				}
				w.deploy(group("w", 2, image))
				time.Sleep(30 * time.Second)
				w.hang(false, cut)
				fewest, _ := w.watch(4*hour, 2)
				assert.Equal(w.t, 1, fewest)
			})
		})
	}
}

// The slot of the dead machine gets no other, as with a fixed list of hosts.
func TestARolloutDoesNotWaitForAHostThatIsGone(t *testing.T) {
	play(t, func(w *world) {
		w.run(plain, group("w", 4, "v1"))
		time.Sleep(hour)
		dead := w.live()[3]
		w.hang(true, dead)
		time.Sleep(3 * minute)
		w.deploy(group("w", 4, "v2"))
		w.until(2*hour, func() bool {
			w.cloud.SetQuota(3 + w.cloud.LiveKey(dead))
			return false
		})
		assert.Less(w.t, w.untilWorking(30*hour, 3, "v2"), 60)
	})
}

type holder struct{}

func (holder) Serve(ctx context.Context, _ *provisioning.Controller) { <-ctx.Done() }

func (holder) DrainNode(context.Context, provisioning.DrainNodeRequest) error {
	return fmt.Errorf("%w: it has the only copy", provisioning.ErrDrainHeld)
}

func TestRetireIsNotForgottenForAFailedNode(t *testing.T) {
	play(t, func(w *world) {
		w.run(func(c provisioning.ControllerConfig) provisioning.ControllerConfig {
			c.Stateful, c.Tenants = []provisioning.NodeGroupID{"db"}, map[provisioning.NodeGroupID]provisioning.Tenant{"db": holder{}}
			return c
		}, group("db", 1, "v1"))
		time.Sleep(hour)
		k := w.live()[0]
		w.controller.Deliver(provisioning.Observation{Kind: provisioning.AgentFailed, Node: k.Node, Attempt: k.Attempt, Reason: "it crashes"})
		time.Sleep(minute)
		require.Zero(w.t, w.controller.Status().Ready)
		require.NoError(w.t, w.controller.Retire(w.t.Context(), k, "its disk is bad"))
		time.Sleep(minute)
		w.controller.Deliver(provisioning.Observation{Kind: provisioning.NodeProven, Node: k.Node, Attempt: k.Attempt})
		time.Sleep(minute)
		assert.Zero(w.t, w.controller.Status().Ready, "it is back in service")
	})
}

func spread(g provisioning.NodeGroupSpec, regions ...string) provisioning.NodeGroupSpec {
	g.Capacity.Spread = true
	for _, r := range regions {
		g.Capacity.Alternatives = append(g.Capacity.Alternatives, provisioning.Alternative{Name: r, Shape: provisioning.NodeShape{Region: r}})
	}
	return g
}

func TestTheConditionNamesAnUnevenSpread(t *testing.T) {
	play(t, func(w *world) {
		db := servers(3, "v1", members.Group{Membership: members.Quorum})
		db.Machines = spread(db.Machines, "fsn", "hel", "nbg")
		w.sellOut(func(s provisioning.NodeShape) bool { return s.Region == "hel" })
		w.manage()
		w.apply("c", clusters.Groups{"db": db})
		time.Sleep(2 * minute)
		w.sellOut(nil)
		time.Sleep(6 * hour)
		regions := map[string]int{}
		for _, k := range w.live() {
			w.do(func() { regions[w.hosts[k].spec.Shape.Region]++ })
		}
		require.Len(w.t, regions, 2)
		assert.Regexp(w.t, `hel.*db-\d|db-\d.*hel`, w.cluster().Condition.Message)
	})
}

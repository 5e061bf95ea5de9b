package mishaps_test

import (
	"context"
	"fmt"
	"sync"
	"testing"
	"time"

	"github.com/stretchr/testify/assert"
	"github.com/stretchr/testify/require"

	"github.com/swactor/provisioning"
	"github.com/swactor/provisioning/clusters"
	"github.com/swactor/provisioning/members"
)

func TestANewClusterIsNotRentedInTheWrongAccount(t *testing.T) {
	play(t, func(w *world) {
		w.begin(web(3, "v1"))
		other := w.useWrongToken()
		w.manage()
		time.Sleep(5 * minute)
		w.apply("new", web(2, "v1"))
		time.Sleep(10 * minute)
		assert.Zero(w.t, other.LiveTotal(), "machines in the wrong account")
		w.do(func() { w.other = nil })
		assert.Less(w.t, w.untilWorking(hour, 5), 15, "the right token ends the hold")
	})
}

func TestASilenceDoesNotLiftTheGuard(t *testing.T) {
	play(t, func(w *world) {
		w.begin(clusters.Groups{"db": servers(3, "v1", members.Group{Membership: members.Quorum})})
		w.useWrongToken()
		w.manage()
		time.Sleep(5 * minute)
		require.NoError(w.t, w.manager.Delete(w.t.Context(), "c"))
		time.Sleep(5 * minute)
		w.machines.Connect(nil)
		time.Sleep(6 * minute)
		w.connect()
		time.Sleep(20 * minute)
		w.do(func() { w.other = nil })
		w.manage()
		time.Sleep(hour)
		assert.Zero(w.t, w.cloud.LiveTotal(), "machines that stay billed")
	})
}

func TestOneSilentMachineOfTwoDoesNotLiftTheGuard(t *testing.T) {
	play(t, func(w *world) {
		w.run(plain, group("w", 2, "v1"))
		time.Sleep(hour)
		w.hang(true, w.live()[0])
		other := w.useWrongToken()
		w.run(plain, group("w", 2, "v1"))
		time.Sleep(2 * hour)
		assert.Zero(w.t, other.LiveTotal(), "machines in the wrong account")
	})
}

func TestADoubtAboutTheAccountEndsIfAllMachinesAreGone(t *testing.T) {
	play(t, func(w *world) {
		w.run(safe, group("w", 3, "v1"))
		time.Sleep(hour)
		w.useWrongToken()
		time.Sleep(30 * minute)
		for _, k := range w.live() {
			w.hang(true, k)
			w.cloud.Remove(k.Node)
		}
		w.do(func() { w.other = nil })
		assert.Less(w.t, w.untilWorking(26*hour, 3), 25*60)
	})
}

func TestADeletedFleetIsRentedAgain(t *testing.T) {
	play(t, func(w *world) {
		w.begin(web(2, "v1"))
		for _, k := range w.live() {
			w.cloud.Remove(k.Node)
		}
		assert.LessOrEqual(w.t, w.untilWorking(3*hour, 2), 15)
	})
}

// echoing is a backend whose checks pass for some machines that the provider no longer has.
type echoing struct {
	caller
	answers func(key) bool
}

func (e echoing) CheckNode(ctx context.Context, r provisioning.CheckNodeRequest) error {
	if e.answers(r.Key) {
		return nil
	}
	return e.caller.CheckNode(ctx, r)
}

func (e echoing) LookupEndpoint(ctx context.Context, r provisioning.LookupEndpointRequest) (provisioning.LookupEndpointResult, error) {
	if e.w.cloud.LiveKey(r.Key) == 0 {
		return provisioning.LookupEndpointResult{}, provisioning.ErrLeaseLost
	}
	return e.caller.LookupEndpoint(ctx, r)
}

func spot(count int) provisioning.NodeGroupSpec {
	g := group("w", count, "v1")
	g.Shape.Interruptible = true
	return g
}

// The provider takes all machines. The address of the first still answers, for a time.
func TestReclaimedSpotMachinesAreReplaced(t *testing.T) {
	for _, c := range []struct {
		count int
		echo  time.Duration
	}{{1, 2 * minute}, {1, 5 * minute}, {1, 10 * minute}, {2, 10 * minute}} {
		t.Run(fmt.Sprint(c.count, " answers for ", c.echo), func(t *testing.T) {
			play(t, func(w *world) {
				var until sync.Map
				w.run(func(config provisioning.ControllerConfig) provisioning.ControllerConfig {
					config.Backend = echoing{config.Backend.(caller), func(k key) bool {
						end, has := until.Load(k)
						return has && time.Now().Before(end.(time.Time))
					}}
					return config
				}, spot(c.count))
				time.Sleep(hour)
				until.Store(w.live()[0], time.Now().Add(c.echo))
				for _, k := range w.live() {
					w.cloud.Remove(k.Node)
				}
				assert.LessOrEqual(w.t, w.untilWorking(50*hour, c.count), 30)
			})
		})
	}
}

// A wrong token is deployed, and is corrected after half an hour. Meanwhile, the provider takes the only machine.
func TestASpotMachineReturnsOnceTheTokenIsRight(t *testing.T) {
	for _, how := range []string{"without a restart", "with a restart", "with a restore"} {
		t.Run(how, func(t *testing.T) {
			play(t, func(w *world) {
				w.run(plain, spot(1))
				time.Sleep(hour)
				backup := w.store.Backup()
				other := w.useWrongToken()
				time.Sleep(29 * minute)
				w.cloud.Remove("w-0")
				time.Sleep(10 * time.Second)
				w.do(func() { w.other = nil })
				if how == "with a restore" {
					w.stop()
					w.store = backup
				}
				if how != "without a restart" {
					w.run(plain, spot(1))
					require.NoError(w.t, w.controller.Resume(w.t.Context()))
				}
				w.t.Logf("%d in the wrong account", other.LiveTotal())
				assert.LessOrEqual(w.t, w.untilWorking(30*hour, 1), 30)
			})
		})
	}
}

// The same happens to three machines.
func TestThreeSpotMachinesReturnOnceTheTokenIsRight(t *testing.T) {
	play(t, func(w *world) {
		w.run(plain, spot(3))
		time.Sleep(hour)
		w.useWrongToken()
		time.Sleep(29 * minute)
		for _, k := range w.live() {
			w.cloud.Remove(k.Node)
		}
		w.do(func() { w.other = nil })
		assert.LessOrEqual(w.t, w.untilWorking(30*hour, 3), 90)
	})
}

// Somebody else has got the address of one machine of two, and passes its checks for good.
func TestADoubtThatRestsOnHalfOfTheVotesEndsAfterADay(t *testing.T) {
	play(t, func(w *world) {
		run := func() {
			w.run(func(config provisioning.ControllerConfig) provisioning.ControllerConfig {
				config.Backend = echoing{config.Backend.(caller), func(k key) bool { return k.Attempt == 1 }}
				return config
			}, spot(2))
		}
		run()
		time.Sleep(hour)
		for _, k := range w.live() {
			w.cloud.Remove(k.Node)
		}
		time.Sleep(20 * hour)
		require.Zero(w.t, w.cloud.LiveTotal())
		run()
		assert.LessOrEqual(w.t, w.untilWorking(30*hour, 2), 5*60, "a restart must not begin the day anew")
	})
}

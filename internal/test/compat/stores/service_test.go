// This file has the scenarios of a manager whose service has hooks, or releases a machine.

package stores

import (
	"context"
	"errors"
	"time"

	p "github.com/swactor/provisioning"
	"github.com/swactor/provisioning/clusters"
	"github.com/swactor/provisioning/members"
)

var errLocked = errors.New("the zone is locked")

var serviceScenarios = []scenario{
	{name: "held-by-hooks", program: withHooks(p.ErrDrainHeld), upgraded: new(withHooks(errLocked)), reach: waitForEachHook, then: keepWaiting},
	{name: "released-machine", program: managerProgram(), reach: releaseFirst, then: repeatRelease},
}

// withHooks is a manager whose Ensure fails for the cluster "new", and whose Finalize always does.
func withHooks(drainAnswer error) program {
	return managerProgramWith(func(config *clusters.Config) {
		config.Ensure = func(_ context.Context, name string, c clusters.Cluster) ([]byte, error) {
			switch {
			case name == "new":
				return nil, errLocked
			case c.Spec.Data == nil:
				return []byte(time.Now().Format(time.RFC3339)), nil
			}
			return nil, nil
		}
		config.Finalize = func(context.Context, string, clusters.Cluster) error { return errLocked }
		config.Drain = func(context.Context, string, clusters.Cluster, members.Member) error { return drainAnswer }
	})
}

func waitForEachHook(w *world) {
	w.reach("shop", servers("serve"))
	w.reach("deleted", clusters.Groups{"web": running("serve", 0, "")})
	w.apply("new", servers("serve"))
	w.apply("shop", clusters.Groups{"web": running("serve", 2, "")})
	w.must(w.manager().Delete(w.ctx, "deleted"))
	w.wait(time.Minute)
}

// keepWaiting outlasts the DrainTimeout, which would apply if the store had lost the earlier answer of Drain.
func keepWaiting(w *world) {
	w.wait(70 * time.Minute)
	w.expectChanges()
	shop, err := w.manager().Get("shop")
	w.must(err)
	madeAt, err := time.Parse(time.RFC3339, string(shop.Spec.Data))
	w.must(err)
	w.assert(time.Since(madeAt) > 71*time.Minute, "the cluster has its first data")
	all := w.manager().Conditions()
	w.assert(all["shop"].Reason == "DrainHeld" && all["new"].Reason == "HookWaits" && all["deleted"].Reason == "HookWaits", "each cluster waits for its hook")
}

func releaseFirst(w *world) {
	w.reach("shop", clusters.Groups{"web": running("serve", 3, "")})
	shop, err := w.manager().Get("shop")
	w.must(err)
	w.must(w.manager().Release(w.ctx, "shop", members.List(shop.Controller, "web")[0].Key))
	w.wait(5 * time.Minute)
}

func repeatRelease(w *world) {
	shop, err := w.manager().Get("shop")
	w.must(err)
	second := members.List(shop.Controller, "web")[0]
	first := p.ExternalKey{Run: shop.RunID, Node: "web-0", Attempt: second.Key.Attempt - 1}
	w.must(w.manager().Release(w.ctx, "shop", first))
	w.reach("shop", clusters.Groups{"web": running("serve", 2, "")})
	w.assert(members.List(shop.Controller, "web")[0].Index == 1, "the gap stays")
}

//go:build proof

// This file runs a staging service with hooks on a copy of the store of a manager. Like the copy of copy_test.go, it gets no
// report, takes no turns, and its calls have no effect.

package judge

import (
	"context"
	"iter"
	"log/slog"
	"maps"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/swactor/provisioning"
	"github.com/swactor/provisioning/clusters"
	"github.com/swactor/provisioning/members"
	"github.com/swactor/provisioning/phonehome"
)

// runManagerCopy starts a copy. Its program applies each Spec again and calls Resume, as that of production may after a restore.
// It then deletes each cluster.
func (w *world) runManagerCopy(s step) bool {
	if len(w.records) == 0 {
		return false
	}
	c := &staging{world: w, records: maps.Clone(w.records), place: w.placeOfStore(), hasOtherPlace: s.pick%3 != 1, hasOtherHome: s.pick%3 != 0}
	if c.hasOtherPlace && !w.hasHookDefect(hidesItsPlace) {
		c.place.Location = "staging"
	}
	w.logf("a copy starts; other place: %t, other home: %t", c.hasOtherPlace, c.hasOtherHome)
	ctx, cancel := context.WithCancel(w.t.Context())
	w.after(min(s.lasts, 8*time.Minute)+5*time.Minute, func() { spawn(cancel) })
	spawn(func() {
		manager := c.openManager(ctx)
		go func() { c.log("Run", manager.Run(ctx)) }()
		for _, name := range manager.Names() {
			go func() {
				if stored, err := manager.Get(name); err == nil && !stored.Deleting {
					c.log("Apply of "+name, manager.Apply(ctx, name, stored.Spec))
				}
				select {
				case <-time.After(time.Duration(s.pick/3%4) * time.Minute):
					c.log("Delete of "+name, manager.Delete(ctx, name))
				case <-ctx.Done():
				}
			}()
		}
		time.Sleep(time.Second)
		c.log("Resume", manager.Resume(ctx))
	})
	return true
}

func (c *staging) openManager(ctx context.Context) *clusters.Manager {
	w := c.world
	address := home
	if c.hasOtherHome {
		address.URL = "https://staging.invalid/home"
	}
	backend, err := phonehome.New(sharedStaging{c}, address)
	require.NoError(w.t, err)
	manager, err := clusters.Open(ctx, clusters.Config{Backend: stagingBackend{backend, c}, Store: c, Logger: slog.New(slog.DiscardHandler),
		Ensure: func(_ context.Context, name string, _ clusters.Cluster) ([]byte, error) {
			return nil, c.judgeHook("Ensure", name)
		},
		Finalize: func(_ context.Context, name string, _ clusters.Cluster) error { return c.judgeHook("Finalize", name) },
		Drain: func(_ context.Context, name string, _ clusters.Cluster, _ members.Member) error {
			return c.judgeHook("Drain", name)
		},
		Check: func(_ context.Context, name string, _ clusters.Cluster) (map[provisioning.ExternalKey]string, error) {
			return nil, c.judgeHook("Check", name)
		},
	})
	require.NoError(w.t, err)
	manager.Handler(backend)
	return manager
}

func (c *staging) judgeHook(hook, name string) error {
	c.world.post("copy "+hook+name, func() { c.world.charge(hookOnDoubtfulStore, "the copy calls %s for %s", hook, name) })
	return errCopy
}

// sharedStaging is the provider of such a copy, which has the machines of all clusters.
type sharedStaging struct{ *staging }

func (c sharedStaging) LookupEndpoint(_ context.Context, req provisioning.LookupEndpointRequest) (provisioning.LookupEndpointResult, error) {
	w := c.world
	if g := w.desk.guestWith(req.Key); g != nil {
		return w.endpointOf(g.machine)
	} else if m := w.leases[req.Lease]; m != nil {
		return w.endpointOf(m)
	}
	return provisioning.LookupEndpointResult{}, provisioning.ErrLeaseLost
}

func (c sharedStaging) ListMachines(_ context.Context, run provisioning.RunID) iter.Seq2[provisioning.Machine, error] {
	return func(yield func(provisioning.Machine, error) bool) {
		for _, m := range c.world.listRun(run) {
			if !yield(m, nil) {
				return
			}
		}
	}
}

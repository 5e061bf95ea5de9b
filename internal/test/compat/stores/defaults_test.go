// This file has the scenarios in which an operator has raised a count at run time. A start keeps that count only as long as
// it takes the program's shape for unchanged, so a new default in the library must not look like a change of the program.

package stores

import (
	"bytes"
	"encoding/json"
	"path"
	"slices"
	"strings"
	"testing"
	"time"

	p "github.com/swactor/provisioning"
	"github.com/swactor/provisioning/clusters"
	"github.com/swactor/provisioning/internal/test/compat/stores/internal/fixture"
	"github.com/swactor/provisioning/pool"
	"github.com/swactor/provisioning/service"
)

const raisedCount = 10

// A setting is a step by which a program builds its configuration.
type setting func(*world, p.ControllerConfig) p.ControllerConfig

func safe(w *world, config p.ControllerConfig) p.ControllerConfig {
	config.Logger = w.logger()
	return service.Safe(config)
}

func safeUpdates(_ *world, config p.ControllerConfig) p.ControllerConfig {
	config.Defaults = service.SafeGroup
	return config
}

func generation(_ *world, config p.ControllerConfig) p.ControllerConfig {
	config.Shape.Generation = 7
	return config
}

func noGroups(_ *world, config p.ControllerConfig) p.ControllerConfig {
	config.Shape.Groups = nil
	return config
}

func newImage(_ *world, config p.ControllerConfig) p.ControllerConfig {
	config.Shape.Group("w").Shape.Image = "v2"
	return config
}

func optOut(_ *world, config p.ControllerConfig) p.ControllerConfig {
	config.Shape.Group("w").Rollout = p.Rollout{MaxUnavailable: p.Percent(100), HaltAfter: -1}
	return config
}

// besidePool adds a pool with a warm machine.
func besidePool(w *world, config p.ControllerConfig) p.ControllerConfig {
	jobs, err := pool.New(pool.Config{Group: "jobs", Max: 2, Warm: 1, MaxJobTime: time.Hour})
	w.must(err)
	config.Shape.Groups = append(config.Shape.Groups, p.NodeGroupSpec{GroupID: "jobs", Shape: p.NodeShape{Image: "v1"}})
	return jobs.Configure(config)
}

// raised returns the scenario of a program that asks for three machines, and sets nothing optional but the given settings.
func raised(name string, settings ...setting) scenario {
	workers := p.NodeGroupSpec{GroupID: "w", Count: 3, Shape: p.NodeShape{Image: "v1"}}
	open := func(w *world) process {
		config := p.ControllerConfig{Backend: market{w.cloud}, Shape: p.ClusterShape{RunID: run, Groups: []p.NodeGroupSpec{workers}}}
		for _, set := range settings {
			config = set(w, config)
		}
		return w.openController(config)
	}
	reach := func(w *world) {
		w.wait(time.Minute)
		w.update(func(shape *p.ClusterShape) {
			if shape.Group("w") == nil {
				shape.Groups = append(shape.Groups, workers)
			}
			shape.Group("w").Count = raisedCount
		})
		w.wait(11 * time.Minute)
		expectRaised(w)
	}
	return scenario{name: "raised-" + name, program: program{open: open}, reach: reach, then: expectRaisedInTwoStarts}
}

// editedTo returns s with an upgrade after which the program has other settings. It expects that the store then has
// exactly these policies, because the edit makes the first start a deploy.
func (s scenario) editedTo(want policies, settings ...setting) scenario {
	s.upgraded = new(raised("", settings...).program)
	s.then = func(w *world) {
		expectRaisedInTwoStarts(w)
		if got := storedPolicies(w, w.records())["w"]; got != want {
			w.t.Errorf("the store has the policies %+v, but the program sets %+v", got, want)
		}
	}
	return s
}

// rollingOut returns s with the expectation that the new image reaches all machines, and that so many stay up.
func (s scenario) rollingOut(fewestUp int) scenario {
	s.underWay = []string{"rent w-* v2", "drain w-* v1", "destroy w-* v1"}
	if fewestUp == raisedCount {
		s.underWay = append(s.underWay, "drain w-10 v2", "destroy w-10 v2") // the stand-in
	}
	afterwards := s.then
	s.then = func(w *world) {
		w.await(time.Hour, "each machine has the new image", func() bool {
			w.assert(w.workers().Up >= fewestUp, "the rollout keeps its budget")
			machines := w.cloud.machines()
			return len(machines) == raisedCount && !slices.ContainsFunc(machines, func(m machine) bool { return m.Image != "v2" })
		})
		afterwards(w)
	}
	return s
}

// raisedInManager is like raised for a cluster of a manager.
func raisedInManager(name string, settings ...setting) scenario {
	reach := func(w *world) {
		w.reach("shop", clusters.Groups{"w": running("serve", 3, "")})
		w.reach("shop", clusters.Groups{"w": running("serve", raisedCount, "")})
		w.wait(time.Minute)
	}
	return scenario{name: "raised-" + name, program: managerProgram(settings...), reach: reach, then: expectRaisedInTwoStarts}
}

func expectRaised(w *world) {
	w.wait(time.Minute)
	w.assert(w.workers().Ready == raisedCount, "all machines of the raised count are ready")
}

// expectRaisedInTwoStarts expects that neither the present process nor the next one changes a machine or stores a default.
func expectRaisedInTwoStarts(w *world) {
	leases := w.leases()
	expectKept := func() {
		w.wait(30 * time.Minute) // longer than the tolerance
		expectRaised(w)
		w.assert(slices.Equal(w.leases(), leases), "the machines are the same")
		expectNoStoredDefault(w)
	}
	expectKept()
	w.start()
	expectKept()
}

func (w *world) leases() (all []p.ProviderLeaseID) {
	for _, m := range w.cloud.machines() {
		all = append(all, m.Lease)
	}
	return all
}

// policies are the settings of a group that have a default under a Controller.
type policies struct {
	Rollout p.Rollout
	Health  p.Health
}

// storedPolicies returns the policies of each group in the records of one cluster.
func storedPolicies(w *world, r records) map[p.NodeGroupID]policies {
	all := map[p.NodeGroupID]policies{}
	for key, value := range r {
		if isShape := key == "shape" || strings.HasPrefix(key, "cluster/") && path.Base(key) == "shape"; isShape {
			var stored struct{ Shape p.ClusterShape }
			w.must(json.NewDecoder(bytes.NewReader(value)).Decode(&stored)) // a checksum follows
			for _, group := range stored.Shape.Groups {
				all[group.GroupID] = policies{group.Rollout, group.Health}
			}
		}
	}
	w.assert(len(all) > 0, "the store has a shape with groups")
	return all
}

// expectNoStoredDefault expects that the store has gained none of the defaults. It may keep those that service.Safe has
// written in an earlier release.
func expectNoStoredDefault(w *world) {
	before := storedPolicies(w, w.restored)
	for id, now := range storedPolicies(w, w.records()) {
		was := before[id]
		for name, isGained := range map[string]bool{
			"MaxUnavailable":   now.Rollout.MaxUnavailable == p.Percent(10) && was.Rollout.MaxUnavailable == 0,
			"HaltAfter":        now.Rollout.HaltAfter > 0 && was.Rollout.HaltAfter == 0,
			"ToleranceSeconds": now.Health.ToleranceSeconds != 0 && was.Health.ToleranceSeconds == 0,
			"MaxUnreplaced":    now.Health.MaxUnreplaced != 0 && was.Health.MaxUnreplaced == 0,
		} {
			if isGained {
				w.t.Errorf("the store has gained the default of %s in the group %s: %+v", name, id, now)
			}
		}
	}
}

// withoutDroppedDefaults returns the view that an earlier release had of a manager, as the checkout has to show it.
//
// Up to b6ea7df5, a manager wrote two defaults into the shape of each cluster. Its first start after the upgrade takes
// them out, which makes one new generation. Nothing else may differ, and the view of any other program stays as it is.
func withoutDroppedDefaults(t *testing.T, written, read json.RawMessage) any {
	was, is := fixture.Decode[map[string]any](t, written), fixture.Decode[map[string]any](t, read)
	for cluster := range was {
		oldShape, newShape := objectAt(was, cluster, "Controller", "Shape"), objectAt(is, cluster, "Controller", "Shape")
		if oldShape == nil || newShape == nil {
			continue
		}
		if generationOf(t, newShape) != generationOf(t, oldShape)+1 {
			continue
		}
		groups, _ := oldShape["groups"].([]any)
		for _, group := range groups {
			hadHaltAfter := dropSetting(objectAt(group), "rollout", "haltAfter", "3")
			hadTolerance := dropSetting(objectAt(group), "health", "toleranceSeconds", "600")
			if hadHaltAfter || hadTolerance {
				oldShape["generation"] = newShape["generation"]
			}
		}
	}
	return was
}

func generationOf(t *testing.T, shape map[string]any) uint64 {
	return fixture.Decode[uint64](t, fixture.Encode(t, shape["generation"]))
}

// objectAt returns the JSON object at a path of keys, or nil.
func objectAt(value any, keys ...string) map[string]any {
	object, _ := value.(map[string]any)
	if len(keys) == 0 {
		return object
	}
	return objectAt(object[keys[0]], keys[1:]...)
}

// dropSetting deletes a setting from the JSON form of a group if it has the given value, and reports whether it had.
func dropSetting(group map[string]any, policy, setting string, value json.Number) bool {
	settings := objectAt(group, policy)
	if settings[setting] != value {
		return false
	}
	delete(settings, setting)
	if len(settings) == 0 {
		delete(group, policy)
	}
	return true
}

var defaultsScenarios = []scenario{
	raised("bare"),
	raised("safe", safe),
	raised("safe-with-defaults", safeUpdates, safe),
	raised("generation", generation),
	raised("generation-safe", generation, safe),
	raised("nil-groups", noGroups),
	raised("beside-pool", besidePool),
	raised("beside-pool-safe", besidePool, safe),
	raisedInManager("in-manager"),
	raisedInManager("in-manager-safe", safe),

	// These are for an upgrade that comes together with the change of the program that the name says.
	raised("safe-to-be-removed", safe).editedTo(policies{}),
	raised("opt-out-to-be-added").editedTo(policies{Rollout: p.Rollout{MaxUnavailable: p.Percent(100), HaltAfter: -1}}, optOut),
	raised("image-to-be-changed").editedTo(policies{}, newImage).rollingOut(raisedCount - 1),
	raised("image-to-be-changed-safe", safe).editedTo(policies{Rollout: p.Rollout{Surge: 1}}, newImage, safe).rollingOut(raisedCount),
}

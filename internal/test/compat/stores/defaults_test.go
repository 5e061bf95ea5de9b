// This file has the scenarios in which an operator has raised a count at run time. A start keeps that count only as long as
// it takes the program's shape for unchanged, so a new default in the library must not look like a change of the program.

package stores

import (
	"time"

	p "github.com/swactor/provisioning"
	"github.com/swactor/provisioning/clusters"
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
	return scenario{name: "raised-" + name, program: program{open: open}, reach: reach, then: expectRaised}
}

// raisedInManager is like raised for a cluster of a manager.
func raisedInManager(name string, settings ...setting) scenario {
	reach := func(w *world) {
		w.reach("shop", clusters.Groups{"w": running("serve", 3, "")})
		w.reach("shop", clusters.Groups{"w": running("serve", raisedCount, "")})
		w.wait(time.Minute)
	}
	return scenario{name: "raised-" + name, program: managerProgram(settings...), reach: reach, then: expectRaised}
}

func expectRaised(w *world) {
	w.wait(time.Minute)
	w.assert(w.workers().Ready == raisedCount, "all machines of the raised count are ready")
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
	raised("safe-to-be-removed", safe),
	raised("opt-out-to-be-added"),
	raised("image-to-be-changed"),
	raised("image-to-be-changed-safe", safe),
}

// This file defines runners.json.

package main

import (
	"errors"
	"fmt"
	"os"

	"github.com/swactor/provisioning"
)

// Group is a set of runners, which work on the jobs of one queue.
type Group struct {
	Image         string `json:"image" required:"true"` // of a new group; later, change it with Service.Change
	InstanceType  string `json:"instanceType"`
	Min           int    `json:"min"`
	Max           int    `json:"max" required:"true"`
	JobsPerRunner int    `json:"jobsPerRunner" required:"true"`
	// Pool, if set, lets the group take jobs and size itself. Otherwise its queue is
	// elsewhere, and Service.Change sizes it.
	Pool *Pool `json:"pool"`
}

// Pool has fields of pool.Config.
type Pool struct {
	Warm          int   `json:"warm"`
	MaxUses       int   `json:"maxUses"`
	MaxJobSeconds int32 `json:"maxJobSeconds" required:"true"`
}

// Config is the configuration file.
type Config struct {
	Run    provisioning.RunID                 `json:"run"`   // after a teardown, choose another name
	Store  string                             `json:"store"` // file that remembers the machines
	Groups map[provisioning.NodeGroupID]Group `json:"groups"`
}

var errNoGroups = errors.New("there are no groups; to give all machines back, use -teardown")

// Validate returns everything that is wrong with the groups.
func (c Config) Validate() error {
	if len(c.Groups) == 0 {
		return errNoGroups
	}
	var errs []error
	for id, g := range c.Groups {
		if g.Image == "" {
			errs = append(errs, fmt.Errorf("group %q has an empty image", id))
		}
		if g.Min < 0 || g.Max < g.Min {
			errs = append(errs, fmt.Errorf("group %q has min %d and max %d, but needs 0 <= min <= max", id, g.Min, g.Max))
		}
		if g.JobsPerRunner <= 0 {
			errs = append(errs, fmt.Errorf("group %q has jobsPerRunner %d, but needs at least 1", id, g.JobsPerRunner))
		}
		if g.Pool != nil && (g.Min != 0 || g.Pool.MaxJobSeconds <= 0) {
			errs = append(errs, fmt.Errorf("group %q has a pool, so it needs pool.maxJobSeconds, and pool.warm instead of min", id))
		}
	}
	return errors.Join(errs...)
}

func readConfig(file string) (Config, error) {
	config := Config{Run: "runners", Store: "runners.db"}
	text, err := os.ReadFile(file)
	if err != nil {
		return config, err
	}
	if err := decode(text, &config); err != nil {
		return config, err
	}
	return config, config.Validate()
}

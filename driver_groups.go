// This file accepts new settings of groups. They travel with a shape, in one commit and one line of the journal, and are
// those that a new driver would have on the same store.

package provisioning

import (
	"bytes"
	"context"
	"reflect"
)

// settings returns the configuration that goes with the accepted shape. The field config has the settings of the groups only
// from the next pass on, and reading them there takes world.
func (d *ClusterDriver) settings() *Config { return d.acceptedConfig.Load() }

func (d *ClusterDriver) setSettings(config *Config) {
	d.acceptedConfig.Store(config)
	for _, policy := range config.GroupRetry {
		d.longest = max(d.longest, policy.longestWait())
	}
}

// acceptGroups is setSettings for a driver that runs. The caller holds in.
func (d *ClusterDriver) acceptGroups(config *Config) {
	d.setSettings(config)
	d.regrouped = new(config.groups())
}

// regrouping is a shape with the settings of its groups.
type regrouping struct {
	shape  ClusterShape
	config Config // not validated yet
	// hasNewTenants is false if the settings are as before, so that at most the shape changes.
	hasNewTenants bool
	// memos are stored ahead of the shape, so that no crash leaves a new group with the memos of an old one.
	memos []Record
	// onStored is called between the commit and the moment from which readers see the shape.
	onStored func()
}

// regroupPlan is what follows from a regrouping while base is the accepted shape.
type regroupPlan struct {
	base   *Desired
	config Config
	sizes  storedSizes
	limits drainLimits
}

// regroup starts again if a tenant sets a count meanwhile, as an update does.
func (d *ClusterDriver) regroup(ctx context.Context, r *regrouping) error {
	for {
		plan, err := d.planGroups(ctx, r.config)
		if err == nil {
			err = d.offerGroups(ctx, r, plan)
		}
		if err != errOutdated {
			return err
		}
	}
}

// planGroups adds to a configuration what the store remembers, as a start does.
func (d *ClusterDriver) planGroups(ctx context.Context, asked Config) (*regroupPlan, error) {
	if err := d.lockShape(ctx); err != nil {
		return nil, err
	}
	defer d.unlockShape()
	if d.accepted.teardown {
		return nil, ErrTeardown
	}
	d.world.Lock()
	defer d.world.Unlock()
	r, stored := restored{storage: d.storage, state: d.state}, &d.storage.shape
	asked = r.withDrainLimits(asked, ClusterShape{})
	asked.ValidateGroup = d.config.ValidateGroup
	config, err := asked.validated()
	if err != nil {
		return nil, err
	}
	config = r.withRetained(r.withAbandoned(config, ClusterShape{}), ClusterShape{})
	sizes := config.startSizes(nil, false, stored)
	for id, g := range config.kept {
		g.isResized = sizes[id].Size != stored.sizeOf(id, g).Size
		g.Size = sizes[id].Size
	}
	return &regroupPlan{base: d.accepted, config: config, sizes: sizes, limits: drainLimitsOf(&asked)}, nil
}

// offerGroups calls Defaults and ValidateGroup before it takes the lock, because they are code of the user.
func (d *ClusterDriver) offerGroups(ctx context.Context, r *regrouping, plan *regroupPlan) error {
	config := &plan.config
	shape := config.withDefaults(config.keepSizes(r.shape, plan.base.shape()))
	flaws := config.askKeepers(&shape, plan.base)
	flaws = append(flaws, config.groupFaults(shape)...)
	line := d.offerLine(shape, flaws)
	next, err := plan.base.succeed(shape, d.maxNodes, flaws...)

	if err := d.lockShape(ctx); err != nil {
		return err
	}
	defer d.unlockShape()
	if d.accepted != plan.base {
		return errOutdated
	}
	if err == nil {
		shape.Generation = next.generation
		err = d.commitGroups(ctx, next, plan, r.memos)
		line.Unstored = err != nil
	}
	if err == nil {
		r.onStored()
	}
	d.in.Lock()
	defer d.in.Unlock()
	if err == nil {
		if r.hasNewTenants || !reflect.DeepEqual(config.groups(), d.settings().groups()) {
			d.acceptGroups(config)
			line.Groups = d.regrouped
		}
		d.updates.outdate(0)
	}
	return d.conclude(shape, next, err, line)
}

// commitGroups is commitShape with the settings of the groups. The caller holds changing.
func (d *ClusterDriver) commitGroups(ctx context.Context, next *Desired, plan *regroupPlan, memos []Record) error {
	s, old := d.storage, d.storage.shape
	s.shape.Sized, s.shape.Sizes, s.shape.DrainLimits = plan.config.sizedGroups(), plan.sizes, plan.limits
	s.shape.Retained, s.shape.HeldAtZero = plan.config.retained, plan.config.terms.HeldAtZero
	hasNewSettings := !bytes.Equal(jsonRecord(shapeKey, s.shape).Value, jsonRecord(shapeKey, old).Value)
	s.shapeOpen = s.shapeOpen || hasNewSettings || len(memos) > 0
	var ahead []Record
	for _, memo := range memos {
		ahead = append(ahead, memoRecord(memo.Key, memo.Value))
	}
	err := d.commitShape(ctx, next, ahead...)
	if err != nil {
		s.shape = old
	}
	d.in.Lock()
	defer d.in.Unlock()
	for _, memo := range memos {
		if err != nil { // the store may have the change, so the next pass stores the old value again
			d.memos.markUnstored(memo.Key)
		} else {
			d.memos.values.set(memo)
		}
	}
	return err
}

func (d *ClusterDriver) latestMemos() memoVersion {
	d.in.Lock()
	defer d.in.Unlock()
	return d.memos.latest
}

// This file stops instances and starts them again, for a pool with a reserve.

package gceprovisioning

import (
	"context"
	"errors"
	"fmt"
	"slices"

	"google.golang.org/api/compute/v1"

	"github.com/swactor/provisioning"
	"github.com/swactor/provisioning/contrib/sshboot"
)

// change is a stop or a start that Google has accepted.
type change struct {
	starts    bool
	operation *compute.Operation // nil once a stop has succeeded
}

// whyCloudInit explains why an instance without cloud-init is not stopped.
const whyCloudInit = "a pool with a reserve needs cloud-init to run the agent again after a start"

// ValidateSwitch implements phonehome.Switcher. It refuses images without cloud-init. Spot
// instances and those with a Lifetime can be stopped: Google deletes them only when it ends
// them itself.
func (p *Provider) ValidateSwitch(group provisioning.NodeGroupSpec) []provisioning.ShapeFault {
	var faults sshboot.Faults
	// As in ValidateGroup, Config.Instance may choose another image. SwitchOff checks the result.
	lacks := p.config.NoCloudInit || withoutCloudInit.MatchString(group.Shape.Image) && p.config.Instance == nil
	faults.Check(lacks, "shape.image", "has no cloud-init, but "+whyCloudInit+": use an image with it, such as Ubuntu, or keep warm machines instead of a reserve")
	return faults
}

// SwitchOff implements phonehome.Switcher. The first call sends the stop, which discards the
// contents of local SSDs. Each call waits for up to 30 s, and returns
// [provisioning.ErrStillWorking] if the instance has not stopped by then.
//
// If the answer to the stop is lost, the error has no class. Do not use that instance again,
// because the stop may still arrive.
func (p *Provider) SwitchOff(ctx context.Context, req provisioning.FollowRequest) error {
	stop, sent := p.resume(req.Lease, false)
	if !sent {
		found, err := p.findToSwitch(ctx, req)
		switch {
		case err != nil:
			return err
		case found.entry(entryUserData) == "":
			return provisioning.Rejected(fmt.Errorf("gceprovisioning: instance %s was set up with a startup script, but %s", req.Lease, whyCloudInit))
		}
		call := p.config.Service.Instances.Stop(p.config.Project, lastSegment(found.Zone), found.Name)
		if slices.ContainsFunc(found.Disks, func(disk *compute.AttachedDisk) bool { return disk != nil && disk.Type == "SCRATCH" }) {
			call.DiscardLocalSsd(true) // Google requires a choice
		}
		if stop.operation, err = call.Context(ctx).Do(); err != nil {
			return switchError(callError(err), found.Name)
		}
		if stop.operation == nil || stop.operation.Name == "" {
			return errNoOperation
		}
	}
	if stop.operation != nil {
		if err := p.awaitChange(ctx, req.Lease, stop); err != nil {
			return err
		}
	}
	// The operation may be done while the instance is still stopping, and a start would then
	// fail: https://github.com/skypilot-org/skypilot/pull/1102
	found, err := p.findToSwitch(ctx, req)
	if err == nil && !found.stopped() {
		err = stillWorking(fmt.Errorf("gceprovisioning: instance %s is %s", req.Lease, found.Status))
	}
	if err != nil {
		p.changes.Store(req.Lease, change{})
		return err
	}
	p.changes.Delete(req.Lease)
	return nil
}

// SwitchOn implements phonehome.Switcher. It returns nil once the instance runs. Each call waits
// for up to 30 s, and then returns [provisioning.ErrStillWorking]. If the zone is sold out or a
// quota is used up, the error is a [provisioning.Rejected] that wraps ErrCapacity or ErrQuota.
func (p *Provider) SwitchOn(ctx context.Context, req provisioning.FollowRequest) error {
	defer p.ends.Delete(req.Lease) // Google sets a new one at each start
	start, sent := p.resume(req.Lease, true)
	if !sent {
		found, err := p.findToSwitch(ctx, req)
		switch {
		case err != nil || found.runs():
			return err
		case found.Status == "SUSPENDED": // it would resume, and not boot
			return provisioning.LeaseLost(found.ended())
		case !found.stopped(): // an earlier process may have sent the start
			return stillWorking(fmt.Errorf("gceprovisioning: instance %s is %s", req.Lease, found.Status))
		}
		if start.operation, err = p.config.Service.Instances.Start(p.config.Project, lastSegment(found.Zone), found.Name).Context(ctx).Do(); err != nil {
			return switchError(callError(err), found.Name)
		}
		if start.operation == nil || start.operation.Name == "" {
			return errNoOperation
		}
	}
	return p.awaitChange(ctx, req.Lease, start)
}

// resume returns the stop or start of an instance that an earlier call has sent, or else a new
// one. It forgets the opposite change.
func (p *Provider) resume(lease provisioning.ProviderLeaseID, starts bool) (c change, sent bool) {
	if last, ok := p.changes.Load(lease); ok && last.(change).starts == starts {
		return last.(change), true
	}
	p.changes.Delete(lease)
	return change{starts: starts}, false
}

// findToSwitch returns the instance of a request. The error is a LeaseLost if there is none.
// Otherwise it is NotStarted, because a read that fails changes nothing.
func (p *Provider) findToSwitch(ctx context.Context, req provisioning.FollowRequest) (*instance, error) {
	switch found, err := p.find(ctx, req.Lease, req.Key); {
	case err != nil:
		return nil, provisioning.NotStarted(err)
	case found == nil:
		return nil, provisioning.LeaseLost(fmt.Errorf("gceprovisioning: instance %s is gone", req.Lease))
	default:
		return found, nil
	}
}

// awaitChange waits for the operation of a change. If that is not known to be done after
// waitTimeout, it keeps the change for the next call, and the error is ErrStillWorking.
func (p *Provider) awaitChange(ctx context.Context, lease provisioning.ProviderLeaseID, c change) error {
	zone, name, err := splitLease(lease)
	if err != nil {
		return err
	}
	ctx, cancel := context.WithTimeout(ctx, waitTimeout)
	defer cancel()
	if err = p.wait(ctx, zone, c.operation); err != nil && !errors.Is(err, errFailed) {
		p.changes.Store(lease, c)
		return stillWorking(err)
	}
	p.changes.Delete(lease)
	return switchError(err, name)
}

// switchError gives its class to the error of a stop or a start, or of its operation.
func switchError(err error, name string) error {
	e, answered := errors.AsType[*apiError](err)
	switch {
	case err == nil, errors.Is(err, provisioning.ErrThrottled):
		return err
	case answered && e.throttles():
		return provisioning.Throttled(err)
	case isAbsent(err, name):
		return provisioning.LeaseLost(err)
	case answered && e.has("RESOURCE_NOT_READY"): // another operation runs on the instance
		return stillWorking(err)
	case isRefusal(err):
		return provisioning.Rejected(err)
	}
	return err
}

// stillWorking returns ErrStillWorking with the text of err, but without its class.
func stillWorking(err error) error {
	return fmt.Errorf("%w: %s", provisioning.ErrStillWorking, err.Error())
}

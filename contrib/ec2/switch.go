// This file stops machines and starts them again, for a pool with a reserve.

package ec2provisioning

import (
	"context"
	"errors"
	"fmt"
	"net/url"
	"slices"
	"time"

	"github.com/swactor/provisioning"
	"github.com/swactor/provisioning/contrib/sshboot"
)

// startLag is how long after a start a read may still show the state before it. Amazon
// publishes no figure.
const startLag = 15 * time.Second

// stoppedByCall is the reason of the state of a machine that StopInstances has stopped.
const stoppedByCall = "Client.UserInitiatedShutdown"

// ValidateSwitch implements phonehome.Switcher. It refuses spot machines.
func (p *Provider) ValidateSwitch(group provisioning.NodeGroupSpec) []provisioning.ShapeFault {
	var faults sshboot.Faults
	// Only a machine with a persistent spot request can be stopped. The provider makes no such
	// requests, because they rent another machine when theirs is terminated.
	faults.Check(group.Shape.Interruptible, "shape.interruptible",
		"must be false in a pool with a reserve, because EC2 cannot stop these spot machines: rent on demand, or keep warm machines instead of a reserve")
	return faults
}

// SwitchOff implements phonehome.Switcher. The first call sends the stop, and later calls only
// read. The result is [provisioning.ErrStillWorking] until the machine has stopped.
//
// If the answer to the stop is lost, the error has no class. Do not use that machine again,
// because the stop may still arrive.
func (p *Provider) SwitchOff(ctx context.Context, req provisioning.FollowRequest) error {
	seen, err := p.advance(ctx, actionStop, req.Lease)
	switch {
	case err != nil:
		return err
	case seen.latest.State != "stopped":
		return provisioning.ErrStillWorking
	}
	p.changes.forget(req.Lease)
	return nil
}

// SwitchOn implements phonehome.Switcher. The result is [provisioning.ErrStillWorking] until
// the machine runs, because EC2 may accept a start and then let the machine fall back to
// stopped. If the zone is sold out or a quota is used up, the error is a
// [provisioning.Rejected] that wraps ErrCapacity or ErrQuota.
func (p *Provider) SwitchOn(ctx context.Context, req provisioning.FollowRequest) error {
	seen, err := p.advance(ctx, actionStart, req.Lease)
	switch {
	case err != nil:
		return err
	case seen.latest.State == "running":
		p.changes.forget(req.Lease)
		return nil
	case seen.latest.State != "stopped":
		return provisioning.ErrStillWorking
	}
	// The read may lag. It then has the reason of our stop, or that of an earlier start that failed.
	explained := seen.latest.Reason != "" && seen.latest.Reason != stoppedByCall
	if seen.readAt.Sub(seen.acceptedAt) < startLag && !(explained && seen.wasPending) {
		return provisioning.ErrStillWorking
	}
	p.changes.forget(req.Lease)
	if !explained { // the next call sends the start again, whose answer has the state too
		return provisioning.ErrStillWorking
	}
	// A missing permission for the key of a volume ends like this, with Client.InternalError:
	// https://www.repost.aws/knowledge-center/kms-iam-ec2-permission
	return provisioning.Rejected(seen.latest.cause())
}

// advance sends a stop or a start unless EC2 has accepted it already, and returns what is known
// about its progress. The error is a LeaseLost if the machine is gone.
func (p *Provider) advance(ctx context.Context, action powerAction, lease provisioning.ProviderLeaseID) (change, error) {
	var readErr error
	if p.changes.resume(lease, action) {
		readErr = p.readChanges(ctx)
	} else if err := p.sendChange(ctx, action, lease); err != nil {
		return change{}, err
	}
	seen := p.changes.get(lease)
	switch {
	case seen.latest.gone():
		p.changes.forget(lease)
		return change{}, seen.latest.lost()
	case readErr != nil: // only its text: the change is under way, whatever became of the read
		return change{}, fmt.Errorf("%w: %s", provisioning.ErrStillWorking, readErr.Error())
	}
	return seen, nil
}

// sendChange sends one stop or start, and records it if EC2 accepts it.
func (p *Provider) sendChange(ctx context.Context, action powerAction, lease provisioning.ProviderLeaseID) error {
	accepted, err := p.call(ctx, string(action), instanceIDs(lease))
	refused, _ := errors.AsType[*refusal](err)
	switch {
	case err == nil && (len(accepted.Made) != 1 || accepted.Made[0].lease() != lease):
		return fmt.Errorf("ec2: the answer to %s does not name %s", action, lease)
	case err == nil:
		p.changes.begin(action, instance{ID: string(lease), State: accepted.Made[0].Current})
		return nil
	case refused == nil, errors.Is(err, provisioning.ErrThrottled), refused.status/100 == 5 && !errors.Is(err, provisioning.ErrCapacity):
		return err
	case slices.Contains(credentialCodes, refused.code): // the next call has new ones
		return provisioning.NotStarted(err)
	case unknown(err):
		return provisioning.LeaseLost(err)
	case !mayHideAbsence(err):
		return provisioning.Rejected(err)
	}
	switch found, readErr := p.instanceByID(ctx, lease); {
	case found != nil && found.gone():
		return found.lost()
	case refused.code == "IncorrectInstanceState": // the opposite change is not over yet
		return fmt.Errorf("%w: %s", provisioning.ErrStillWorking, errors.Join(err, readErr).Error())
	case readErr != nil:
		return provisioning.Rejected(fmt.Errorf("%w; reading the machine failed too: %s", err, readErr.Error()))
	case found == nil:
		return provisioning.LeaseLost(err)
	}
	return provisioning.Rejected(err)
}

// readChanges reads all machines that are stopping or starting, unless that was done a moment ago.
func (p *Provider) readChanges(ctx context.Context) error {
	began := time.Now()
	for leases := range slices.Chunk(p.changes.due(), maxFilterValues) {
		found, err := p.call(ctx, "DescribeInstances", instanceIDs(leases...)) // no filter, as in instanceByID
		if err != nil {
			return err
		}
		p.changes.update(found.Found, began)
	}
	return nil
}

// instanceIDs returns the parameters that name machines.
func instanceIDs(leases ...provisioning.ProviderLeaseID) url.Values {
	form := make(url.Values)
	for i, lease := range leases {
		form.Set(fmt.Sprint("InstanceId.", i+1), string(lease))
	}
	return form
}

// This file creates the instance of an attempt, or finds out what became of an earlier create.

package gceprovisioning

import (
	"cmp"
	"context"
	"errors"
	"fmt"

	"google.golang.org/api/compute/v1"

	"github.com/swactor/provisioning"
	"github.com/swactor/provisioning/contrib/sshboot"
)

// CreateLease creates an instance for the attempt and waits until Google has started it, or
// adopts the instance of an earlier call.
func (p *Provider) CreateLease(ctx context.Context, req provisioning.CreateLeaseRequest) (provisioning.CreateLeaseResult, error) {
	lease := leaseFor(req.Key, req.Spec)
	if err := p.rent(ctx, req, lease); err != nil {
		return provisioning.CreateLeaseResult{}, err
	}
	return provisioning.CreateLeaseResult{Lease: lease}, nil
}

// rent returns nil if the instance of the lease exists and has not ended.
//
// A repeated call looks at the earlier inserts before it sends another. A sold-out zone may
// take longer to refuse than a call may last. If each call began anew, none would learn the
// cause, and the slot would never move to another zone.
func (p *Provider) rent(ctx context.Context, req provisioning.CreateLeaseRequest, lease provisioning.ProviderLeaseID) error {
	if req.AdoptOnly || req.CreatesSent > 0 {
		switch earlier, err := p.lookBack(ctx, req, lease); {
		case err != nil:
			return provisioning.Ambiguous(err)
		case earlier.instance != nil:
			return earlier.adopt(lease)
		case req.AdoptOnly:
			return cmp.Or(sshboot.SettlingCreate(p.config.Settle, &req), provisioning.ErrNothingToAdopt)
		case earlier.refusal != nil:
			return p.reject(req, earlier.refusal)
		}
	}
	return p.insert(ctx, req, lease)
}

// insert starts one operation that creates the instance, and waits for it.
//
// It sends no requestId, because the name keeps Google from making a second instance. An
// attempt repeats its create after a quota error, and Google ignores an ID that it has seen.
func (p *Provider) insert(ctx context.Context, req provisioning.CreateLeaseRequest, lease provisioning.ProviderLeaseID) error {
	wanted, err := p.describe(req)
	if err != nil {
		return provisioning.NotStarted(err)
	}
	zone := req.Spec.Shape.Zone
	started, err := p.sendInsert(ctx, zone, wanted, req.Stateful)
	switch {
	case err == nil:
		err = p.wait(ctx, zone, started)
	case isRefusal(err):
		return p.reject(req, err)
	case !isConflict(err):
		return err
	}

	var result outcome
	var lookErr error
	switch {
	case err == nil:
		return nil
	case isConflict(err): // another insert came first
		result, lookErr = p.lookBack(ctx, req, lease)
	case errors.Is(err, errFailed): // whatever its code is, the operation is over, and the instance shows what it has left
		result.refusal = err
		result.instance, lookErr = p.find(ctx, lease, req.Key)
	}
	switch {
	case lookErr != nil:
		return provisioning.Ambiguous(fmt.Errorf("%s; %w", err.Error(), lookErr))
	case result.instance != nil:
		return result.adopt(lease)
	case result.refusal != nil:
		return p.reject(req, result.refusal)
	}
	return provisioning.Ambiguous(err)
}

// sendInsert asks Google for an instance, and returns the operation that it has started.
//
// Some instances cannot be moved to another host, such as those of the series H4D, and Google refuses them unless the
// request says to stop them instead. Their names do not tell, but the refusal does. It has started nothing, so
// the request is corrected and sent again, unless the user has chosen what happens at a maintenance.
func (p *Provider) sendInsert(ctx context.Context, zone string, wanted *compute.Instance, stateful bool) (*compute.Operation, error) {
	send := func() (*compute.Operation, error) {
		started, err := p.config.Service.Instances.Insert(p.config.Project, zone, wanted).Context(ctx).Do()
		return started, callError(err)
	}
	started, err := send()
	if wanted.Scheduling.OnHostMaintenance == "" && refusesMigration(err) {
		stopForMaintenance(wanted.Scheduling, stateful)
		return send()
	}
	return started, err
}

// reject returns a refusal as Rejected, unless an earlier create may still take effect (B3).
func (p *Provider) reject(req provisioning.CreateLeaseRequest, refusal error) error {
	if e, ok := errors.AsType[*apiError](refusal); ok && e.throttles() {
		return provisioning.Throttled(refusal)
	}
	if settling := sshboot.SettlingCreate(p.config.Settle, &req); settling != nil {
		return fmt.Errorf("%s; %w", refusal.Error(), settling) // only the text: the refusal is not final
	}
	return provisioning.Rejected(refusal)
}

// outcome is what the inserts of an attempt have left.
type outcome struct {
	instance *instance // nil if there is none
	refusal  error     // why Google did not carry out an insert, or nil
}

// adopt returns nil if the instance can become a node. Otherwise the driver has to destroy it.
func (o outcome) adopt(lease provisioning.ProviderLeaseID) error {
	if lost := cmp.Or(o.refusal, o.instance.ended()); lost != nil && !o.instance.runs() {
		return provisioning.LeaseLostWith(lease, lost)
	}
	return nil
}

// lookBack waits for the earlier inserts of an attempt. It reports only a refusal that ends
// the attempt. After any other, such as a quota error, a new insert may succeed.
func (p *Provider) lookBack(ctx context.Context, req provisioning.CreateLeaseRequest, lease provisioning.ProviderLeaseID) (outcome, error) {
	found, err := p.find(ctx, lease, req.Key)
	if err != nil || found != nil && (found.runs() || req.AdoptOnly) {
		return outcome{instance: found}, err
	}
	zone := req.Spec.Shape.Zone
	inserts, err := p.listInserts(ctx, zone, nameOf(req.Key))
	if err != nil || len(inserts) == 0 {
		return outcome{instance: found}, err
	}
	var result outcome
	for _, insert := range inserts {
		switch err := p.wait(ctx, zone, insert); {
		case err != nil && !errors.Is(err, errFailed):
			return outcome{}, err
		case errors.Is(err, provisioning.ErrCapacity), errors.Is(err, provisioning.ErrInvalidSpec):
			result.refusal = err
		}
	}
	result.instance, err = p.find(ctx, lease, req.Key)
	return result, err
}

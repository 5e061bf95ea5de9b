package sshboot

import (
	"cmp"
	"context"
	"errors"
	"slices"
	"strings"
	"time"

	"github.com/swactor/provisioning"
)

// Cloud makes the methods CreateLease and DestroyLease of a [Provider] from
// functions that call its API. Use it if the API can find the machines of an
// attempt by a label or a name, and does not recognize a repeated create.
type Cloud struct {
	// Settle is the settle time: how long a create may take to show its machine
	// in Find.
	Settle time.Duration
	// Find returns all machines of an attempt that are billed, also those that
	// have ended. It reads all pages of a list.
	Find func(context.Context, provisioning.ExternalKey) ([]Found, error)
	// Create rents a machine with the label of the attempt. It sends one
	// create. Give its error a class with [CreateError], with fresh set.
	// DestroyLease does not need it.
	Create func(context.Context, provisioning.CreateLeaseRequest) (provisioning.ProviderLeaseID, error)
	// Destroy destroys a machine, waits until it is gone, and reports whether
	// there was one. It also gets a lease on record that Find does not show, and may get
	// it again later. So a lease must never name another machine: if the provider
	// reuses IDs, add the token of the attempt to the lease, and compare it here.
	Destroy func(context.Context, provisioning.ProviderLeaseID) (existed bool, err error)

	// FindAttempt and DestroyAttempt take the place of Find and Destroy if they are set. Use
	// them if the API needs more than a key or a lease, such as the zone of the shape or
	// the run. The Attempt has the Key and Spec of the request. For DestroyAttempt it also
	// has the Lease to destroy. The Spec of an orphan has little more than the provider and
	// the region, so put all that a destroy depends on into the lease.
	FindAttempt    func(context.Context, Attempt) ([]Found, error)
	DestroyAttempt func(context.Context, Attempt) (existed bool, err error)
}

func (c *Cloud) find(ctx context.Context, key provisioning.ExternalKey, spec provisioning.LogicalNodeSpec) ([]Found, error) {
	if c.FindAttempt != nil {
		return c.FindAttempt(ctx, Attempt{Key: key, Spec: spec})
	}
	return c.Find(ctx, key)
}

func (c *Cloud) destroy(ctx context.Context, a Attempt) (existed bool, err error) {
	if c.DestroyAttempt != nil {
		return c.DestroyAttempt(ctx, a)
	}
	return c.Destroy(ctx, a.Lease)
}

// Found is a machine that [Cloud].Find returns.
type Found struct {
	Lease provisioning.ProviderLeaseID
	Lost  error // why the machine has ended, or nil
	// PricePerHour is that of [provisioning.CreateLeaseResult].
	PricePerHour float64
}

// CreateLease adopts the machine of the attempt. If there is none, it waits for
// the settle time, and only then creates one.
func (c *Cloud) CreateLease(ctx context.Context, req provisioning.CreateLeaseRequest) (result provisioning.CreateLeaseResult, err error) {
	found, err := c.find(ctx, req.Key, req.Spec)
	if err != nil {
		return result, provisioning.NotStarted(err)
	}
	if len(found) > 0 {
		slices.SortFunc(found, func(a, b Found) int { // numbers have different lengths
			return cmp.Or(cmp.Compare(len(a.Lease), len(b.Lease)), strings.Compare(string(a.Lease), string(b.Lease)))
		})
		for _, surplus := range found[1:] { // B8
			if _, err := c.destroy(ctx, Attempt{Key: req.Key, Spec: req.Spec, Lease: surplus.Lease}); err != nil {
				return result, err
			}
		}
		if found[0].Lost != nil {
			return result, provisioning.LeaseLostWith(found[0].Lease, found[0].Lost)
		}
		result.Lease, result.PricePerHour = found[0].Lease, found[0].PricePerHour
		return result, nil
	}
	if settling := SettlingCreate(c.Settle, &req); settling != nil {
		return result, settling
	}
	if req.AdoptOnly {
		return result, provisioning.ErrNothingToAdopt
	}
	result.Lease, err = c.Create(ctx, req)
	return result, err
}

// DestroyLease destroys all machines of the attempt. Its success waits for the
// settle time if another machine may still appear.
//
// The machine of req.Lease goes first, so it is destroyed even if Find fails, for example
// because somebody has edited its labels, or if the rate limit leaves room for only one request.
func (c *Cloud) DestroyLease(ctx context.Context, req provisioning.DestroyLeaseRequest) error {
	only := req.CreatesSent == 1 // there is at most one machine
	if req.Lease != "" {
		if existed, err := c.destroy(ctx, Attempt{Key: req.Key, Spec: req.Spec, Lease: req.Lease}); err != nil || existed && only {
			return err
		}
	}
	found, err := c.find(ctx, req.Key, req.Spec)
	if err != nil {
		return err
	}
	destroyed := false
	for _, machine := range found {
		existed, err := c.destroy(ctx, Attempt{Key: req.Key, Spec: req.Spec, Lease: machine.Lease})
		if err != nil {
			return err
		}
		destroyed = destroyed || existed
	}
	if destroyed && only {
		return nil
	}
	return Settling(c.Settle, req.CreatesSent, req.LastCreateAt, req.Now)
}

var errUnknown = errors.New("sshboot: the provider does not know the machine")

// NotFound is the answer of a LookupEndpoint if the provider does not know the
// machine. That is a LeaseLost, unless the machine is so new that it may still
// appear.
func NotFound(settle time.Duration, req provisioning.LookupEndpointRequest) (provisioning.LookupEndpointResult, error) {
	if Settling(settle, req.CreatesSent, req.LastCreateAt, req.Now) != nil {
		return provisioning.LookupEndpointResult{}, nil
	}
	return provisioning.LookupEndpointResult{}, provisioning.LeaseLost(errUnknown)
}

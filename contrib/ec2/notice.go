// This file finds out when EC2 will end machines.

package ec2provisioning

import (
	"context"
	"errors"
	"fmt"
	"maps"
	"slices"
	"sync"
	"time"

	"github.com/swactor/provisioning"
	"github.com/swactor/provisioning/contrib/sshboot"
)

const (
	// spotWarning is the time from the mark on a spot request to the interruption:
	// https://aws.amazon.com/blogs/aws/new-ec2-spot-instance-termination-notices/
	spotWarning = 2 * time.Minute
	// deniedDelay keeps a missing permission from filling the account's audit log.
	deniedDelay = 10 * time.Minute
	// forgetAfter is how long a machine is remembered after the last question about it.
	forgetAfter = 10 * time.Minute
	// maxFilterValues is the limit of EC2 for one call.
	maxFilterValues = 200
)

var errUnread = fmt.Errorf("ec2provisioning: EC2 throttles the read of lifetimes: %w", provisioning.ErrStillWorking)

// spotRequest is the request behind a spot machine.
type spotRequest struct {
	Lease     provisioning.ProviderLeaseID `xml:"instanceId"`
	UpdatedAt time.Time                    `xml:"status>updateTime"`
}

// notices has what is known about the ends of machines.
type notices struct {
	mu       sync.Mutex // held throughout LeaseEnds
	machines map[provisioning.ProviderLeaseID]*notice
	denied   error // the last refusal for want of the permission
	deniedAt time.Time
}

type notice struct {
	endsAt       time.Time // the earliest known end, or zero
	askedAt      time.Time
	lifetimeRead bool
}

func (n *notice) endBy(at time.Time) {
	if n.endsAt.IsZero() || at.Before(n.endsAt) {
		n.endsAt = at
	}
}

// LeaseEnds implements [sshboot.Notifier]. It reports spot interruptions, which takes one
// call of DescribeSpotInstanceRequests if any machine is interruptible. With
// Config.FixedLifetime it also reports the ends of lifetimes. The error is
// [provisioning.ErrStillWorking] if EC2 has throttled their read.
func (p *Provider) LeaseEnds(ctx context.Context, attempts []sshboot.Attempt) (map[provisioning.ProviderLeaseID]time.Time, error) {
	p.notices.mu.Lock()
	defer p.notices.mu.Unlock()
	var unread []string
	machines, now, spot := p.notices.machines, time.Now(), false
	for _, a := range attempts {
		if machines[a.Lease] == nil {
			machines[a.Lease] = new(notice)
		}
		machines[a.Lease].askedAt = now
		if p.config.FixedLifetime && !machines[a.Lease].lifetimeRead {
			unread = append(unread, string(a.Lease))
		}
		spot = spot || a.Spec.Shape.Interruptible
	}
	maps.DeleteFunc(machines, func(_ provisioning.ProviderLeaseID, n *notice) bool { return now.Sub(n.askedAt) > forgetAfter })
	var err error
	if spot {
		err = p.readInterruptions(ctx)
	}
	if failure := p.readLifetimes(ctx, unread); failure != errUnread || err == nil { // or errUnread would keep err out of the log
		err = errors.Join(err, failure)
	}
	ends := make(map[provisioning.ProviderLeaseID]time.Time)
	for _, a := range attempts {
		if at := machines[a.Lease].endsAt; !at.IsZero() {
			ends[a.Lease] = at
		}
	}
	return ends, err
}

func (p *Provider) readInterruptions(ctx context.Context) error {
	if time.Since(p.notices.deniedAt) < deniedDelay {
		return p.notices.denied
	}
	err := p.pages(ctx, "DescribeSpotInstanceRequests", filter("status-code", "marked-for-*"), func(page *answer) {
		for _, request := range page.Spot {
			if n := p.notices.machines[request.Lease]; n != nil && !request.UpdatedAt.IsZero() {
				n.endBy(request.UpdatedAt.Add(spotWarning - p.skew.get()))
			}
		}
	})
	if denied(err) {
		p.notices.denied, p.notices.deniedAt = err, time.Now()
	}
	return err
}

// readLifetimes takes the lifetime from a tag, because the configuration may have changed
// since the create. It counts from the first launch, so it is over a little before the shutdown.
func (p *Provider) readLifetimes(ctx context.Context, ids []string) error {
	for ids := range slices.Chunk(ids, maxFilterValues) {
		found, err := p.find(ctx, "instance-id", ids...)
		if errors.Is(err, provisioning.ErrThrottled) { // by the look-ups of a growing cluster; the next poll is soon enough
			return errUnread
		}
		if err != nil {
			return err
		}
		for _, i := range found {
			n := p.notices.machines[i.lease()]
			if n == nil {
				continue
			}
			n.lifetimeRead = true
			if lifetime, err := time.ParseDuration(i.tag(tagLifetime)); err == nil { // otherwise it has no fixed one
				n.endBy(i.firstLaunch().Add(lifetime - p.skew.get()))
			}
		}
	}
	return nil
}

// This file tells a size that is sold out from one that is closed to the subscription.

package azureprovisioning

import (
	"context"
	"slices"
	"strings"
	"time"

	"github.com/Azure/azure-sdk-for-go/sdk/resourcemanager/compute/armcompute/v9"
)

const (
	// restrictionsLast is how long the result of a read is used, also that of a failed one. The list has megabytes.
	restrictionsLast = 10 * time.Minute
	// restrictionsTimeout leaves the create the time to return its refusal.
	restrictionsTimeout = 45 * time.Second
)

// restrictionsBySize has the sizes in lower case.
type restrictionsBySize map[string][]*armcompute.ResourceSKURestrictions

// sizes has the restrictions of the sizes in the provider's location, as they were last read.
type sizes struct {
	client *armcompute.ResourceSKUsClient

	lock         chan struct{} // unlike with a mutex, the wait for it can be canceled
	restrictions restrictionsBySize
	failure      error
	readAt       time.Time
}

// checkSize marks the refusal of a VM as final if its size is closed to the subscription. Azure answers
// SkuNotAvailable for that, but also while the size is sold out.
func (p *Provider) checkSize(ctx context.Context, r *refusal, vm *armcompute.VirtualMachine) {
	if r == nil || !strings.EqualFold(r.Code, "SkuNotAvailable") {
		return
	}
	restrictions, err := p.sizes.in(ctx, p.config.Location)
	size := strings.ToLower(string(value(value(vm.Properties.HardwareProfile).VMSize)))
	r.sizeIsClosed = slices.ContainsFunc(restrictions[size], func(restriction *armcompute.ResourceSKURestrictions) bool {
		return closes(value(restriction), vm.Zones)
	})
	if r.sizeIsClosed {
		r.Message = "This size is closed to the subscription here. " + r.Message
	} else if err != nil {
		r.Details = append(r.Details, refusal{Code: "it is unknown whether the size is closed to the subscription", Message: err.Error()})
	}
}

// closes reports whether a restriction applies to a VM. One of zones leaves the size to VMs without a zone.
func closes(restriction armcompute.ResourceSKURestrictions, zones []*string) bool {
	if value(restriction.Type) == armcompute.ResourceSKURestrictionsTypeLocation {
		return true
	}
	return slices.ContainsFunc(value(restriction.RestrictionInfo).Zones, func(closed *string) bool {
		return slices.ContainsFunc(zones, func(zone *string) bool { return value(zone) == value(closed) })
	})
}

// in returns the restrictions of a location.
func (s *sizes) in(ctx context.Context, location string) (restrictionsBySize, error) {
	ctx, cancel := context.WithTimeout(ctx, restrictionsTimeout)
	defer cancel()
	select {
	case s.lock <- struct{}{}:
		defer func() { <-s.lock }()
	case <-ctx.Done():
		return nil, context.Cause(ctx)
	}
	if time.Since(s.readAt) >= restrictionsLast {
		s.restrictions, s.failure = s.read(ctx, location)
		s.readAt = time.Now()
	}
	return s.restrictions, s.failure
}

func (s *sizes) read(ctx context.Context, location string) (restrictionsBySize, error) {
	restrictions := make(restrictionsBySize)
	for pager := s.client.NewListPager(&armcompute.ResourceSKUsClientListOptions{Filter: new("location eq '" + location + "'")}); pager.More(); {
		page, err := pager.NextPage(ctx)
		if err != nil {
			return nil, interpret(err)
		}
		for _, listed := range page.Value {
			sku := value(listed)
			isHere := slices.ContainsFunc(sku.Locations, func(l *string) bool { return strings.EqualFold(value(l), location) })
			if isHere && strings.EqualFold(value(sku.ResourceType), "virtualMachines") {
				restrictions[strings.ToLower(value(sku.Name))] = sku.Restrictions
			}
		}
	}
	return restrictions, nil
}

package azureprovisioning

import (
	"testing"

	"github.com/stretchr/testify/require"

	"github.com/swactor/provisioning"
	"github.com/swactor/provisioning/contrib/sshboot/providertest"
)

func TestOnlyARestrictionProvesThatASizeIsClosed(t *testing.T) {
	everywhere := object{"type": "Location", "reasonCode": "NotAvailableForSubscription", "restrictionInfo": object{"locations": []string{location}}}
	inZone2 := object{"type": "Zone", "reasonCode": "NotAvailableForSubscription", "restrictionInfo": object{"zones": []string{"2"}}}
	sku := func(name, location string, restrictions ...object) object {
		return object{"resourceType": "virtualMachines", "name": name, "locations": []string{location}, "restrictions": restrictions}
	}
	skus := []object{sku("Closed", "WestEurope", everywhere), sku("Zonal", location, inZone2), sku("Open", location), sku("Open", "eastus", everywhere)}
	for name, c := range map[string]struct {
		size, zone string
		isDenied   bool
		want       error
	}{
		"closed":                  {size: "closed", want: provisioning.ErrInvalidSpec},
		"closed in this zone":     {size: "Zonal", zone: "2", want: provisioning.ErrInvalidSpec},
		"closed in another zone":  {size: "Zonal", zone: "1", want: provisioning.ErrCapacity},
		"without a zone":          {size: "Zonal", want: provisioning.ErrCapacity},
		"sold out":                {size: "Open", want: provisioning.ErrCapacity},
		"the list cannot be read": {size: "Closed", isDenied: true, want: provisioning.ErrCapacity},
	} {
		t.Run(name, func(t *testing.T) {
			simulate(t, Config{}, func(t *testing.T, s *subscription, p *Provider) {
				s.skus = skus
				if c.isDenied {
					s.fail("skus", &apiError{403, "AuthorizationFailed", "", ""})
				}
				shape := group.Shape
				shape.InstanceType, shape.Zone = c.size, c.zone
				for range 2 {
					s.fail("BeginCreateOrUpdate", &apiError{409, "SkuNotAvailable", "", ""})
					_, err := p.CreateLease(t.Context(), providertest.Request(shape))
					providertest.Failed(t, err, provisioning.ClassRejected, c.want)
					if c.isDenied {
						require.ErrorContains(t, err, "AuthorizationFailed")
					}
					s.skus = nil // a second read would find no restriction
				}
			})
		})
	}
}

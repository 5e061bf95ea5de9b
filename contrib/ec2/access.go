// This file sets the network and the role of a machine.

package ec2provisioning

import (
	"cmp"
	"fmt"
	"maps"
	"net/url"
	"slices"
	"strings"
)

// checkNetwork finds a name where EC2 wants an ID.
func (c *Config) checkNetwork() error {
	if c.Subnet != "" && !strings.HasPrefix(c.Subnet, "subnet-") {
		return fmt.Errorf("the Subnet %q is no ID such as subnet-0123", c.Subnet)
	}
	for _, zone := range slices.Sorted(maps.Keys(c.ZoneSubnets)) {
		if !strings.HasPrefix(zone, c.Region) || !strings.HasPrefix(c.ZoneSubnets[zone], "subnet-") {
			return fmt.Errorf("ZoneSubnets must map a zone such as %sa to an ID such as subnet-0123, not %q to %q", c.Region, zone, c.ZoneSubnets[zone])
		}
	}
	for _, group := range c.SecurityGroups {
		if !strings.HasPrefix(group, "sg-") {
			return fmt.Errorf("%q in SecurityGroups is no ID such as sg-0123", group)
		}
	}
	return nil
}

func (c *Config) subnetIn(zone string) string { return cmp.Or(c.ZoneSubnets[zone], c.Subnet) }

// addAccess adds the optional fields to the parameters from Config.Launch. A field that is not set
// adds nothing, because EC2 refuses a repeated create whose parameters have changed.
func (c *Config) addAccess(form url.Values, zone string) {
	add := func(name, value string) {
		if value != "" && !form.Has(name) {
			form.Set(name, value)
		}
	}
	// If the request describes a network interface, as it must to ask for a public address, EC2
	// takes the subnet and the groups only there.
	const firstInterface = "NetworkInterface.1."
	var place string
	if hasPrefix(form, firstInterface) {
		place = firstInterface
	}
	add(place+"SubnetId", c.subnetIn(zone))
	number := 1
	for _, group := range c.SecurityGroups {
		for form.Has(fmt.Sprint(place, "SecurityGroupId.", number)) {
			number++
		}
		add(fmt.Sprint(place, "SecurityGroupId.", number), group)
	}
	switch {
	case hasPrefix(form, "IamInstanceProfile."):
	case strings.HasPrefix(c.InstanceProfile, "arn:"):
		add("IamInstanceProfile.Arn", c.InstanceProfile)
	default:
		add("IamInstanceProfile.Name", c.InstanceProfile)
	}
	if !c.AllowIMDSv1 {
		add("MetadataOptions.HttpTokens", "required")
	}
}

// hasPrefix reports whether the name of any parameter has a prefix.
func hasPrefix(form url.Values, prefix string) bool {
	for name := range form {
		if strings.HasPrefix(name, prefix) {
			return true
		}
	}
	return false
}

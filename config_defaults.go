// This file expands a shape with the default policies of a driver. shape_defaults.go has the rules.

package provisioning

// hasDefaults reports whether the driver belongs to a Controller, which chooses the policies that a
// group leaves unset. A bare driver does what the shape says, and no more.
func (c *Config) hasDefaults() bool { return c.policyDefaults != groupPolicy{} }

// expand is like the function expand, and also applies the defaults of c.
func (c *Config) expand(shape ClusterShape, maxNodes int, found ...ShapeFault) (*Desired, error) {
	desired, err := expand(shape, maxNodes, found...)
	if err != nil || !c.hasDefaults() {
		return desired, err
	}
	for i := range desired.groups {
		g := &desired.groups[i]
		defaults := c.policyDefaults
		if c.terms[g.id].Gang {
			defaults.Health.MaxUnreplaced = Percent(100)
		}
		g.applyDefaults(&defaults, c.terms[g.id].Stateful)
	}
	return desired, nil
}

// expandSuccessor expands shape, and checks that it may follow latest. found is as for expand.
func (c *Config) expandSuccessor(latest *Desired, shape ClusterShape, found ...ShapeFault) (*Desired, error) {
	next, err := c.expand(shape, c.MaxNodes, found...)
	return latest.checkSuccessor(shape, next, err)
}

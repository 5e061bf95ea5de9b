// Package ec2server lends the test server of EC2 to tests of other providers.
package ec2server

import "github.com/swactor/provisioning/contrib/ec2/internal/ec2test"

// New returns a server without machines.
func New() *ec2test.Server { return ec2test.New() }

// Package gceserver lends the test server of Compute Engine to tests outside its module.
package gceserver

import "github.com/swactor/provisioning/contrib/gce/internal/gcetest"

// What the server knows.
const (
	Project     = gcetest.Project
	Token       = gcetest.Token
	Image       = gcetest.Image
	MachineType = gcetest.MachineType
	Zone        = gcetest.Zone
)

// New returns a server without instances. It runs a program, so do not call it in virtual time.
func New() (*gcetest.Server, error) {
	discovery, err := gcetest.ReadDiscovery()
	if err != nil {
		return nil, err
	}
	return gcetest.New(discovery), nil
}

// SellOutOnce makes the next start of an instance fail for lack of capacity.
func SellOutOnce(s *gcetest.Server) {
	s.FailOperation(gcetest.Start, gcetest.Failure{Status: 503, Code: "ZONE_RESOURCE_POOL_EXHAUSTED", Message: "The zone is sold out."}, "TERMINATED")
}

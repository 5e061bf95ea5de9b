// This file stops and starts instances.

package gcetest

import (
	"cmp"
	"fmt"
	"net/http"
	"slices"
	"time"

	"google.golang.org/api/compute/v1"
)

func notReady(in *compute.Instance) *Failure {
	return &Failure{http.StatusBadRequest, "resourceNotReady", fmt.Sprintf("The resource '%s' is not ready", in.SelfLink[len(linkPrefix):])}
}

// stopInstance takes the ephemeral address and the end from an instance.
func (s *Server) stopInstance(r *http.Request, _ []byte) (any, *Failure) {
	in, failure := s.find(r)
	switch {
	case failure != nil:
		return nil, failure
	case in.Status != "RUNNING" && in.Status != "TERMINATED":
		return nil, notReady(in)
	case r.FormValue("discardLocalSsd") == "" && slices.ContainsFunc(in.Disks, func(disk *compute.AttachedDisk) bool { return disk.Type == "SCRATCH" }):
		return nil, invalid("The instance has a local SSD, so discardLocalSsd is required.")
	}
	fault := s.nextFault(Stop)
	if in.Status == "RUNNING" {
		in.Status = "STOPPING"
	}
	return s.start("stop", in, s.StopTime, func() *Failure {
		in.Status, in.ResourceStatus = cmp.Or(fault.stays, "TERMINATED"), nil
		for _, access := range in.NetworkInterfaces[0].AccessConfigs {
			access.NatIP = ""
		}
		return fault.failure
	}), nil
}

// startInstance gives an instance another address and a new end.
func (s *Server) startInstance(r *http.Request, _ []byte) (any, *Failure) {
	in, failure := s.find(r)
	switch {
	case failure != nil:
		return nil, failure
	case in.Status != "TERMINATED":
		return nil, notReady(in)
	}
	fault, startsAt := s.nextFault(Start), time.Now().Add(s.StartTime)
	in.Status = "STAGING"
	return s.start("start", in, s.StartTime, func() *Failure {
		if in.Status == "STAGING" { // and not being deleted
			in.Status = cmp.Or(fault.stays, "RUNNING")
		}
		if in.Status == "RUNNING" {
			boot(in, startsAt)
			for _, access := range in.NetworkInterfaces[0].AccessConfigs {
				access.NatIP = "127.0.0.3"
			}
		}
		return fault.failure
	}), nil
}

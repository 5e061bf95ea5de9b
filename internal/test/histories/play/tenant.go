// This file simulates the tenant of a group, which decides when a machine may go.

package main

import (
	"context"
	"errors"
	"fmt"
	"time"

	"github.com/swactor/provisioning"
)

// tenantAnswer is what the tenant of a group says at present when it is asked about a machine.
type tenantAnswer string

const (
	agrees       tenantAnswer = ""
	stillWorks   tenantAnswer = "still works"
	holds        tenantAnswer = "holds"
	holdsAtLast  tenantAnswer = "agrees to the drain, but holds the destroy"
	holdsStopped tenantAnswer = "holds the machines that are switched off"
	fails        tenantAnswer = "fails"
	hangs        tenantAnswer = "hangs"
)

var (
	errHeld        = fmt.Errorf("%w: it has the only copy", provisioning.ErrDrainHeld)
	errTenantFails = errors.New("the job system is down")
)

type tenant struct {
	process *process
	group   provisioning.NodeGroupID
}

// Serve does nothing, because it runs on a goroutine that the scheduler does not control. Incidents play the part of
// a real tenant instead.
func (tenant) Serve(context.Context, *provisioning.Controller) {}

func (t tenant) DrainNode(ctx context.Context, req provisioning.DrainNodeRequest) error {
	h := t.process.h
	t.process.note("tenant", "DrainNode", req)
	switch h.answers[t.group] {
	case stillWorks:
		return provisioning.RetryAfter(provisioning.ErrStillWorking, time.Minute)
	case holds:
		return provisioning.RetryAfter(errHeld, pick(h.dice, 0, 3*time.Minute))
	case holdsStopped:
		if m := h.cloud.find(req.Key, req.Lease); m == nil || m.Dead {
			return provisioning.RetryAfter(errHeld, 2*time.Minute)
		}
	case fails:
		return errTenantFails
	case hangs:
		return h.wait(ctx, 10*time.Minute)
	}
	return nil
}

// beforeDestroy answers the question that a keeper gets just before a machine with data is destroyed.
func (t tenant) beforeDestroy(key provisioning.ExternalKey) error {
	t.process.note("tenant", "before the destroy", key)
	switch t.process.h.answers[t.group] {
	case holds, holdsAtLast:
		return errHeld
	case fails:
		return errTenantFails
	}
	return nil
}

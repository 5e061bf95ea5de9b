// This file waits for the operations by which Google carries out an insert, a delete, a stop
// or a start.

package gceprovisioning

import (
	"context"
	"errors"
	"fmt"
	"time"

	"google.golang.org/api/compute/v1"

	"github.com/swactor/provisioning"
	"github.com/swactor/provisioning/contrib/sshboot"
)

// Google answers a wait when the operation is done. But it may also take two minutes, which is
// all that a call has by default, or return at once if it is overloaded.
const (
	waitTimeout = 30 * time.Second // for one request
	waitGap     = 2 * time.Second  // the least time between the starts of two requests
)

// errFailed: Google has accepted a call, but could not carry it out.
var errFailed = errors.New("gceprovisioning: the operation failed")

var errNoOperation = errors.New("gceprovisioning: the answer holds no operation")

// wait returns when an operation is done. The error is errFailed if it is known to have
// failed. Any other error leaves its outcome open.
func (p *Provider) wait(ctx context.Context, zone string, operation *compute.Operation) error {
	sshboot.ReleasePermit(ctx)
	for nextAt := time.Now(); ; {
		switch {
		case operation == nil || operation.Name == "":
			return errNoOperation
		case operation.Status == "DONE" && operation.Error == nil && operation.HttpErrorStatusCode < 400:
			return nil
		case operation.Status == "DONE":
			return fmt.Errorf("%w: %w", errFailed, failureOf(operation))
		}
		select {
		case <-time.After(time.Until(nextAt)):
		case <-ctx.Done():
			return fmt.Errorf("gceprovisioning: operation %s is still running: %w", operation.Name, ctx.Err())
		}
		nextAt = time.Now().Add(waitGap)
		if err := sshboot.RetryPage(ctx, func() error {
			request, cancel := context.WithTimeout(ctx, waitTimeout)
			defer cancel()
			latest, err := p.config.Service.ZoneOperations.Wait(p.config.Project, zone, operation.Name).Context(request).Do()
			switch {
			case err == nil:
				operation = latest
			case request.Err() == nil:
				return callError(err)
			}
			return nil
		}); err != nil {
			return provisioning.Ambiguous(err) // even if this request was not sent, the operation runs
		}
	}
}

// listInserts returns the operations that were to create the instance with a name. Google
// keeps them for a while after they are done.
func (p *Provider) listInserts(ctx context.Context, zone, name string) ([]*compute.Operation, error) {
	var inserts []*compute.Operation
	call := p.config.Service.ZoneOperations.List(p.config.Project, zone).Filter(`targetLink eq ".*/instances/` + name + `"`)
	err := call.Pages(ctx, func(page *compute.OperationList) error {
		if page == nil || page.Kind != "compute#operationList" {
			return errNoList
		}
		for _, operation := range page.Items {
			if operation.OperationType == "insert" && lastSegment(operation.TargetLink) == name {
				inserts = append(inserts, operation)
			}
		}
		return nil
	})
	if err = callError(err); isAbsent(err, name) { // the zone does not exist
		return nil, nil
	}
	return inserts, err
}

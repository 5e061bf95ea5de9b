// This file notices that the backend has the credentials of another account. pass_account.go holds
// the machines back meanwhile.
//
// To a provider, the machines of another account do not exist. Its list lacks them, and a destroy
// succeeds at once. So a teardown with the token of another project would forget all machines, and
// leave them billed. But a machine that answers is not gone, whatever its provider says. A list that
// lacks most of the machines on record is therefore believed only if most of those fail their check.

package provisioning

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"slices"
	"sync"
	"time"

	"github.com/swactor/provisioning/internal/core/seam"
)

// maxVoters is how many of the missing machines have a say.
const maxVoters = 8

// A listDoubt says why a list is not believed. The zero value means that it is.
type listDoubt struct {
	missing  int // the machines on record that the list lacks
	answered int // those that have passed a check
	unasked  int // those that cannot be checked yet, because the process has only just begun
}

func (d listDoubt) err() error {
	return fmt.Errorf("the credentials are probably those of another account or project: the provider does not know %d machines of this run, "+
		"although they answer, so nothing is rented or given back there; correct the credentials, or report the machines as lost", d.missing)
}

// doubtList judges a list that the provider has answered.
func (c *Controller) doubtList(ctx context.Context, listing *Listing) listDoubt {
	if !c.checker.enabled() {
		return listDoubt{}
	}
	missing := c.driver.missingMachines(listing, c.Deliver)
	doubt := listDoubt{missing: len(missing.machines)}
	var answering *CheckNodeRequest
	votes := 0
	for voters := range slices.Chunk(missing.machines, maxVoters) {
		for i, err := range c.checkVoters(ctx, voters) {
			switch {
			case errors.Is(err, seam.ErrNoEvidence):
				continue
			case err == nil:
				doubt.answered++
				answering = &voters[i]
			case missing.mayBeUnheard && neverReachedNode(err) && !errors.Is(err, errNoChecker):
				doubt.unasked++
			}
			votes++
		}
		if votes >= maxVoters {
			break
		}
	}
	// It takes a majority, because somebody else may have got the address of a machine that is gone.
	if 2*(doubt.answered+doubt.unasked) <= votes {
		return listDoubt{}
	}
	if answering != nil && c.isKnownToProvider(ctx, *answering) {
		return listDoubt{} // The account is right, and only its list is incomplete.
	}
	return doubt
}

// checkVoters checks some machines at once, and returns the result for each.
func (c *Controller) checkVoters(ctx context.Context, voters []CheckNodeRequest) []error {
	results := make([]error, len(voters))
	var checks sync.WaitGroup
	for i, voter := range voters {
		checks.Go(func() { results[i] = c.checker.checkNow(seam.AsVoter(ctx), voter) })
	}
	checks.Wait()
	return results
}

// isKnownToProvider reports whether a look-up finds the address of a machine.
func (c *Controller) isKnownToProvider(ctx context.Context, machine CheckNodeRequest) bool {
	var found LookupEndpointResult
	err := callWithin(ctx, DefaultCancelTimeout, func(ctx context.Context) (err error) {
		found, err = c.backend.LookupEndpoint(ctx, LookupEndpointRequest{Key: machine.Key, Spec: machine.Spec, Lease: machine.Lease})
		return err
	})
	return err == nil && found.Endpoint != nil && found.Endpoint.Host != seam.Placeholder(machine.Key.Token())
}

// missingMachines describes the working machines that a list lacks.
type missingMachines struct {
	machines []CheckNodeRequest // shuffled, so that the first ones are of all groups

	// mayBeUnheard is true if a backend that waits for reports may not have heard from them yet.
	// That is no reason to wait if the list has other machines of the run, as after a restore of the Store.
	mayBeUnheard bool
}

// missingMachines returns the zero value unless listing lacks most of the working machines that it
// should have. Those that were rented lately do not count: the list may lag, or they may have been
// rented with the wrong credentials already.
func (d *ClusterDriver) missingMachines(listing *Listing, deliver func(Observation)) missingMachines {
	now := d.tickAt(listing.BeganAt)
	list := newMachineList(listing, now)

	d.stateMu.Lock()
	defer d.stateMu.Unlock()
	c := &d.cluster
	var absent []*node
	listed := 0
	for n := range c.state.inOrder() {
		isOld := n.attempt < c.inventory.firstAttempt || time.Duration(now-n.lastCreateAt) >= c.config.SettleTime
		switch {
		case !isOld || !n.canBeFollowed() || !list.providers.cover(n.template.spec.Provider):
		case list.claim(n) != nil:
			listed++
		case !n.leaving.isReportedLost:
			absent = append(absent, n)
		}
	}
	if len(absent) <= listed {
		return missingMachines{}
	}

	slices.SortFunc(absent, func(a, b *node) int { return cmp.Compare(a.jitterSample(0), b.jitterSample(0)) })
	missing := missingMachines{mayBeUnheard: c.inventory.account.isNew(now) && len(listing.Machines) == 0}
	for _, n := range absent {
		missing.machines = append(missing.machines, CheckNodeRequest(n.followRequest(deliver)))
	}
	return missing
}

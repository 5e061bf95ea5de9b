// This file notices that the backend has the credentials of another account. pass_account.go holds
// the machines back meanwhile.
//
// To a provider, the machines of another account do not exist. Its list lacks them, and a destroy
// succeeds at once. So a teardown with the token of another project would forget all machines, and
// leave them billed. But a machine that answers is not gone, whatever its provider says. A list that
// lacks most of the machines on record is therefore believed only if most of those fail their check.
// A doubt that has lasted also outlasts a silence of the machines, and the clusters of a manager share it.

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

const (
	// maxVoters is how many of the missing machines have a say.
	maxVoters = 8

	// Once machines have refuted the lists for sureAfter, the doubt outlasts their silence by sureFor.
	// That takes machinesToBeSure missing ones, because a provider may forget one or two spot machines
	// some minutes before they stop.
	sureAfter        = 3 * time.Minute
	sureFor          = time.Hour
	machinesToBeSure = 3

	// tieTime is how long half of the votes are enough. They may be those of strangers who have got the
	// addresses of machines that are gone.
	tieTime = 24 * time.Hour
)

// A doubtGround says why a list is not believed.
type doubtGround uint8

const (
	noDoubt        doubtGround = iota
	votersUnheard              // the machines cannot be checked yet, because the process has only just begun
	votersAnswer               // they pass their checks
	votersAnswered             // they are silent now, but have refuted the earlier lists
	othersDoubt                // the machines of another cluster have refuted its list
)

// A listDoubt is the verdict on a list. The zero value means that it is believed.
type listDoubt struct {
	ground  doubtGround
	missing int // the machines on record that the list lacks
}

// isEvident reports whether some machine has spoken against the lists.
func (d listDoubt) isEvident() bool { return d.ground > votersUnheard }

func (d listDoubt) err() error {
	const cause = "the credentials are probably those of another account or project: the provider does not know "
	if d.ground == othersDoubt {
		return errors.New(cause + "the machines of another cluster, although they answer, so nothing is rented or given back there; correct the credentials")
	}
	return fmt.Errorf(cause+"%d machines of this run, "+
		"although they answer, so nothing is rented or given back there; correct the credentials, or report the machines as lost", d.missing)
}

// A refutation says when machines have first and last refuted the lists of one doubt.
type refutation struct{ firstAt, lastAt time.Time }

// after returns r once a list that began at the time began has got its verdict.
func (r refutation) after(doubt listDoubt, began time.Time) refutation {
	switch doubt.ground {
	case noDoubt:
		return refutation{}
	case votersAnswer:
		return refutation{firstAt: cmp.Or(r.firstAt, began), lastAt: began}
	}
	return r
}

func (r refutation) outlastsSilence(now time.Time) bool {
	return r.lastAt.Sub(r.firstAt) >= sureAfter && now.Sub(r.lastAt) < sureFor
}

// doubtList judges a list. One without any machine shows nothing by itself, so it shares the doubt of
// the other clusters with the same account, which may be nil.
func (c *Controller) doubtList(ctx context.Context, listing *Listing, earlier refutation, account *seam.Account) listDoubt {
	doubt := c.askMissingMachines(ctx, listing, earlier)
	switch {
	case doubt.ground != noDoubt:
		account.NoteDoubt(listing.BeganAt, doubt.isEvident())
	case len(listing.Machines) > 0:
		account.NoteMachine()
	default:
		if isDoubted, isEvident := account.IsDoubted(listing.BeganAt); isEvident {
			doubt.ground = othersDoubt
		} else if isDoubted {
			doubt.ground = votersUnheard
		}
	}
	return doubt
}

// askMissingMachines judges a list by the machines of this run.
func (c *Controller) askMissingMachines(ctx context.Context, listing *Listing, earlier refutation) listDoubt {
	if !c.checker.enabled() {
		return listDoubt{}
	}
	missing := c.driver.missingMachines(listing, c.deliver)
	b := c.takeVotes(ctx, &missing)
	lead := 2*(b.answered+b.unasked) - b.votes
	doubt := listDoubt{missing: len(missing.machines)}
	switch isTie := lead == 0 && b.votes > 0; {
	case isTie && missing.longestTrouble >= tieTime:
		return listDoubt{}
	case (isTie || lead > 0) && b.answered > b.unasked:
		doubt.ground = votersAnswer
	case isTie || lead > 0:
		doubt.ground = votersUnheard
	case doubt.missing >= machinesToBeSure && earlier.outlastsSilence(listing.BeganAt):
		doubt.ground = votersAnswered
		b.sample = cmp.Or(b.sample, &missing.machines[0])
	default:
		return listDoubt{}
	}
	if b.sample != nil && c.isKnownToProvider(ctx, *b.sample) {
		return listDoubt{} // The account is right, and only its list is incomplete.
	}
	return doubt
}

// A ballot has the results of the checks of some missing machines.
type ballot struct {
	votes    int
	answered int               // those that have passed a check
	unasked  int               // those that cannot be checked yet
	sample   *CheckNodeRequest // one that has answered, or nil
}

func (c *Controller) takeVotes(ctx context.Context, missing *missingMachines) (b ballot) {
	for voters := range slices.Chunk(missing.machines, maxVoters) {
		for i, err := range c.checkVoters(ctx, voters) {
			switch {
			case errors.Is(err, seam.ErrNoEvidence):
				continue
			case err == nil:
				b.answered++
				b.sample = &voters[i]
			case missing.mayBeUnheard && neverReachedNode(err) && !errors.Is(err, errNoChecker):
				b.unasked++
			}
			b.votes++
		}
		if b.votes >= maxVoters {
			break
		}
	}
	return b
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

	// longestTrouble is for how long one of them has been suspected. It is stored, so a restart does not renew it.
	longestTrouble time.Duration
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
		since := earliest(n.troubleSince(now), n.failedAt)
		missing.longestTrouble = max(missing.longestTrouble, time.Duration(now-since))
	}
	return missing
}

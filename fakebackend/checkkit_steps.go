// This file repeats calls until an attempt has taken a step, as a driver does.

package fakebackend

import (
	"slices"

	"github.com/swactor/provisioning"
)

// repeat makes a call until final accepts its outcome, and returns the last
// outcome. It returns false if the patience of the kit ran out or a call did
// not end properly. The latter is recorded as a failure.
func (k *kit) repeat(call func() outcome, final func(outcome) bool) (outcome, bool) {
	end := k.now().Add(k.subject.Patience)
	for wait := firstWait; ; wait = min(2*wait, provisioning.DefaultMaxDelay) {
		o := call()
		if !o.ok || final(o) {
			return o, o.ok
		}
		pause := max(wait, min(o.RetryAfter, provisioning.DefaultMaxRetryAfter))
		if k.now().Add(pause).After(end) {
			return o, false
		}
		k.sleep(pause)
	}
}

// repeatAll is repeat for several attempts at the same time, so that their settle
// times pass together. It returns the last outcome of each attempt.
func (k *kit) repeatAll(attempts []*attempt, begin func(*attempt) *pendingCall, final func(outcome) bool) map[*attempt]outcome {
	last, left := make(map[*attempt]outcome), slices.Clone(attempts)
	k.repeat(func() outcome {
		var calls []*pendingCall
		for _, a := range left {
			calls = append(calls, begin(a))
		}
		slowest, unfinished := outcome{ok: true}, left[:0]
		for i, a := range left {
			o := calls[i].end(atDeadline)
			if last[a] = o; !o.ok || final(o) {
				continue
			}
			unfinished = append(unfinished, a)
			if o.RetryAfter >= slowest.RetryAfter {
				slowest = o
			}
		}
		left = unfinished
		return slowest
	}, func(outcome) bool { return len(left) == 0 })
	return last
}

func succeeded(o outcome) bool { return o.is(provisioning.ClassNone) }

// settled reports whether a create has a final answer.
func settled(o outcome) bool {
	return o.is(provisioning.ClassNone, provisioning.ClassRejected, provisioning.ClassLeaseLost)
}

// rent creates the machine. It records a failure if it cannot.
func (a *attempt) rent() bool { return len(a.k.rentAll(a)) == 1 }

// rentAll creates the machines of several attempts and returns the attempts that
// have one. It records a failure for each other attempt.
func (k *kit) rentAll(attempts ...*attempt) (rented []*attempt) {
	last := k.repeatAll(attempts,
		func(a *attempt) *pendingCall { return a.beginCreate(atDeadline, false) },
		func(o outcome) bool { return o.is(provisioning.ClassNone, provisioning.ClassLeaseLost) })
	for _, a := range attempts {
		if o := last[a]; succeeded(o) {
			rented = append(rented, a)
		} else if o.ok {
			k.failAs(contract, "make sure that the subject can rent a machine and that Patience is long enough",
				"CreateLease for a new key did not succeed; the last result was %v", o)
		}
	}
	return rented
}

// reach creates the machine and waits for its endpoint.
func (a *attempt) reach() bool { return a.rent() && a.located() }

// located waits for the endpoint of a machine.
func (a *attempt) located() bool {
	if a.endpoint != nil {
		return true
	}
	o, _ := a.k.repeat(
		func() outcome { return a.lookup(atDeadline) },
		func(o outcome) bool { return a.endpoint != nil || o.is(provisioning.ClassLeaseLost) })
	switch {
	case a.endpoint != nil || !o.ok:
	case o.is(provisioning.ClassLeaseLost):
		a.k.failAs("B3", "return no endpoint and no error while a new machine may still be missing in the provider's answers, until the settle time since LastCreateAt is over",
			"LookupEndpoint of a new machine returned %v", o)
	default:
		a.k.failAs(contract, "make sure that the subject can boot a machine and that Patience is long enough",
			"LookupEndpoint found no endpoint; the last result was %v", o)
	}
	return a.endpoint != nil
}

// boot creates the machine and starts its bootstrap.
func (a *attempt) boot() bool { return a.reach() && a.begun() }

// begun starts the bootstrap of a machine that has an endpoint.
func (a *attempt) begun() bool {
	o, ok := a.k.repeat(
		func() outcome { return a.start(atDeadline) },
		func(o outcome) bool {
			return o.is(provisioning.ClassNone, provisioning.ClassRejected, provisioning.ClassLeaseLost)
		})
	if o.ok && !succeeded(o) {
		a.k.failAs(contract, "make sure that the subject can start a bootstrap and that Patience is long enough",
			"StartBootstrap did not succeed; the last result was %v", o)
	}
	return ok && succeeded(o)
}

// resolve finds out the outcome of a create, as the driver does for a node that
// it deletes.
func (a *attempt) resolve() (outcome, bool) {
	o := a.k.resolveAll(a)[a]
	return o, settled(o)
}

func (k *kit) resolveAll(attempts ...*attempt) map[*attempt]outcome {
	last := k.repeatAll(attempts, func(a *attempt) *pendingCall { return a.beginCreate(atDeadline, true) }, settled)
	for _, a := range attempts {
		if o := last[a]; o.ok && !settled(o) {
			k.failAs("B3", "after the settle time, return the lease of the machine or ErrNothingToAdopt",
				"an AdoptOnly CreateLease gave no final answer; the last result was %v", o)
		}
	}
	return last
}

// destroyed calls DestroyLease until the driver would consider the machine
// gone. Then it checks that the machine is gone (B6).
func (a *attempt) destroyed() bool {
	a.k.destroyAll(a)
	return a.over
}

// destroyAll is destroyed for several attempts. It also destroys machines that an
// attempt should not have.
func (k *kit) destroyAll(attempts ...*attempt) {
	for _, a := range attempts {
		lease := a.lease
		for _, a.lease = range a.leases {
			if a.lease != lease {
				k.repeat(func() outcome { return a.destroy(atDeadline) }, isDestroyed)
			}
		}
		a.lease, a.leases = lease, nil
	}
	last := k.repeatAll(attempts, func(a *attempt) *pendingCall { return a.beginDestroy(atDeadline) }, isDestroyed)
	for _, a := range attempts {
		if o := last[a]; isDestroyed(o) {
			a.gone(o)
		} else if o.ok {
			k.failAs("B6", "destroy the machine and then return nil: until then the driver repeats the call, and the machine is billed",
				"DestroyLease did not succeed; the last result was %v", o)
		}
	}
}

// gone checks that no machine is left after a destroy with outcome o (B6).
func (a *attempt) gone(o outcome) bool {
	if n, counted := a.live(); counted && n > 0 {
		a.k.failAs("B6", "return nil only once the machine is gone or irrevocably going; until then wait, or return an error and the driver retries",
			"DestroyLease returned %v with %s live", o, machines(n))
		return false
	}
	a.over = true
	return true
}

// drop tears the attempt down as the driver does: resolve, cancel, destroy.
func (a *attempt) drop() bool {
	if a.over || a.busy || a.lost {
		return a.over
	}
	if a.unresolved {
		if _, ok := a.resolve(); !ok {
			return false
		}
	}
	if a.session != "" {
		if o := a.cancel(atDeadline, a.session); !o.ok && a.busy { // a failed cancel does not stop the teardown
			return false
		}
		a.session = ""
	}
	if a.lease == "" && len(a.leases) > 0 {
		a.lease = a.leases[0]
	}
	if a.lease != "" {
		return a.destroyed()
	}
	a.over = true
	return true
}

// crowd creates machines in the group of the case, in addition to the first one,
// until there are two more than on a page or a create fails. (The provider may
// have few hosts.) It creates them concurrently in growing batches, and the last
// one alone, so that it is the newest.
func (k *kit) crowd(first *attempt) []*attempt {
	rented, next, full := []*attempt{first}, 1, false
	for size := 1; len(rented) <= k.page() && !full; size = min(2*size, k.page()+1-len(rented)) {
		batch := k.rentAtOnce(next, size)
		rented, next, full = append(rented, batch...), next+size, len(batch) < size
	}
	if full { // make room for the newest
		last := len(rented) - 1
		if last == 0 || !rented[last].drop() {
			return rented
		}
		rented = rented[:last]
	}
	return append(rented, k.rentAtOnce(next, 1)...)
}

// rentAtOnce creates machines for size slots of the group of the case
// concurrently and returns those it got. They share a group, because a backend
// may filter its list by run or by group.
func (k *kit) rentAtOnce(first, size int) (rented []*attempt) {
	batch := k.attemptsOf(k.id, provisioning.NodeGroupID(k.name), first, size, 1)
	var calls []*pendingCall
	for _, a := range batch {
		calls = append(calls, a.beginCreate(atDeadline, false))
	}
	for i, p := range calls {
		o := p.end(atDeadline)
		if o.Throttled { // a smaller crowd would fit on one page
			o, _ = k.repeat(func() outcome { return batch[i].create(atDeadline, false) }, func(o outcome) bool { return !o.Throttled })
		}
		if succeeded(o) {
			rented = append(rented, batch[i])
		}
	}
	return rented
}

// disperse destroys what crowd created. It marks the rest as lost. They are listed
// in the result and not tried again.
func (k *kit) disperse(rented []*attempt) {
	told := len(k.breaches)
	rented = slices.DeleteFunc(rented, func(a *attempt) bool { return a.over || a.busy })
	k.destroyAll(rented...)
	for _, a := range rented {
		a.lost = !a.over
	}
	k.breaches = k.breaches[:told]
}

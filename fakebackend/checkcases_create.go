// This file checks that a create rents one machine, however often it is repeated.

package fakebackend

import (
	"errors"
	"fmt"
	"maps"
	"slices"
	"time"

	"github.com/swactor/provisioning"
)

func checkWalk(k *kit) {
	a := k.attempt("", 0, 1)
	if a.boot() {
		a.drop()
	}
}

func checkCreateTwice(k *kit) {
	if a := k.attempt("", 0, 1); a.rent() {
		a.foundAgain(false)
	}
}

// foundAgain repeats the create of an existing machine. It records a failure if
// the answer is not that machine.
func (a *attempt) foundAgain(adoptOnly bool) {
	k, first, what := a.k, a.lease, "CreateLease"
	if adoptOnly {
		what = "an AdoptOnly CreateLease"
	}
	o, ok := k.repeat(func() outcome { return a.create(atDeadline, adoptOnly) }, settled)
	switch {
	case !o.ok:
	case !ok || !succeeded(o):
		k.fail("%s for a machine that exists returned %v", what, o)
	case o.Lease != first:
		k.fail("%s for a machine that exists returned another lease", what)
	default:
		if n, ok := a.live(); ok && n != 1 {
			k.fail("%s live after %s for a machine that exists", machines(n), what)
		}
	}
	a.lease, a.unresolved = first, false
}

func machines(n int) string {
	if n == 1 {
		return "1 machine"
	}
	return fmt.Sprintf("%d machines", n)
}

// cutCreates cancels the create of an attempt at each moment in cuts. It returns
// the attempts whose call has returned, and the outcomes.
func (k *kit) cutCreates() (attempts []*attempt, outcomes map[*attempt]outcome) {
	outcomes = make(map[*attempt]outcome)
	for i, cut := range cuts {
		a := k.attempt("", i, 1)
		if o := a.create(cut, false); o.ok {
			attempts, outcomes[a] = append(attempts, a), o
		}
	}
	return attempts, outcomes
}

func checkCutCreateThenRetry(k *kit) {
	attempts, outcomes := k.cutCreates()
	for _, a := range k.rentAll(attempts...) {
		if n, ok := a.live(); ok && n != 1 {
			k.fail("%s live after a create was cancelled (%v) and retried", machines(n), outcomes[a])
		}
	}
}

// checkAcceptedThenError lets the provider lose answers, which the backend
// notices. In other cases the driver loses them.
func checkAcceptedThenError(k *kit) {
	a := k.attempt("", 0, 1)
	k.subject.LoseAnswer(a.key, provisioning.CreateLease)
	o := a.create(atDeadline, false)
	if n, ok := a.live(); ok && n > 0 && a.lease == "" && o.is(provisioning.ClassRejected, provisioning.ClassLeaseLost) {
		k.failAs(contract, "return the provider's error without a class: Rejected and LeaseLost from a create say that no machine exists",
			"the provider carried out a create and answered with an error, and CreateLease returned %v with %s live", o, machines(n))
	}
	if !o.ok || !a.rent() {
		return
	}
	if n, ok := a.live(); ok && n != 1 {
		k.fail("%s live after a create was carried out, answered with an error and retried", machines(n))
	}
	k.subject.LoseAnswer(a.key, provisioning.DestroyLease)
	a.destroyed()
}

// checkCrowdedAccount looks for the oldest and the newest of many machines. One
// of them is on the last page, whatever the order of the list.
func checkCrowdedAccount(k *kit) {
	alone := k.attempt("-alone", 0, 1)
	if !alone.rent() {
		k.breaches = nil // other cases report this; do not go on with a thousand machines
		return
	}
	k.settle() // see what time alone does to one machine
	answers := alone.answers()
	if alone.busy || !alone.keptInView() {
		k.breaches = nil
		return
	}
	oldest := k.attempt("", 0, 1)
	if !oldest.rent() {
		return
	}
	rented := k.crowd(oldest)
	k.settle()
	for _, a := range []*attempt{oldest, rented[len(rented)-1]} {
		if a.over { // there is only one machine
			break
		}
		if answers && !a.answers() {
			if !a.busy {
				k.fail("LookupEndpoint found no endpoint of a machine in an account with many machines")
			}
			break
		}
		if !a.keptInView() {
			break
		}
	}
	k.disperse(rented)
}

// answers reports whether LookupEndpoint finds an endpoint of the machine.
func (a *attempt) answers() bool {
	found := func(o outcome) bool { return succeeded(o) && o.Endpoint != nil }
	o, _ := a.k.repeat(
		func() outcome { return a.lookup(atDeadline) },
		func(o outcome) bool { return found(o) || o.is(provisioning.ClassLeaseLost) })
	return found(o)
}

// keptInView repeats the create of an existing machine, with and without
// AdoptOnly, and then destroys it. It returns false after a failure.
func (a *attempt) keptInView() bool {
	for _, adoptOnly := range []bool{false, true} {
		if a.foundAgain(adoptOnly); len(a.k.breaches) > 0 {
			return false
		}
	}
	return a.destroyed()
}

func checkRetryLater(k *kit) {
	if a := k.attempt("", 0, 1); a.rent() {
		k.settle() // with Advance, retry an hour later
		a.foundAgain(false)
	}
}

func checkLateCreateThenAdopt(k *kit) {
	attempts, outcomes := k.cutCreates()
	maps.Copy(outcomes, k.resolveAll(slices.DeleteFunc(slices.Clone(attempts), func(a *attempt) bool { return !a.unresolved })...))
	k.destroyAll(slices.DeleteFunc(slices.Clone(attempts), func(a *attempt) bool { return a.lease == "" || a.busy })...)
	k.settle()
	for _, a := range attempts {
		if a.busy || a.unresolved || a.lease != "" && !a.over {
			continue // reported above
		}
		if n, ok := a.live(); ok && n > 0 {
			k.fail("%s live some time after a create was cancelled and its machine looked for; the final answer was %v", machines(n), outcomes[a])
		}
	}
}

func checkLateCreateThenDestroy(k *kit) {
	attempts, _ := k.cutCreates()
	attempts = k.rentAll(attempts...)
	k.destroyAll(attempts...)
	k.settle()
	for _, a := range attempts {
		if !a.over {
			continue // reported above
		}
		if n, ok := a.live(); ok && n > 0 {
			k.fail("%s live some time after a create was cancelled and retried, and its machine destroyed", machines(n))
		}
	}
}

// checkListLag retries a create after increasing delays. The answer to the
// first create was lost on the way to the driver, like that of a call that
// returns after its deadline.
func checkListLag(k *kit) {
	type retry struct {
		*attempt
		gap time.Duration
		outcome
	}
	control := k.attempt("", 0, 1)
	if !control.rent() {
		return
	}
	lease := control.lease
	var retries []retry
	for _, gap := range []time.Duration{0, 5 * time.Second, 30 * time.Second, 2 * time.Minute, 10 * time.Minute} {
		if k.subject.Advance == nil && gap > 0 && gap >= k.subject.Settle {
			break
		}
		for _, adoptOnly := range []bool{true, false} {
			a := k.attempt("", len(retries)+1, 1)
			if !a.rent() {
				return
			}
			a.lease, a.endpoint, a.unresolved = "", nil, true
			k.sleep(gap)
			o := a.create(atDeadline, adoptOnly)
			if !o.ok {
				return
			}
			retries = append(retries, retry{a, gap, o})
		}
	}
	k.settle()
	// If the backend makes this mistake after any delay, the lag of the list is
	// not the cause, and other cases report it.
	if o := control.create(atDeadline, false); succeeded(o) && o.Lease != lease {
		return
	}
	if n, ok := control.live(); ok && n > 1 {
		return
	}
	for _, r := range retries {
		if n, ok := r.live(); ok && n > 1 {
			k.fail("%s live after a create whose answer was lost and a retry %v later", machines(n), r.gap)
			return
		}
		if no := r.is(provisioning.ClassRejected, provisioning.ClassLeaseLost) && r.Lease == ""; no {
			if later, ok := r.resolve(); ok && succeeded(later) {
				k.fail("%v after a create whose answer was lost, a retry returned %v; later the machine was found", r.gap, r.outcome)
				return
			}
		}
	}
}

func checkAdoptAfterCreate(k *kit) {
	if a := k.attempt("", 0, 1); a.rent() {
		a.foundAgain(true)
	}
}

func checkAdoptOfNothing(k *kit) {
	a := k.attempt("", 0, 1)
	o := a.create(atDeadline, true)
	switch {
	case !o.ok:
	case succeeded(o):
		k.fail("an AdoptOnly CreateLease for a new key returned a lease")
	case o.is(provisioning.ClassAmbiguous, provisioning.ClassNotStarted) || errors.Is(o.err, provisioning.ErrNothingToAdopt):
		if n, ok := a.live(); ok && n > 0 {
			k.fail("%s live after an AdoptOnly CreateLease for a new key", machines(n))
		}
	default:
		k.fail("an AdoptOnly CreateLease for a new key returned %v", o)
	}
}

func checkAdoptAfterDestroy(k *kit) {
	a := k.attempt("", 0, 1)
	if !a.rent() || !a.destroyed() {
		return
	}
	a.lease = ""
	if o, _ := a.resolve(); o.ok {
		if n, ok := a.live(); ok && n > 0 {
			k.fail("%s live after an AdoptOnly CreateLease for a key whose machine was destroyed", machines(n))
		}
	}
}

func checkCreateAfterDestroy(k *kit) {
	a := k.attempt("", 0, 1)
	if !a.rent() || !a.destroyed() {
		return
	}
	a.lease = ""
	o, _ := k.repeat(func() outcome { return a.create(atDeadline, false) }, settled)
	if n, ok := a.live(); ok && n > 0 && a.lease == "" && !a.unresolved {
		k.fail("CreateLease for a key whose machine was destroyed returned %v with %s live", o, machines(n))
	}
	// After the case the kit destroys the lease if one was returned.
}

func checkSpentToken(k *kit) {
	a := k.attempt("", 0, 1)
	if !a.rent() || !a.destroyed() {
		return
	}
	a.lease = ""
	o, _ := k.repeat(func() outcome { return a.create(atDeadline, false) }, settled)
	if n, ok := a.live(); ok && n == 0 && succeeded(o) {
		k.fail("CreateLease for a key whose machine was destroyed returned a lease, but no machine is live")
	}
}

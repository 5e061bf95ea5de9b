// This file checks that a backend tells attempts apart, and how it names them.

package fakebackend

import (
	"strings"
	"time"

	"github.com/swactor/provisioning"
)

func checkNeighbours(k *kit) {
	// Names that are equal when joined or cut.
	attempts := []*attempt{
		k.attempt("", 1, 1),
		k.attempt("", 1, 11),
		k.attempt("", 10, 1),
		k.attempt("-1", 0, 1),
		k.attemptOf(k.id+"-"+provisioning.RunID(k.name), "1", 0, 1),
		k.attemptOf(k.id+"-2", provisioning.NodeGroupID(k.name), 1, 1),
		k.attempt("", 20, 1), // the longer name first
		k.attempt("", 2, 11),
		k.attempt("", 2, 1),
	}
	for i, a := range attempts {
		if !a.rent() {
			return
		}
		for _, other := range attempts[:i] {
			if a.lease == other.lease {
				k.fail("%s got the lease of %s", a, other)
				return
			}
		}
	}
	for _, victim := range []*attempt{attempts[0], attempts[6]} {
		if !victim.drop() {
			return
		}
		for _, a := range attempts {
			if n, ok := a.live(); ok && n != 1 && !a.over {
				k.fail("%s of %s live after the machine of %s was destroyed", machines(n), a, victim)
			}
		}
	}
}

func checkAdoptIsExact(k *kit) {
	first, second := k.attempt("", 0, 1), k.attempt("", 0, 2)
	if !first.rent() {
		return
	}
	if o := second.create(atDeadline, true); succeeded(o) && o.Lease == first.lease {
		k.fail("an AdoptOnly CreateLease of attempt 2 returned the lease of attempt 1")
		second.over = true
	}
}

func checkNameConflict(k *kit) {
	long := "-" + strings.Repeat("long", 50)
	attempts := []*attempt{
		k.attempt(long+"-a", 0, 1),
		k.attempt(long+"-b", 0, 1),
		k.attempt(long+"-b", 1, 1),
		k.attempt(long+"-b", 0, 2),
		k.attempt("-Large", 0, 1),
		k.attempt("-large", 0, 1),
		k.attempt("_é", 0, 1),
		k.attempt(".è", 0, 1),
	}
	holder := make(map[provisioning.ProviderLeaseID]*attempt)
	for _, a := range attempts {
		if !a.rent() {
			return
		}
		if other := holder[a.lease]; other != nil {
			k.fail("%s got the lease of %s", a, other)
			return
		}
		holder[a.lease] = a
	}
	for _, a := range attempts {
		if n, ok := a.live(); ok && n != 1 {
			k.fail("%s of %s live after all were created", machines(n), a)
		}
	}
}

// bootBoth boots two attempts of one slot. If apart is true, it destroys the
// first before it creates the second.
func (k *kit) bootBoth(apart bool) (first, second *attempt, ok bool) {
	first, second = k.attempt("", 0, 1), k.attempt("", 0, 2)
	if !first.boot() || apart && !first.destroyed() {
		return nil, nil, false
	}
	o, _ := k.repeat(func() outcome { return second.create(atDeadline, false) }, settled)
	if apart && o.is(provisioning.ClassLeaseLost) {
		k.fail("after attempt 1 of a slot was destroyed, CreateLease of attempt 2 returned %v", o)
		return nil, nil, false
	}
	if !o.ok || !second.boot() {
		return nil, nil, false
	}
	if first.lease == second.lease || first.session == second.session {
		k.fail("two attempts of a slot got the same lease or session")
		second.over = true // it has no machine or session of its own
		return nil, nil, false
	}
	return first, second, true
}

// adopts reports whether a repeated start returns the running session. If it
// does not, start-twice reports it, and repeating the start proves nothing
// here.
func (a *attempt) adopts() bool {
	session := a.session
	o, ok := a.k.repeat(func() outcome { return a.start(atDeadline) }, settled)
	return ok && succeeded(o) && o.Session == session
}

// untouched checks that an action on another attempt has not ended the machine
// of this attempt, or its session. It checks the session only if it was adopted
// before.
func (a *attempt) untouched(adopted bool, by string) {
	n, counted := a.live()
	_, over := a.seen.first(func(o provisioning.Observation) bool { return joined(o) || closed(o) })
	switch {
	case a.busy:
	case counted && n == 0:
		a.k.fail("the machine of %s is gone after %s", a, by)
	case adopted && over < 0 && !a.adopts() && !a.busy:
		a.k.fail("the bootstrap of %s ended after %s", a, by)
	}
}

func checkTwoAttempts(k *kit) {
	first, second, ok := k.bootBoth(false)
	if !ok {
		return
	}
	adopted := second.adopts()
	first.cancel(atDeadline, first.session)
	if first.busy || second.busy {
		return
	}
	second.untouched(adopted, "the session of attempt 1 was cancelled")
	if first.destroyed() {
		second.untouched(adopted, "the machine of attempt 1 was destroyed")
	}
}

func checkDestroySurplus(k *kit) {
	surplus, other, ok := k.bootBoth(false)
	if !ok {
		return
	}
	adopted, key := other.adopts(), surplus.key
	surplus.key = provisioning.ExternalKey{Run: key.Run, Node: "/orphans-0", Attempt: 3} // as the driver does
	surplus.creates, surplus.lastCreateAt = 0, time.Time{}
	o, _ := k.repeat(func() outcome { return surplus.destroy(atDeadline) }, isDestroyed)
	surplus.key = key
	if isDestroyed(o) && surplus.gone(o) {
		other.untouched(adopted, "the machine of another attempt was destroyed")
	}
}

func checkAddressReuse(k *kit) {
	first, second, ok := k.bootBoth(true)
	if !ok {
		return
	}
	adopted := second.adopts()
	found := func(o outcome) bool { return succeeded(o) && o.Endpoint != nil }
	o, ok := k.repeat(
		func() outcome { return first.lookup(atDeadline) },
		func(o outcome) bool {
			return found(o) || o.is(provisioning.ClassRejected, provisioning.ClassLeaseLost)
		})
	switch {
	case !o.ok:
	case found(o):
		k.fail("LookupEndpoint of a machine that is gone returned an endpoint")
	case !ok:
		k.failAs(contract, "return LeaseLost if the machine is gone: no endpoint means not yet, and the driver asks again",
			"LookupEndpoint of a machine that is gone never returned LeaseLost; the last result was %v", o)
	}
	if first.busy {
		return
	}
	if o := first.start(atDeadline); succeeded(o) {
		k.fail("StartBootstrap on a machine that is gone returned a session")
	}
	if !first.busy {
		first.cancel(atDeadline, first.session)
	}
	if !first.busy {
		first.destroy(atDeadline)
	}
	second.untouched(adopted, "calls for attempt 1, which was gone")
}

func checkAtOnce(k *kit) {
	var attempts []*attempt
	var calls []*pendingCall
	for i := range 4 {
		attempts = append(attempts, k.attempt("", i, 1))
	}
	for _, a := range attempts {
		calls = append(calls, a.beginCreate(atDeadline, false))
	}
	for _, p := range calls {
		p.end(atDeadline)
	}
	seen := make(map[provisioning.ProviderLeaseID]bool)
	for _, a := range attempts {
		if a.busy || a.lease == "" && !a.rent() {
			return
		}
		if seen[a.lease] {
			k.fail("concurrent creates of different slots returned the same lease")
			return
		}
		seen[a.lease] = true
	}
}

func checkNoSecrets(k *kit) {
	k.attempt("", 0, 1).boot() // the kit checks every name it gets
}

// This file checks DestroyLease.

package fakebackend

import (
	"time"

	"github.com/swactor/provisioning"
)

func checkDestroyTwice(k *kit) {
	a := k.attempt("", 0, 1)
	if !a.rent() || !a.destroyed() {
		return
	}
	again := func(what string) bool {
		o, ok := k.repeat(func() outcome { return a.destroy(atDeadline) }, succeeded)
		if o.ok && !ok {
			k.fail("DestroyLease of %s returned %v", what, o)
		}
		return ok
	}
	if again("a machine that is gone") {
		k.settle() // providers list a machine for a while after it is gone
		again("a machine that has been gone for a long time")
	}
}

func checkDestroyMeansGone(k *kit) {
	if a := k.attempt("", 0, 1); a.rent() {
		a.destroyed() // checks that the machine is gone, here without a bootstrap
	}
	if a := k.attempt("", 1, 1); a.boot() {
		a.destroyed()
	}
}

func checkDestroyEndsSession(k *kit) {
	a := k.attempt("", 0, 1)
	if !a.boot() || !a.destroyed() {
		return
	}
	// Observations in flight may still arrive.
	time.Sleep(20 * time.Millisecond)
	_, before := a.seen.first(joined)
	k.settle()
	if _, after := a.seen.first(joined); before < 0 && after >= 0 {
		k.fail("the node joined after DestroyLease had returned nil")
	}
}

// checkDestroyUnlisted destroys a machine that is on record, but not in the list.
func checkDestroyUnlisted(k *kit) {
	a := k.attempt("", 0, 1)
	if !a.rent() || !a.seesAll([]*attempt{a}) {
		return
	}
	key, creates, lastCreateAt := a.key, a.creates, a.lastCreateAt
	if k.subject.Unlist == nil {
		a.key = provisioning.ExternalKey{Run: key.Run + "-2", Node: "/orphans-0", Attempt: 3}
		a.creates, a.lastCreateAt = 0, time.Time{}
	} else if !a.unlisted() {
		return
	}
	o, ok := k.repeat(func() outcome { return a.destroy(atDeadline) }, isDestroyed)
	a.key, a.creates, a.lastCreateAt = key, creates, lastCreateAt
	if !o.ok {
		return
	}
	switch n, counted := a.live(); {
	case !counted:
	case n > 0:
		k.fail("DestroyLease did not destroy the machine of its Lease, which the list lacks; the last result was %v", o)
	case !ok:
		k.fail("DestroyLease of a machine that the list lacks did not succeed; the last result was %v", o)
	default:
		a.over = true
	}
}

// unlisted takes the machine out of the list. It records a failure if the machine stays
// there or no longer counts, because the case would then prove nothing.
func (a *attempt) unlisted() bool {
	const lesson = "fix Subject.Unlist: the case needs a machine that Live counts and the list lacks"
	k := a.k
	if err := k.subject.Unlist(a.key); err != nil {
		k.failAs(contract, lesson, "Subject.Unlist failed: %v", err)
		return false
	}
	var found map[provisioning.ProviderLeaseID]provisioning.Machine
	o, ok := k.repeat(func() (o outcome) {
		found, o = a.list(false)
		return o
	}, func(o outcome) bool {
		_, listed := found[a.lease]
		return succeeded(o) && !listed
	})
	if !ok {
		if o.ok {
			k.failAs(contract, lesson, "no list lacked the machine after Subject.Unlist; the last result was %v", o)
		}
		return false
	}
	n, counted := a.live()
	if counted && n == 0 {
		k.failAs(contract, lesson, "no machine is live after Subject.Unlist")
	}
	return counted && n > 0
}

// This file checks DestroyLease.

package fakebackend

import (
	"time"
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

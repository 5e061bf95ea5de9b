// This file checks the errors of a backend, also those of calls that are cut off.

package fakebackend

import (
	"errors"
	"time"

	"github.com/swactor/provisioning"
)

func checkCutCreate(k *kit) {
	for i, cut := range cuts {
		a := k.attempt("", i, 1)
		o := a.create(cut, false)
		if o.is(provisioning.ClassNotStarted) {
			a.resolve() // the driver would not look for the machine after NotStarted
			continue
		}
		if !o.ok || a.lease != "" || a.unresolved {
			continue
		}
		if n, ok := a.live(); ok && n > 0 {
			k.fail("a CreateLease whose ctx was cancelled returned %v with %s live", o, machines(n))
		}
	}
}

// checkCutOthers checks only that calls return. The destroy comes last, because
// it may succeed although it was cancelled.
func checkCutOthers(k *kit) {
	a := k.attempt("", 0, 1)
	if !a.boot() {
		return
	}
	for _, call := range []func(cut time.Duration) outcome{
		a.lookup,
		a.start,
		func(cut time.Duration) outcome { return a.converge(cut, a.session, "check") },
		func(cut time.Duration) outcome { return a.cancel(cut, a.session) },
		a.destroy,
	} {
		for _, cut := range cuts {
			o := call(cut)
			if a.busy {
				return
			}
			if o.Kind == provisioning.DestroyLease && succeeded(o) {
				a.gone(o)
				return
			}
		}
	}
}

// checkErrorClasses cancels calls for a machine that exists.
func checkErrorClasses(k *kit) {
	a := k.attempt("", 0, 1)
	if !a.boot() {
		return
	}
	for _, call := range []func(cut time.Duration) outcome{
		func(cut time.Duration) outcome { return a.create(cut, false) },
		func(cut time.Duration) outcome { return a.create(cut, true) },
		a.lookup,
		a.start,
		func(cut time.Duration) outcome { return a.converge(cut, a.session, "check") },
		func(cut time.Duration) outcome { return a.cancel(cut, a.session) },
	} {
		for _, cut := range cuts {
			o := call(cut)
			if a.busy {
				return
			}
			nothing := o.Kind == provisioning.CreateLease && o.is(provisioning.ClassRejected) &&
				!errors.Is(o.err, provisioning.ErrNothingToAdopt) // the cases of B4 check this
			if nothing || o.is(provisioning.ClassLeaseLost) {
				k.fail("a cancelled %v for a machine that exists returned %v", o.Kind, o)
				break // the next cut would fail in the same way
			}
		}
	}
}

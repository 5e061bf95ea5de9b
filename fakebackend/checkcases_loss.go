// This file checks how a backend reports a dead machine.

package fakebackend

import (
	"github.com/swactor/provisioning"
)

// checkDeadMachine ends a machine without a call of the backend.
func checkDeadMachine(k *kit) {
	a, lists := k.attempt("", 0, 1), isA[provisioning.Lister](k.subject.Backend)
	if !a.reach() || lists && !a.seesAll([]*attempt{a}) {
		return
	}
	if !a.killed() {
		return
	}
	if lists {
		var found map[provisioning.ProviderLeaseID]provisioning.Machine
		o, ok := k.repeat(func() (o outcome) {
			found, o = a.list(false)
			return o
		}, func(o outcome) bool {
			m, listed := found[a.lease]
			return succeeded(o) && (!listed || m.Dead)
		})
		if o.ok && !ok {
			k.fail("ListMachines returned a machine that has ended, and not as dead; the last result was %v", o)
		}
		if !ok {
			return
		}
	}
	o, ok := k.repeat(func() outcome { return a.lookup(atDeadline) },
		func(o outcome) bool { return o.is(provisioning.ClassRejected, provisioning.ClassLeaseLost) })
	if o.ok && !ok {
		k.failAs(contract, "look at the state of the machine, and return LeaseLost if it has ended",
			"LookupEndpoint of a machine that has ended never returned LeaseLost; the last result was %v", o)
	}
	if !ok {
		return
	}
	lease := a.lease
	for _, adoptOnly := range []bool{true, false} {
		if n, counted := a.live(); !counted || n == 0 { // the provider has destroyed it
			break
		}
		o, _ := k.repeat(func() outcome { return a.create(atDeadline, adoptOnly) }, settled)
		if o.ok && o.Lease != lease {
			k.failAs("B11", "look also for machines that have ended, and return the lease, alone or with LeaseLostWith: the driver destroys only what it knows",
				"CreateLease with AdoptOnly %t did not return the lease of a machine that has ended and is billed; the result was %v", adoptOnly, o)
		}
		if o.Lease != lease {
			return
		}
	}
	a.destroyed()
}

// killed ends the machine without a call of the backend.
func (a *attempt) killed() bool {
	err := a.k.subject.Kill(a.key)
	if err != nil {
		a.k.failAs(contract, "fix Subject.Kill: the case needs a machine that has ended", "Subject.Kill failed: %v", err)
	}
	return err == nil
}

// checkNodeLost ends the machine of a node that is ready.
func checkNodeLost(k *kit) {
	a := k.attempt("", 0, 1)
	if !a.boot() {
		return
	}
	join, ok := a.joins()
	if !ok || !succeeded(a.converged(a.session, join.Swactor)) || !a.killed() {
		return // converge-again reports a failed convergence
	}
	if _, place := a.awaitEvent(func(o provisioning.Observation) bool { return o.Kind == provisioning.NodeLost }); place < 0 {
		k.fail("the machine of a ready node has ended, and no NodeLost was reported within Subject.Patience")
	}
}

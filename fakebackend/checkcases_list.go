// This file checks ListMachines.

package fakebackend

import (
	"time"

	"github.com/swactor/provisioning"
)

// checkListWhole lists many machines of one run.
func checkListWhole(k *kit) {
	first := k.attempt("", 0, 1)
	if !first.rent() {
		return
	}
	rented := k.crowd(first)
	defer func() { k.disperse(rented) }()
	held := make(map[provisioning.ProviderLeaseID]bool)
	for _, a := range rented {
		if n, counted := a.live(); counted && n == 0 || held[a.lease] {
			return // other cases report that attempts affect each other
		}
		held[a.lease] = true
	}
	if !first.seesAll(rented) {
		return
	}
	found, o := first.list(true)
	if succeeded(o) && len(found) < len(rented) {
		k.fail("ListMachines yielded %d of %s and no error after its ctx was cancelled", len(found), machines(len(rented)))
	}
}

// seesAll waits until the list of the run has the machines of all those attempts,
// and checks what it says about them.
func (a *attempt) seesAll(attempts []*attempt) bool {
	k, missing := a.k, 0
	if len(k.breaches) > 0 { // the list may be right
		return false
	}
	var found map[provisioning.ProviderLeaseID]provisioning.Machine
	o, ok := k.repeat(func() (o outcome) {
		found, o = a.list(false)
		return o
	}, func(o outcome) bool {
		missing = 0
		for _, other := range attempts {
			if _, listed := found[other.lease]; !listed {
				missing++
			}
		}
		return succeeded(o) && missing == 0
	})
	if !ok {
		if succeeded(o) {
			k.fail("ListMachines left out %d of %s and yielded no error", missing, machines(len(attempts)))
		} else if o.ok {
			k.fail("ListMachines did not succeed; the last result was %v", o)
		}
		return false
	}
	for _, other := range attempts {
		switch m := found[other.lease]; {
		case m.Key != other.key && m.Key != (provisioning.ExternalKey{}):
			k.failAs(k.rule, "return exactly the ExternalKey of the create, or none: a machine with the key of another attempt is destroyed",
				"ListMachines returned the machine of %s with another key", other)
			return false
		case m.Dead:
			k.failAs(k.rule, "set Dead only if the machine will never work again: it is destroyed at once", "ListMachines returned the new machine of %s as dead", other)
			return false
		}
	}
	return true
}

func checkListOwnRun(k *kit) {
	a, other := k.attempt("", 0, 1), k.attemptOf(k.id+"-2", provisioning.NodeGroupID(k.name), 0, 1)
	if !a.rent() || !other.rent() || a.lease == other.lease || !other.seesAll([]*attempt{other}) || !a.seesAll([]*attempt{a}) {
		return
	}
	for _, pair := range [][2]*attempt{{a, other}, {other, a}} {
		if found, o := pair[0].list(false); succeeded(o) {
			if _, listed := found[pair[1].lease]; listed {
				k.fail("the list of a run has a machine of another run")
				return
			}
		}
	}
}

func checkListGone(k *kit) {
	a := k.attempt("", 0, 1)
	if !a.rent() || !a.seesAll([]*attempt{a}) || !a.destroyed() {
		return
	}
	if !k.await(min(k.subject.Patience, provisioning.DefaultSettleTime), 10*time.Second, nil, func() bool {
		found, o := a.list(false)
		_, listed := found[a.lease]
		return !o.ok || succeeded(o) && !listed
	}) {
		k.fail("the list has a machine that was destroyed")
	}
}

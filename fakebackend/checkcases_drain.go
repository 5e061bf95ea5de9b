// This file checks DrainNode.

package fakebackend

import (
	"github.com/swactor/provisioning"
)

func checkDrainIdle(k *kit) {
	a := k.attempt("", 0, 1)
	if !a.boot() {
		return
	}
	if _, ok := a.joins(); !ok {
		return
	}
	for range 2 {
		if !a.idles() {
			return
		}
	}
	if n, ok := a.live(); ok && n != 1 {
		k.fail("%s live after DrainNode", machines(n))
	}
	if !a.destroyed() {
		return
	}
	if o, ok := a.drain(); o.ok && (!ok || o.Working) {
		k.fail("DrainNode returned %v for a machine that is gone", o)
	}
}

// idles drains the node until no work is left.
func (a *attempt) idles() bool {
	end := a.k.now().Add(a.k.subject.Patience)
	for {
		o, ok := a.drain()
		switch {
		case !o.ok:
			return false
		case ok && succeeded(o) && !o.Working:
			return true
		case !ok || !succeeded(o) || a.k.now().After(end):
			a.k.fail("DrainNode returned %v for a node without work", o)
			return false
		}
		a.k.sleep(provisioning.DefaultMaxDelay)
	}
}

func checkDrainBusy(k *kit) {
	a := k.attempt("", 0, 1)
	if !a.boot() {
		return
	}
	if _, ok := a.joins(); !ok {
		return
	}
	a.finishesWork()
}

func checkDrainUnjoined(k *kit) {
	unstarted, booting := k.attempt("", 0, 1), k.attempt("", 1, 2)
	booting.unheard = true
	if unstarted.reach() && unstarted.idles() && booting.boot() {
		booting.idles()
	}
}

func checkDrainOrphan(k *kit) {
	a := k.attempt("", 0, 1)
	if !a.boot() {
		return
	}
	if _, ok := a.joins(); !ok {
		return
	}
	whole := a.spec
	defer func() { a.spec = whole }()
	const orphans = "/orphans" // the group that the driver puts them in
	a.spec = provisioning.LogicalNodeSpec{RunID: whole.RunID, GroupID: orphans, Node: provisioning.NewLogicalNodeID(orphans, 0),
		Provider: whole.Provider, Shape: provisioning.NodeShape{Region: whole.Shape.Region}}
	a.unheard, a.endpoint = true, nil
	if a.located() {
		a.finishesWork()
	}
}

// work gives the node work, and returns the function that ends it.
func (a *attempt) work() (end func(), ok bool) {
	end, err := a.k.subject.Work(a.key)
	if err != nil {
		a.k.failAs(contract, "fix Subject.Work: the case needs a node that works", "Subject.Work failed: %v", err)
	}
	return end, err == nil
}

// finishesWork gives the node work, and expects a drain to wait for it.
func (a *attempt) finishesWork() {
	k := a.k
	end, ok := a.work()
	if !ok {
		return
	}
	for range 2 {
		if o, _ := a.drain(); o.ok && !o.Working {
			k.fail("DrainNode returned %v for a node that works", o)
			end()
			return
		}
	}
	if more, err := k.subject.Work(a.key); err == nil {
		k.fail("the node took new work after DrainNode")
		more()
	}
	end()
	a.idles()
}

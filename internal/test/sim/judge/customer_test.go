//go:build proof

// This file has the other customers of a manager, who come, change their clusters and leave. Their groups have the names of
// the judged ones, and their programs have the same files. Their machines have no trouble but that of the service and the provider.

package judge

import (
	"fmt"
	"slices"
	"testing/fstest"
	"time"

	"github.com/swactor/provisioning"
	"github.com/swactor/provisioning/clusters"
	"github.com/swactor/provisioning/members"
)

// customerNames sort on both sides of judgedName, and one is a prefix of another. The first two are there from the start.
var customerNames = []string{"acme", "zeta", "acme2"}

// These are the steps that a story gets.
const (
	arrivingCustomer  incident = "customer that comes"
	changedCustomer   incident = "change of a customer"
	leavingCustomer   incident = "customer that leaves"
	killedForCustomer incident = "kill in the request of a customer"
	restoredCustomers incident = "restore across the requests of customers"
)

// reusedName is counted in verdict.seen.
const reusedName incident = "customer that gets the name of a deleted cluster"

var customerIncidents = incidents{
	arrivingCustomer:  (*world).welcome,
	changedCustomer:   (*world).changeCustomer,
	leavingCustomer:   (*world).dismissCustomer,
	killedForCustomer: (*world).killInRequest,
	restoredCustomers: (*world).restoreAcrossRequests,
}

// A customer has one cluster, with some workers and perhaps a database that they need.
type customer struct {
	name   string
	number int // among all customers of the story
	cameAt time.Duration

	hasDatabase             bool
	workers, image, program int
	hasLeft                 bool

	run                      provisioning.RunID // empty until the operator has seen it
	revision, storedRevision int
	toldTo                   *process // the last that has got the Spec
	isDeleted                bool     // the manager has acknowledged that
	isForgotten              bool     // a restored store may lack the cluster
}

const customerMembers = 3

func (c *customer) String() string { return fmt.Sprintf("%s (%d)", c.name, c.number) }

func (c *customer) imageName() string { return fmt.Sprint("customer", c.image) }

// command names the customer too, so that a machine notices the program of another.
func (c *customer) command() string { return fmt.Sprintf("customer%d-program%d", c.number, c.program) }

func (c *customer) spec(d defect) clusters.Spec {
	program := &members.Program{Commands: members.Commands{Command: []string{c.command()}, Health: []string{"check"}},
		Files: fstest.MapFS{"version": {Data: fmt.Append(nil, c.program)}}}
	workers := clusters.Group{Machines: provisioning.NodeGroupSpec{Count: c.workers, Shape: provisioning.NodeShape{Image: c.imageName()}},
		Members: members.Group{Program: program}}
	if d == shrinksCustomers && c.revision > 1 {
		workers.Machines.Count--
	}
	groups := clusters.Groups{}
	if c.hasDatabase {
		workers.Members.Needs = []provisioning.NodeGroupID{provisioning.NodeGroupID(quorumRole)}
		groups[provisioning.NodeGroupID(quorumRole)] = clusters.Group{Members: members.Group{Membership: members.Quorum, Program: program},
			Machines: provisioning.NodeGroupSpec{Count: customerMembers, Shape: provisioning.NodeShape{Image: "database"}}}
	}
	groups[provisioning.NodeGroupID(workerRole)] = workers
	return clusters.Spec{Groups: groups}
}

// customerNamed returns the last customer that has had a name, or nil.
func (w *world) customerNamed(name string) *customer {
	for _, c := range slices.Backward(w.desk.customers) {
		if c.name == name {
			return c
		}
	}
	return nil
}

// customerOf returns the customer of a run, even if the operator has yet to see it.
func (w *world) customerOf(name string, run provisioning.RunID) *customer {
	if i := slices.IndexFunc(w.desk.customers, func(c *customer) bool { return c.run == run }); i >= 0 {
		return w.desk.customers[i]
	}
	return w.customerNamed(name)
}

func (w *world) presentCustomers() []*customer {
	return slices.DeleteFunc(slices.Clone(w.desk.customers), func(c *customer) bool { return c.hasLeft })
}

func (w *world) openCustomers() {
	w.welcome(step{})
	w.welcome(step{pick: 1})
}

// welcome takes the first name that is free, and that is not in use at the provider.
func (w *world) welcome(s step) bool {
	for _, name := range customerNames {
		last := w.customerNamed(name)
		if last != nil && (!last.isDeleted || w.desk.hasGuests(last) || w.estates[last.run].hasRemains()) {
			continue
		}
		if last != nil {
			w.verdict.seen[reusedName]++
		}
		c := &customer{name: name, number: len(w.desk.customers), cameAt: w.now, hasDatabase: s.pick%2 == 0, workers: 1, revision: 1}
		w.desk.customers = append(w.desk.customers, c)
		w.noteRequestOf(c, "comes")
		return true
	}
	return false
}

func (w *world) pickCustomer(s step) *customer {
	if present := w.presentCustomers(); len(present) > 0 {
		return present[s.pick%len(present)]
	}
	return nil
}

func (w *world) changeCustomer(s step) bool {
	c := w.pickCustomer(s)
	if c == nil {
		return false
	}
	switch c.revision++; s.pick % 3 {
	case 0:
		c.workers = 3 - c.workers
	case 1:
		c.image++
	default:
		c.program++
	}
	for _, g := range w.desk.guests {
		g.dismissed = g.dismissed || !g.isAsWanted()
	}
	w.noteRequestOf(c, fmt.Sprintf("wants %d workers with %s and %s", c.workers, c.imageName(), c.command()))
	return true
}

func (w *world) dismissCustomer(s step) bool {
	c := w.pickCustomer(s)
	if c == nil {
		return false
	}
	c.hasLeft = true
	w.noteRequestOf(c, "leaves")
	return true
}

// noteRequestOf lets the next kill count the records of a customer, if killInRequest has asked for that.
func (w *world) noteRequestOf(c *customer, what string) {
	w.logf("%v %s", c, what)
	if p := w.process; p != nil && p.fusedFor == "" {
		p.fusedFor = c.name
	}
}

// killInRequest ends the process within the next few records of a customer who comes, changes or leaves.
func (w *world) killInRequest(s step) bool {
	p := w.process
	if p == nil {
		return false
	}
	p.fusedFor = ""
	if !([]func(step) bool{w.welcome, w.changeCustomer, w.dismissCustomer})[s.pick/3%3](s) {
		p.fusedFor = judgedName
		return false
	}
	return w.kill(step{pick: s.pick / 9 % 12, lasts: s.lasts})
}

// restoreAcrossRequests takes a backup, and puts it back after one customer has come, one has changed and one has left. A task
// could run again after that, so its stories have no such restore.
func (w *world) restoreAcrossRequests(s step) bool {
	if w.hasTask() || len(w.records) == 0 {
		return false
	}
	w.restore(step{lasts: s.lasts + 2*time.Minute})
	w.dismissCustomer(s)
	w.changeCustomer(s)
	w.welcome(s)
	return true
}

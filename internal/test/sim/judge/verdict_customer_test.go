//go:build proof

// This file says what the other customers of a manager would not accept, whatever happens to the judged cluster.

package judge

import (
	"errors"
	"fmt"
	"maps"
	"slices"
	"strings"
	"time"

	"github.com/swactor/provisioning/clusters"
	conditions "github.com/swactor/provisioning/condition"
	"github.com/swactor/provisioning/internal/supervise/scriptmodel"
)

const (
	lostCustomerMachine offence = "machines of another customer ended without a reason"
	lostCustomerDisk    offence = "databases of another customer that lose a disk"
	mixedCustomers      offence = "machines that get the addresses or the program of another cluster"
	restlessCustomer    offence = "clusters of another customer that do not come to rest"
	leftRecords         offence = "records that outlast their cluster"
)

// These are counted in verdict.seen.
const (
	customerDrain   incident = "working machine that is given back for a customer who stays"
	customerRestart incident = "restart of a command of another customer for its program"
)

// customerRestTime limits the wait for the other customers, once all trouble has ended.
const customerRestTime = 2 * time.Hour

func (g *guest) isAsWanted() bool {
	if g.role == quorumRole {
		return g.slot < customerMembers
	}
	return g.slot < g.owner.workers && g.image.name == g.owner.imageName()
}

// mayEnd reports whether the customer or a restore has given a reason. A machine that has never been heard to work may have
// run out of its time to boot.
func (g *guest) mayEnd() bool {
	return g.owner.hasLeft || g.dismissed || !g.heard || g.forgotten && g.role != quorumRole
}

func (w *world) judgeGuestRent(g *guest) {
	g.dismissed = !g.isAsWanted()
	isInSlot := func(other *guest) bool {
		return other.owner == g.owner && other.key.Node == g.key.Node && other.health != gone && !other.forgotten
	}
	if slices.ContainsFunc(w.desk.guests, isInSlot) {
		w.charge(rentedTwice, "%v is the second machine of its slot", g)
	}
}

// judgeGuestEnd is called for each order or call that ends a guest.
func (w *world) judgeGuestEnd(g *guest, how string) {
	w.logf("%v %s", g, how)
	if g.isSick && !g.stopped && g.isAsWanted() && !g.owner.hasLeft {
		w.verdict.seen[replacedAccused]++
	}
	if g.model.Ready && w.wasSeenUp(g) && !g.stopped && w.reachable(g.machine) {
		w.judgeHookedStop(g.machine, g.role == quorumRole)
	}
	switch {
	case g.mayEnd():
		if g.heard && !g.stopped && !g.owner.hasLeft {
			w.verdict.seen[customerDrain]++
		}
	case g.role == quorumRole:
		w.charge(lostCustomerDisk, "%v %s", g, how)
	default:
		w.charge(lostCustomerMachine, "%v %s", g, how)
	}
}

func (w *world) judgeGuestList(g *guest) {
	for line := range strings.Lines(g.model.List) {
		if host := strings.Fields(line)[3]; !strings.HasPrefix(host, fmt.Sprintf("c%d-", g.owner.number)) {
			w.charge(mixedCustomers, "%v has the address %s in its list", g, host)
		}
	}
}

func (w *world) judgeGuestStart(g *guest) {
	w.logf("%v starts %s", g, g.program)
	if !strings.HasPrefix(g.program, fmt.Sprintf("customer%d-", g.owner.number)) {
		w.charge(mixedCustomers, "%v starts %q", g, g.program)
	}
	hasData := func(other *guest) bool { return other.owner == g.owner && other.role == quorumRole && other.heard }
	if g.role == quorumRole && g.model.IsFounding() && g.model.Served && slices.ContainsFunc(w.desk.guests, hasData) {
		w.charge(foundedTwice, "%v is a founder again", g)
	}
}

// judgeGuestStop allows a restart only for another program, or for new addresses.
func (w *world) judgeGuestStop(g *guest, why scriptmodel.Action) {
	switch {
	case g.model.HasNewRelease() && g.fetched != g.program:
		w.verdict.seen[customerRestart]++
	case why == scriptmodel.StopOnOrder && !g.mayEnd():
		w.charge(stoppedCommand, "%v is told to stop %s", g, g.program)
	}
}

// whyRestless returns what a customer still lacks, or "".
func (w *world) whyRestless(c *customer) string {
	if !w.serves() {
		return "the service is down"
	}
	shown, err := w.process.manager.Get(c.name)
	own := slices.DeleteFunc(slices.Clone(w.desk.guests), func(g *guest) bool { return g.owner != c || g.isHidden })
	wanted := c.workers
	if c.hasDatabase {
		wanted += customerMembers
	}
	works := func(g *guest) bool {
		return g.isAsWanted() && g.model.Running && !g.stopped && !g.isSick && g.program == c.command()
	}
	switch {
	case w.isLeftBehind(c):
		return "the store lacks it, and it has yet to be finalized"
	case c.hasLeft && len(own) == 0 && (errors.Is(err, clusters.ErrNotFound) || w.customerNamed(c.name) != c):
	case c.hasLeft, len(own) != wanted, slices.ContainsFunc(own, func(g *guest) bool { return !works(g) }), shown.Condition.State != conditions.Ready:
		return fmt.Sprintf("it has %v, and is %s: %s", own, shown.Condition.State, shown.Condition.Message)
	}
	return ""
}

func (w *world) awaitCustomers() {
	isRestless := func(c *customer) bool { return w.whyRestless(c) != "" }
	for end := w.now + customerRestTime; w.now < end && slices.ContainsFunc(w.desk.customers, isRestless); {
		w.run(time.Minute)
	}
	for _, c := range w.desk.customers {
		if why := w.whyRestless(c); why != "" {
			w.charge(restlessCustomer, "%v: %s", c, why)
		}
	}
}

// closeCustomers follows the deletion of the judged cluster. The others have to be as wanted, and then they leave too.
func (w *world) closeCustomers() {
	if len(w.verdict.counts) > 0 { // the story has failed already, and the wait is long
		return
	}
	w.awaitCustomers()
	for w.dismissCustomer(step{}) {
	}
	w.operate()
	w.awaitCustomers()
	w.judgeRemains()
	for _, g := range w.desk.guests {
		w.charge(leakedMachine, "%v is left after its deletion", g)
	}
	for _, m := range w.witnesses {
		w.charge(leakedMachine, "%v is left after the last deletion", m)
	}
	for _, key := range slices.Sorted(maps.Keys(w.records)) {
		if strings.HasPrefix(key, "cluster/") {
			w.charge(leftRecords, "the store still has %s", key)
		}
	}
}

// Package ledger accounts for the machines: it logs the events, adds the name of its agent to each line about a
// machine, and counts the time for which machines are billed.
//
// It only watches a controller, and never changes one.
package ledger

import (
	"cmp"
	"sync"
	"time"

	"github.com/prometheus/client_golang/prometheus"

	"github.com/swactor/provisioning"
	"github.com/swactor/provisioning/internal/core"
	"github.com/swactor/provisioning/internal/core/lifecycle"
	"github.com/swactor/provisioning/internal/scaling/registration"
)

var machineSeconds = prometheus.NewDesc("provisioning_machine_seconds_total",
	"Time for which machines were billed while this process led, including those that still are.", []string{"group", "alternative"}, nil)

// Ledger follows the machines of one controller after the other. The zero value is ready to use, and its
// methods are safe for concurrent use.
type Ledger struct {
	// Omits chooses events that are not logged. It may be nil. Set it before the first event.
	Omits func(provisioning.Event) bool

	mu         sync.Mutex
	controller *provisioning.Controller // nil between two terms
	machines   map[provisioning.ExternalKey]billedMachine
	// agents remembers the names of agents. Slurm lends a name to the next machine, and a scaler forgets all names when
	// it stops. Both can happen before the provider has confirmed the destroy.
	agents  map[provisioning.ExternalKey]string
	seconds map[account]float64

	reclaimed []provisioning.Event // by a forced teardown, and not logged yet
}

// account has the labels of machineSeconds.
type account struct {
	group       provisioning.NodeGroupID
	alternative string
}

type billedMachine struct {
	account
	lease     provisioning.ProviderLeaseID
	countedTo time.Time
}

// Open takes over the machines that a controller has found in its store. Call it before that runs.
func (l *Ledger) Open(c *provisioning.Controller, groups []provisioning.NodeGroupSpec) {
	machines, agents := make(map[provisioning.ExternalKey]billedMachine), make(map[provisioning.ExternalKey]string)
	for _, slot := range c.Billed() {
		if n := lifecycle.InSlot(c.Driver(), slot.Key.Node); slot.Lease != "" && n.Machine.Lease == slot.Lease { // an orphan has no account
			machines[slot.Key] = billedMachine{account{n.Group, n.Machine.Alternative}, slot.Lease, time.Now()}
		}
	}
	for _, g := range c.Status().Groups { // the first pass may end a machine before its scaler has read these
		for _, agent := range registration.Agents(c, g.Group) {
			if machines[agent.Key].lease != "" {
				agents[agent.Key] = agent.Name
			}
		}
	}
	l.mu.Lock()
	defer l.mu.Unlock()
	l.controller, l.machines, l.agents = c, machines, agents
	if l.seconds == nil {
		l.seconds = make(map[account]float64)
	}
	for _, g := range groups { // increase() misses the first value of a series, so each begins with 0
		if len(g.Capacity.Alternatives) == 0 {
			l.seconds[account{group: g.GroupID}] += 0
		}
		for _, a := range g.Capacity.Alternatives {
			l.seconds[account{g.GroupID, a.Name}] += 0
		}
	}
}

// Close stops the count, because another process may lead from now on. Call it after the controller is closed.
func (l *Ledger) Close() {
	l.mu.Lock()
	defer l.mu.Unlock()
	l.countAll()
	l.controller, l.machines, l.agents = nil, nil, nil
}

// Record counts an event and logs it. A command that tells its own story passes that as instead, which then gets all
// events. The line that ends a machine is logged in any case.
func (l *Ledger) Record(e provisioning.Event, instead func(provisioning.Event)) {
	var agent string
	if e.Rental != nil {
		agent, e.Reason = l.follow(e), l.reasonOf(e)
	}
	isOmitted := instead != nil || l.Omits != nil && l.Omits(e)
	if !isOmitted || e.Kind == provisioning.EventMachineGone {
		logEvent(e, l.haltedGroup(e), agent)
	}
	if instead != nil {
		instead(e)
	}
}

// follow takes an event about a machine, and returns the name of its agent, or "".
func (l *Ledger) follow(e provisioning.Event) (agent string) {
	r := e.Rental
	agent = l.askForAgent(r)
	l.mu.Lock()
	defer l.mu.Unlock()
	if e.Kind == provisioning.EventMachineGone {
		l.forgetReclaimed(r)
	}
	if l.controller == nil { // a pass has outlasted Close
		return agent
	}
	if e.Kind == provisioning.EventMachineRented {
		l.machines[r.Key] = billedMachine{account{r.Group, e.Alternative}, r.Lease, time.Now().Add(-r.Billed)}
	}
	if l.machines[r.Key].lease != r.Lease { // an orphan, which may have the key of a machine that works
		return agent
	}
	if agent == "" {
		agent = l.agents[r.Key]
	}
	l.agents[r.Key] = agent
	if e.Kind == provisioning.EventMachineGone {
		l.count(r.Key)
		delete(l.machines, r.Key)
		delete(l.agents, r.Key)
	}
	return agent
}

// current returns nil between two terms. Callers ask the controller without the lock, so a scrape never waits for a scaler.
func (l *Ledger) current() *provisioning.Controller {
	l.mu.Lock()
	defer l.mu.Unlock()
	return l.controller
}

// haltedGroup returns the zero value unless the event is the halt of a rollout.
func (l *Ledger) haltedGroup(e provisioning.Event) provisioning.GroupStatus {
	c := l.current()
	if c == nil || e.Kind != provisioning.EventRolloutHalted {
		return provisioning.GroupStatus{}
	}
	return c.Driver().StatusOf(e.Group)
}

// tenantOf returns nil between two terms.
func (l *Ledger) tenantOf(r *provisioning.Rental) provisioning.Tenant {
	c := l.current()
	if c == nil {
		return nil
	}
	return c.Tenant(r.Group)
}

func (l *Ledger) askForAgent(r *provisioning.Rental) string {
	scaler, ok := core.As[core.AgentNamer](l.tenantOf(r))
	if !ok {
		return ""
	}
	return scaler.AgentName(r.Key)
}

// reasonOf returns the reason of an event about a machine. Only a scaler knows why it has released a slot.
func (l *Ledger) reasonOf(e provisioning.Event) string {
	if e.Kind != provisioning.EventDeleting || e.Leaving != "undesired" {
		return e.Reason
	}
	scaler, ok := core.As[core.Releaser](l.tenantOf(e.Rental))
	if !ok {
		return e.Reason
	}
	return cmp.Or(scaler.WhyReleased(e.Rental.Key), e.Reason)
}

// count adds the time of a machine until now to its account. The caller holds mu.
func (l *Ledger) count(key provisioning.ExternalKey) {
	m, now := l.machines[key], time.Now()
	l.seconds[m.account] += now.Sub(m.countedTo).Seconds()
	m.countedTo = now
	l.machines[key] = m
}

func (l *Ledger) countAll() {
	for key := range l.machines {
		l.count(key)
	}
}

// Describe implements prometheus.Collector.
func (l *Ledger) Describe(to chan<- *prometheus.Desc) { to <- machineSeconds }

// Collect implements prometheus.Collector.
func (l *Ledger) Collect(to chan<- prometheus.Metric) {
	l.mu.Lock()
	defer l.mu.Unlock()
	l.countAll()
	for a, seconds := range l.seconds {
		to <- prometheus.MustNewConstMetric(machineSeconds, prometheus.CounterValue, seconds, string(a.group), a.alternative)
	}
}

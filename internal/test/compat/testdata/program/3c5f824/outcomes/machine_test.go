// This file plays the life of a machine and its agent.

package outcomes

import (
	"fmt"
	"time"

	p "github.com/swactor/provisioning"
)

// A fate says why the agent of a machine has ended, or will never start.
type fate string

const (
	alive     fate = ""
	dud       fate = "a dud"
	crashed   fate = "crashed" // with its machine
	died      fate = "dead"
	hung      fate = "hung"
	finished  fate = "finished" // after the job of a single-use machine
	stopped   fate = "stopped"  // on the library's order
	destroyed fate = "destroyed"
)

type machine struct {
	w        *world
	group    *group
	key      p.ExternalKey
	number   int // counts the rentals of its group
	version  version
	rentedAt time.Time

	sink         p.BootstrapSink
	fate         fate
	hasBooted    bool
	delaysJoin   bool // it is a rank that has yet to call itself ready
	isOnline     bool
	isDraining   bool
	isDestroyed  bool
	handedOverAt time.Time // zero until a long drain begins
	jobs         []*job
}

// rent creates a machine. Its luck depends on its number and not on its key, so the third machine of a group
// is a dud in both builds, whichever slot they give it.
func (g *group) rent(key p.ExternalKey, v version) *machine {
	w := g.w
	g.rentals++
	m := &machine{w: w, group: g, key: key, number: g.rentals, version: v, rentedAt: time.Now()}
	w.tell("%s is rented with %s", m, v)
	w.outcome[rentals]++
	w.machines[key], w.billed = m, append(w.billed, m)

	luck := w.random("dud", g.id, m.number)
	if v.has(imageNoBoot) || v.has(imageFlaky) && luck < 2./3 || w.has(duds) && luck < .15 {
		m.endAgent(dud)
	}
	bootTime := between(w.story, w.bootTime*9/10, w.bootTime*11/10, "boot", g.id, m.number)
	if w.has(lateRank) && m.isFirstRank() {
		bootTime = w.bootTimeout - between(w.story, 30*second, minute, "spare time")
	}
	w.after(w.createTime+bootTime, m.finishBoot)
	return m
}

func (m *machine) finishBoot() {
	if m.fate != alive {
		return
	}
	m.hasBooted = true
	if startShim := m.group.tenant.startShim; startShim != nil {
		startShim(m)
	} else {
		m.startAgent()
	}
	m.reportBoot()
}

// reportBoot reports to the sink how far the boot is, as soon as the network allows.
func (m *machine) reportBoot() {
	switch session := p.BootstrapSessionID(m.lease()); {
	case m.isDestroyed || m.fate == dud:
	case m.w.outages[networkCut] > 0:
		m.w.after(30*second, m.reportBoot)
	case m.hasBooted && !m.delaysJoin:
		m.sink.Joined(session, p.SwactorID(session))
	case m.w.has(bootReports):
		m.sink.Progress(session, p.BootstrapStageSSHReady, 0, 0)
	}
}

func (m *machine) startAgent() {
	if m.fate != alive {
		return
	}
	m.isOnline = true
	usual := between(m.w.story, 2*minute, 20*minute, "life")
	life := between(m.w.story, usual/2, usual*3/2, "life", m.group.id, m.number)
	switch {
	case m.version.has(imageDies) && m.w.has(atStart), m.group.failsAgents:
		m.endAgent(died)
	case m.version.has(imageDies):
		m.w.after(life, func() { m.endAgent(died) })
	case m.version.has(imageHangs):
		m.w.after(life, func() { m.endAgent(hung) })
	}
	m.group.dispatch()
}

// endAgent takes the agent offline for good. Its jobs count as killed if the library has ended it, and else as broken.
func (m *machine) endAgent(how fate) {
	if m.fate != alive {
		return
	}
	m.w.tell("%s is %s", m, how)
	m.fate, m.isOnline = how, false
	loss := broken
	if how == stopped || how == destroyed {
		loss = killed
	}
	for len(m.jobs) > 0 {
		m.group.interrupt(m.jobs[0], loss)
	}
	if !m.isHandingOver() {
		return
	}
	if loss == killed && m.hasOutlastedDrainTimeout() {
		loss = expired
	}
	m.w.outcome[loss]++
}

// hasOutlastedDrainTimeout reports whether a long drain has had the hour that the manual promises. Each release ends
// it then, so a build that gets more machines to work also ends more drains. The hour is not the library's constant,
// so that a shorter default counts as killing. With the trait timeouts, the limit is longer than any drain.
func (m *machine) hasOutlastedDrainTimeout() bool {
	beganAt := m.handedOverAt.Add(-m.group.handOverTime)
	return !m.w.has(timeouts) && time.Since(beganAt) >= hour
}

// drain closes the machine to new jobs, and returns ErrStillWorking until it may be destroyed.
func (m *machine) drain() error {
	if !m.isDraining && m.isOnline {
		m.handedOverAt = time.Now().Add(m.group.handOverTime)
	}
	m.isDraining = true
	if len(m.jobs) > 0 || m.isOnline && m.isHandingOver() {
		return p.ErrStillWorking
	}
	return nil
}

func (m *machine) destroy() {
	m.endAgent(destroyed)
	m.isDestroyed = true
	m.w.billed = remove(m.w.billed, m)
	m.countBill()
}

func (m *machine) countBill() { m.w.outcome[machineMinutes] += time.Since(m.rentedAt).Minutes() }

func (m *machine) String() string           { return fmt.Sprintf("%s#%d", m.key.Node, m.key.Attempt) }
func (m *machine) lease() p.ProviderLeaseID { return p.ProviderLeaseID(m.key.Token()) }
func (m *machine) takesJobs() bool          { return m.isOnline && !m.isDraining }
func (m *machine) isHandingOver() bool      { return time.Now().Before(m.handedOverAt) }

// isGone also holds for nil, which stands for a machine that was never created.
func (m *machine) isGone() bool { return m == nil || m.isDestroyed || m.fate == crashed }

//go:build proof

// This file simulates machines, their agents and their jobs.

package judge

import (
	"fmt"
	"math/rand/v2"
	"slices"
	"strconv"
	"time"

	"github.com/swactor/provisioning"
)

// A flaw is what an image does wrong.
type flaw string

const (
	sound      flaw = "good"
	invalid    flaw = "invalid" // creates fail with ErrInvalidSpec
	refused    flaw = "refused" // creates fail without a cause
	neverJoins flaw = "mute"
	crashes    flaw = "crashing" // machines die minutes after the join
	freezes    flaw = "freezing" // machines hang minutes after the join
	quits      flaw = "quitting" // agents die minutes after the join
)

// An image is a version of the spec. It differs from the others in the specField of its story.
type image struct {
	name     string
	number   int
	value    string // of that field
	flaw     flaw
	unlucky  int           // machines that had trouble from outside while they were new
	random   *rand.Rand    // decides which boots of a flaky image fail
	lifetime time.Duration // of its machines, if they die late
	trial
}

type health string

const (
	running     health = "running"
	hung        health = "hung" // the provider says that it runs
	dead        health = "dead" // listed as dead, and billed
	switchedOff health = "off"  // stopped, and listed as dead
	gone        health = "gone"
)

type machine struct {
	key         provisioning.ExternalKey
	lease       provisioning.ProviderLeaseID
	group       *group
	index       int
	image       *image
	random      *rand.Rand
	createdAt   time.Duration
	endsAt      time.Duration // by a notice, or 0
	pullsFor    time.Duration // before it gets an address
	health      health
	neverBoots  bool
	failsToJoin bool // because of its image
	agent
	watch
	script
	work
	shim
	ailment
	staleness
	queueStanding
	switches
	boots
	addresses
	standing
	restoreStanding
	poolStanding
	reserveStanding
	member
	software
	countdown
	taskSoftware
	taskStanding
	memberStanding
	diskStanding
	headStanding
	worker worker
}

type agent struct {
	started, joined, draining, stopped bool
	busyUntil                          time.Duration
}

// watch is what the service knows about an agent.
type watch struct {
	sink      provisioning.BootstrapSink // of the newest start
	silence   int                        // in heartbeats
	heard     bool                       // its join was reported
	unwatched bool                       // the service does not notice its silence
	announced bool                       // the service has passed on a notice
}

func (m *machine) String() string {
	return fmt.Sprintf("%s#%d (%s)", m.key.Node, m.key.Attempt, m.image.name)
}

func (m *machine) session() provisioning.BootstrapSessionID {
	return provisioning.BootstrapSessionID(m.lease)
}

func (m *machine) desired() bool {
	return m.index < m.group.spec.Count && !slices.Contains(m.group.spec.Except, m.index)
}

func (m *machine) isBilled() bool { return m.health != gone }

func (m *machine) takesJobs() bool {
	return m.health == running && m.joined && !m.draining && !m.stopped
}

func (m *machine) between(least, most time.Duration) time.Duration {
	return between(m.random, least, most)
}

func between(random *rand.Rand, least, most time.Duration) time.Duration {
	return least + time.Duration(random.Int64N(int64(most-least))).Truncate(time.Second)
}

func (w *world) busy(m *machine) bool {
	return m.health == running && (!m.stopped || m.leftJobs) && (w.now < m.busyUntil || m.running > 0)
}

// agentRuns is false for an agent that has drained, because it exits then.
func (w *world) agentRuns(m *machine) bool { return m.takesJobs() || w.busy(m) }

func (w *world) reachable(m *machine) bool {
	return m.health == running && !(w.during(networkCut) && m.index%w.cut.stride == 0)
}

// join lets an agent join as soon as it has a network, whether the service listens
// or not.
func (w *world) join(m *machine) {
	switch {
	case m.health != running || m.stopped || m.draining && w.phonesHome || m.failsToJoin:
		return
	case !w.reachable(m) && !w.joinsUnseen:
		w.inThisBoot(m, w.until[networkCut]-w.now, func() { w.join(m) })
		return
	}
	w.logf("%v joins", m)
	m.joined, m.idleAt, m.group.emptied = true, w.now, max(m.group.emptied-1, 0)
	w.reportJoin(m)
	w.takeJob(m)
	if w.scheduler != nil && !w.isNeighbor(m) {
		w.startShim(m)
	}
	switch lifetime := m.between(time.Minute, 6*time.Minute); m.image.flaw {
	case crashes:
		w.strikeAfter(lifetime, m, func() { w.fail(m, dead) })
	case freezes:
		w.strikeAfter(lifetime, m, func() { w.fail(m, hung) })
	case quits:
		if !w.needsHead() { // see startWorker
			w.strikeAfter(lifetime, m, func() { w.exit(m, 1) })
		}
	case diesLate:
		if w.seed%2 == 0 {
			w.strikeAfter(m.image.lifetime, m, func() { w.exit(m, 1) })
		} else {
			w.strikeAfter(m.image.lifetime, m, func() { w.fail(m, dead) })
		}
	}
}

func (w *world) reportJoin(m *machine) {
	switch {
	case w.phonesHome:
		w.phone(m)
	case m.starts > 0: // StartMachine waits for that
	case w.reachable(m):
		m.heard = true
		m.sink.Joined(m.session(), provisioning.SwactorID(m.lease))
	case m.health == running:
		w.after(w.until[networkCut]-w.now, func() { w.reportJoin(m) })
	}
}

// takeJob keeps an agent busy for most of the time, also behind a network cut. Under a
// pool, the service hands out the jobs instead.
func (w *world) takeJob(m *machine) {
	if !m.takesJobs() || w.pool != nil {
		return
	}
	if w.now < m.busyUntil {
		w.after(m.busyUntil-w.now, func() { w.takeJob(m) })
		return
	}
	w.verdict.seen["job"]++
	length := m.between(time.Minute, longestJob)
	m.busyUntil = w.now + length
	w.after(length+m.between(0, 10*time.Minute), func() { w.takeJob(m) })
}

// exit ends an agent that nobody has asked to.
func (w *world) exit(m *machine, status int) {
	if m.health != running || m.stopped {
		return
	}
	w.logf("the agent of %v exits with %d", m, status)
	w.noteLostPart(m)
	m.stopped, m.exitStatus = true, strconv.Itoa(status)
	if status != 0 {
		w.noteFailure(m)
	}
	w.phone(m)
}

// fail ends the work of a machine through no fault of the library.
func (w *world) fail(m *machine, h health) bool {
	if m.health == gone || m.health == dead && h == hung {
		return false
	}
	w.logf("%v is %s", m, h)
	if !m.announced {
		w.noteBadLuck(m)
	}
	if h != gone {
		w.noteLostPart(m)
	}
	w.noteFailure(m)
	w.setHealth(m, h)
	return true
}

func (w *world) setHealth(m *machine, h health) {
	if m.health = h; h == gone {
		m.goneAt = w.now
		list := &w.machines
		if w.isNeighbor(m) {
			list = &w.neighbor.machines
		} else if w.isHead(m) {
			list = &w.heads
		}
		*list = slices.DeleteFunc(*list, func(other *machine) bool { return other == m })
	}
}

// listen reports a silent agent after a minute, and again every five minutes.
func (w *world) listen(m *machine) {
	switch {
	case !m.heard || m.unwatched || m.errand != inService:
	case m.health == dead:
		w.report(m, provisioning.Observation{Kind: provisioning.NodeLost, Reason: "it crashed"})
	case w.checks:
	case !w.reachable(m) || !w.agentRuns(m):
		if m.silence++; m.silence%5 == 2 {
			m.dismissed, m.suspected = true, true
			w.report(m, provisioning.Observation{Kind: provisioning.NodeSuspected, Reason: "no heartbeat"})
		}
	case m.silence > 0:
		if m.silence, m.suspected = 0, false; w.saysAlive {
			w.report(m, provisioning.Observation{Kind: provisioning.NodeAlive})
		}
	}
}

// report delivers an observation about a machine. It returns false if the service is down.
func (w *world) report(m *machine, o provisioning.Observation) bool {
	if w.process == nil {
		return false
	}
	o.Node, o.Attempt = m.key.Node, m.key.Attempt
	w.process.controller.Deliver(o)
	return true
}

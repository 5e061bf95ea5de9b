// This file keeps the jobs of a group, and measures how they fare.

package outcomes

import (
	"slices"
	"time"

	p "github.com/swactor/provisioning"
)

type group struct {
	w                   *world
	id                  p.NodeGroupID
	kind                trait
	max, warm, places   int
	singleUse           bool
	jobTime, maxJobTime time.Duration // the average, and the limit that the user sets
	handOverTime        time.Duration // see longDrain

	version version // that the user wants
	rentals int
	queue   []*job // the jobs that wait
	tenant  tenant // of the present process
	offer   func() // passes the group's spec to the present process

	failsAgents bool // see agentsFail
	blocked     int  // jobs that only a survey shows; see blockedJobs
	withheld    int  // machines that the provider lacks; see shortRefusal

	unreleased []*job // the jobs that the next process of a pool has to claim
	jobSystem  any    // of a scaler, whose type the oldest release lacks
}

type job struct {
	id     string
	number int
	length time.Duration

	waitsSince time.Time
	machine    *machine      // nil unless it runs
	tryEnded   chan struct{} // of the latest try; nil before the first
	isDone     bool
	isPoison   bool // see poisonJob
}

// A version is what a deploy changes. A bad version is named after its flaw.
type version string

const firstVersion version = "v1"

var versionFlaws = []trait{imageNoBoot, imageFlaky, imageDies, imageHangs, badRank}

func (v version) has(flaw trait) bool { return trait(v) == flaw }
func (v version) isGood() bool        { return !slices.ContainsFunc(versionFlaws, v.has) }

func (g *group) deploy(v version) {
	g.w.tell("%s is deployed", v)
	g.version = v
	if g.offer != nil {
		g.offer()
	}
}

func (g *group) arrive(j *job) {
	g.w.tell("job %s arrives", j.id)
	g.w.outcome[jobs]++
	g.w.outcome[undone]++
	g.enqueue(j)
	g.unreleased = append(g.unreleased, j)
	if g.tenant.jobArrived != nil {
		g.tenant.jobArrived(j)
	}
	g.dispatch()
}

func (g *group) enqueue(j *job) {
	j.waitsSince = time.Now()
	g.queue = append(g.queue, j)
}

// dispatch starts waiting jobs on free machines, as a job system does. A pool assigns its jobs itself.
func (g *group) dispatch() {
	if g.kind == poolGroup {
		return
	}
	for _, m := range g.w.billed {
		for m.group == g && len(g.queue) > 0 && m.takesJobs() && len(m.jobs) < g.places {
			g.start(g.queue[0], m)
		}
	}
}

func (g *group) start(j *job, m *machine) {
	g.w.tell("job %s starts on %s with %s", j.id, m, m.version)
	g.countWait(j)
	if j.tryEnded == nil && !j.isPoison && m.version != g.version && g.version.isGood() {
		g.w.outcome[oldSpec]++
	}
	try := make(chan struct{})
	j.machine, j.tryEnded = m, try
	g.queue, m.jobs = remove(g.queue, j), append(m.jobs, j)
	g.w.after(j.length, func() {
		if j.machine != nil && j.tryEnded == try {
			g.finish(j)
		}
	})
}

func (g *group) finish(j *job) {
	m := j.machine
	if j.isPoison {
		m.endAgent(died)
		return
	}
	j.endTry()
	j.isDone = true
	g.w.outcome[undone]--
	if g.singleUse && g.kind == scalerGroup {
		m.endAgent(finished)
	}
	g.dispatch()
}

// interrupt counts a running job as killed or broken, and lets it wait again.
func (g *group) interrupt(j *job, as measure) {
	g.w.tell("job %s is %s", j.id, as)
	j.endTry()
	if !j.isPoison {
		g.w.outcome[as]++
	}
	if !j.isDone {
		g.enqueue(j)
	}
	g.dispatch()
}

func (j *job) endTry() {
	j.machine.jobs = remove(j.machine.jobs, j)
	j.machine = nil
	close(j.tryEnded)
}

func (g *group) countWait(j *job) {
	if j.isPoison {
		return
	}
	o, minutes := g.w.outcome, time.Since(j.waitsSince).Minutes()
	o[waiting] += minutes
	o[longestWait] = max(o[longestWait], minutes)
	if g.id == neighborGroup {
		o[neighborWaiting] += minutes
	}
}

// spoil ends the agents of a share of the working machines, and at least one.
func (g *group) spoil(share float64, how fate) {
	working := slices.DeleteFunc(slices.Clone(g.w.billed), func(m *machine) bool { return m.group != g || !m.isOnline })
	for _, m := range working[:min(len(working), 1+int(share*float64(len(working))))] {
		m.endAgent(how)
	}
}

func remove[T comparable](list []T, item T) []T {
	return slices.DeleteFunc(list, func(other T) bool { return other == item })
}

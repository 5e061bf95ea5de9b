//go:build proof

// This file lets the job system name its agents, as Slurm does with power saving. It binds a job to a name
// before there is a machine, and a job stays on a dead machine until Settle or a timeout takes it away.

package judge

import (
	"context"
	"errors"
	"fmt"
	"slices"
	"time"

	"github.com/swactor/provisioning"
	"github.com/swactor/provisioning/agents"
)

const (
	stoppingTime  = 5 * time.Second  // from the end of an agent until its name could be opened
	resumeTimeout = 30 * time.Minute // after which the job system gives up a name that it has wanted
)

// namesSetting describes a job system that names its agents.
type namesSetting struct {
	agentTimeout time.Duration // after which it closes an agent that does not answer, and requeues its job
}

// A nameRange has the names of one group. A renamed group shares none with its successor.
type nameRange struct {
	group provisioning.NodeGroupID
	nodes []*node
	rangeStanding
}

// A node is a name. It has a registration while it is up.
type node struct {
	name string
	nodeState
	bound     *job          // waits for its agent
	wantedAt  time.Duration // when it began to start
	silentFor time.Duration
	nodeStanding
}

// nodeState is what a client sees of a node.
type nodeState struct {
	power       power
	closedBy    closer
	pausedUntil time.Duration // it was closed in a shortage
	hasJob      bool          // bound or started; only in a view
}

type power uint8

const (
	off power = iota
	starting
	up
	stopping
)

type closer uint8

const (
	nobody closer = iota
	theScaler
	theSystem // for a fault
)

func (s nodeState) isOpen() bool   { return s.closedBy == nobody }
func (s nodeState) isWanted() bool { return s.isOpen() && s.power == starting }
func (s nodeState) isSpare() bool  { return s.isOpen() && s.power == off }

func (w *world) namesAgents() bool { return w.scheduler != nil && w.scheduler.names != nil }

// rangeOf returns the names of a group, which the operator adds to the job system with its first scaler.
func (w *world) rangeOf(id provisioning.NodeGroupID) *nameRange {
	if i := slices.IndexFunc(w.system.ranges, func(r *nameRange) bool { return r.group == id }); i >= 0 {
		return w.system.ranges[i]
	}
	r := &nameRange{group: id}
	for i := range w.pool.Max {
		r.nodes = append(r.nodes, &node{name: fmt.Sprint(id, "-n", i)})
	}
	w.system.ranges = append(w.system.ranges, r)
	w.after(time.Minute, func() { w.tendRange(r) })
	return r
}

// nodeThat returns the first node that meets a condition, or nil.
func (w *world) nodeThat(is func(*nameRange, *node) bool) *node {
	for _, r := range w.system.ranges {
		for _, n := range r.nodes {
			if is(r, n) {
				return n
			}
		}
	}
	return nil
}

func (w *world) node(name string) *node {
	return w.nodeThat(func(_ *nameRange, n *node) bool { return n.name == name })
}

// agentOf returns the machine whose agent has connected to a node that is up, and otherwise nil.
func (w *world) agentOf(n *node) *machine {
	if r := w.system.registrations[n.name]; r != nil {
		return r.machine
	}
	return nil
}

func (w *world) view(n *node) nodeState {
	s := n.nodeState
	s.hasJob = n.bound != nil || w.system.registrations[n.name].hasJob()
	return s
}

// dispatchByName takes the next step for a job, if there is one. A job that is bound to a name does not move
// to an agent that gets free.
func (w *world) dispatchByName(j *job) {
	if m := j.on; m != nil && j.ending {
		m.idleAt = w.now
		w.vacate(j)
		w.after(0, w.attendAll)
	} else if m != nil && !w.busy(m) && !j.run.ended { // its machine has died, which the job system does not know
		w.endRun(j.run, m)
	}
	n := w.nodeThat(func(_ *nameRange, n *node) bool { return n.bound == j })
	switch {
	case j.on != nil:
	case j.over:
		if n != nil { // which stays wanted
			n.bound = nil
		}
		w.jobs.open = slices.DeleteFunc(w.jobs.open, func(other *job) bool { return other == j })
	case n == nil && !w.suffers(systemDown):
		w.place(j)
	}
}

// place prefers an idle agent, and then a name that is wanted anyway.
func (w *world) place(j *job) {
	if i := slices.IndexFunc(w.machines, func(m *machine) bool { return w.freePlaces(m) > 0 }); i >= 0 {
		w.assign(j, w.machines[i])
		return
	}
	for _, suits := range []func(nodeState) bool{nodeState.isWanted, nodeState.isSpare} {
		n := w.nodeThat(func(r *nameRange, n *node) bool {
			return n.bound == nil && suits(n.nodeState) && !w.group(r.group).hasLostScaler()
		})
		if n != nil {
			w.logf("%s is bound to %s", j.id, n.name)
			n.bound = j
			w.want(n)
			return
		}
	}
}

func (w *world) want(n *node) {
	if n.power == off {
		n.power, n.wantedAt = starting, w.now
	}
}

// connectByName starts the job that waits for an agent. The job system ignores an agent that it does not want.
func (w *world) connectByName(m *machine) bool {
	n := w.node(m.agentName)
	if !n.isWanted() {
		w.logf("%v is not wanted as %s", m, n.name)
		w.noteBadLuck(m)
		m.hangs = true
		return false
	}
	n.power, n.silentFor = up, 0
	w.register(n.name, &registration{machine: m})
	if j := n.bound; j != nil {
		n.bound = nil
		w.verdict.seen["job that was bound to a name"]++
		w.assign(j, m)
	}
	return true
}

// closeNode keeps the first reason.
func (w *world) closeNode(n *node, by closer) {
	if n.isOpen() {
		w.logf("%s is closed", n.name)
		n.closedBy = by
	}
	if r := w.system.registrations[n.name]; r != nil {
		r.closed = true
	}
}

// requeue takes its job from a node.
func (w *world) requeue(n *node) {
	if n.bound != nil {
		w.logf("%s is handed back by %s", n.bound.id, n.name)
		n.bound = nil
	}
	if m := w.agentOf(n); m != nil {
		for _, j := range w.jobsOn(m) {
			if !j.run.ended {
				w.endRun(j.run, m)
			}
			j.losses++
			j.over = j.over || j.losses == mostLosses
			w.vacate(j)
		}
	}
	w.after(0, w.attendAll)
}

// powerDown forgets the agent of a node.
func (w *world) powerDown(n *node) {
	w.logf("%s is powered down", n.name)
	w.requeue(n)
	delete(w.system.registrations, n.name)
	n.power = stopping
	w.after(stoppingTime, func() {
		n.power = off
		w.attendAll()
	})
}

// tendRange applies the timeouts of the job system, once a minute. As in the other stories, a job goes on if its
// agent has exited or is cut off.
func (w *world) tendRange(r *nameRange) {
	if w.over {
		return
	}
	w.after(time.Minute, func() { w.tendRange(r) })
	for _, n := range r.nodes {
		m := w.agentOf(n)
		switch {
		case lasts(&n.silentFor, m != nil && !w.isConnected(m) && !w.isCutOff(m) && !w.busy(m), w.scheduler.names.agentTimeout):
			w.closeNode(n, theSystem)
			w.requeue(n)
		case n.power == starting && w.now-n.wantedAt >= resumeTimeout:
			w.closeNode(n, theSystem)
			w.powerDown(n)
		}
	}
	w.watchRange(r)
}

// dismissAgent is an administrator who powers an idle node down. Its name stays open, so a job may want it
// again before the scaler has looked. The agent then looks like one that hangs.
func (w *world) dismissAgent(s step) bool {
	idle := w.agentsThat(func(m *machine) bool { return m.claims == 0 })
	if len(idle) == 0 {
		return false
	}
	m := idle[s.pick%len(idle)]
	w.noteBadLuckWithin(m, provingTime)
	m.hangs = true
	w.powerDown(w.node(m.agentName))
	return true
}

// breakAgent closes an agent for a fault of its machine, such as a full disk. Its job may finish.
func (w *world) breakAgent(m *machine, _ step) bool {
	if !w.isConnected(m) {
		return false
	}
	w.noteBadLuckWithin(m, provingTime)
	m.retired = true
	w.closeNode(w.node(m.agentName), theSystem)
	return true
}

// namerClient is the agents.Namer of a process.
type namerClient struct {
	systemClient
	*nameRange
	surveyed     map[*node]nodeState
	lackingSince map[*node]time.Duration // of the wanted names for which no machine is coming
}

func (c *namerClient) Names() int { return len(c.nodes) }

// Survey is never stale (J5). Instead of listing nobody, which would dismiss all (J6), the job system
// forgets that its agents have connected, and lists their names as wanted.
func (c *namerClient) Survey(ctx context.Context) (s agents.Survey, err error) {
	err = c.call(ctx, " "+string(c.systemClient.group), func() error {
		s, c.surveyed = agents.Survey{Agents: map[string]agents.State{}}, map[*node]nodeState{}
		var idle []string // wanted without a job, so less urgent
		for _, n := range c.nodes {
			switch c.surveyed[n] = c.view(n); {
			case n.bound != nil:
				s.Wanted, s.Waiting = append(s.Wanted, n.name), s.Waiting+1
			case n.isWanted(), n.power == up && c.suffers(listsNobody):
				idle = append(idle, n.name)
			case n.isSpare():
				s.Spare = append(s.Spare, n.name)
			case n.power == up:
				s.Agents[n.name] = c.stateOf(n)
			}
		}
		if s.Wanted = append(s.Wanted, idle...); len(s.Spare) == 0 {
			s.Waiting = c.waitingJobs()
		}
		return nil
	})
	if c.caller.deposed != nil && err == nil {
		c.verdict.seen["survey of a former leader"]++
	}
	return s, err
}

func (w *world) stateOf(n *node) agents.State {
	switch m := w.agentOf(n); {
	case w.suffers(listsAllOffline), w.isCutOff(m):
		return agents.Offline
	case m.claims > 0:
		return agents.Busy
	case n.closedBy == theSystem:
		return agents.Broken
	case w.freePlaces(m) > 0:
		return agents.Idle
	}
	return agents.Offline
}

func (c *namerClient) Enroll(ctx context.Context, name string) (map[string]string, error) {
	return nil, c.call(ctx, name, func() error {
		n := c.node(name)
		if !n.isWanted() && !n.isSpare() {
			return errors.New("the name is neither wanted nor spare")
		}
		c.logf("%s is enrolled", name)
		c.want(n)
		return nil
	})
}

func (c *namerClient) Drain(ctx context.Context, name string) error {
	return c.call(ctx, name, func() error {
		n, r := c.node(name), c.system.registrations[name]
		if n.power != up {
			return nil
		}
		c.judgeClosing("drains", n)
		if r.hasJob() && c.caller.leads() {
			c.judgeBusyDrain(r.machine)
		}
		if c.closeNode(n, theScaler); r.hasJob() {
			c.verdict.seen["drain of a busy agent"]++
			return provisioning.ErrStillWorking
		}
		return nil
	})
}

func (c *namerClient) Remove(_ context.Context, name string) error {
	c.t.Errorf("Remove is called for %s, which is the name of a Namer", name)
	return nil
}

// This file decides a round: what the survey means for each machine, and which slots come and go.

package agents

import (
	"context"
	"errors"
	"fmt"
	"maps"
	"math"
	"slices"
	"time"

	"github.com/swactor/provisioning"
	"github.com/swactor/provisioning/internal/sizing"
	"github.com/swactor/provisioning/pool"
)

// term is the state of a scaler while it serves one controller. The first five fields are
// read-only, and Scaler.mu guards the rest.
type term struct {
	*Scaler
	config     *Config
	ctx        context.Context // of Serve
	controller *provisioning.Controller
	run        provisioning.RunID

	group     *sizing.Group
	machines  map[agentName]*machine
	enrolls   backoff
	doubt     doubt
	tearsDown bool

	survey       Survey    // the last one that has succeeded
	surveyedAt   time.Time // when it began; zero before the first
	waitingSince time.Time // when the queue last moved; zero if it is empty
	counts       pool.Stats
	wait         sizing.Wait

	surveyErr, sizeErr, sweepErr error
}

// machineOf returns the machine of an attempt, and adds an unknown one.
func (t *term) machineOf(key provisioning.ExternalKey, now time.Time) *machine {
	name := nameOf(key)
	m := t.machines[name]
	if m == nil {
		m = &machine{enrollment: enrollment{Key: key}, name: name, last: report{probe: noStatus},
			enrolledAt: now, heardAt: now, idleSince: now, heard: make(chan struct{})}
		t.machines[name] = m
	}
	return m
}

func (t *term) machinesInOrder() []*machine {
	all := make([]*machine, 0, len(t.machines))
	for _, name := range slices.Sorted(maps.Keys(t.machines)) {
		all = append(all, t.machines[name])
	}
	return all
}

// hasSurvey reports whether the last survey has succeeded.
func (t *term) hasSurvey() bool { return t.surveyErr == nil && !t.surveyedAt.IsZero() }

// mayHaveJobs reports whether a node is ready, or was and still drains.
func mayHaveJobs(n *provisioning.ManagedNode) bool {
	return n.Record.Ready || !n.Retry.DrainBy.IsZero()
}

// probedBusy returns the machines whose probe sees a job. It is read before a survey, because a
// job that starts after the survey is still in its queue, and would count twice.
func (t *term) probedBusy(now time.Time) map[agentName]bool {
	busy := make(map[agentName]bool)
	for name, m := range t.machines {
		if m.seesJob() && m.vetoes(t.config, now) {
			busy[name] = true
		}
	}
	return busy
}

// takeSurvey brings the machines of these nodes up to date.
func (t *term) takeSurvey(survey Survey, probedBusy map[agentName]bool, nodes []provisioning.ManagedNode, began, now time.Time) {
	c := t.config
	survey.Waiting = min(max(0, survey.Waiting), math.MaxInt32/2)
	moved := survey.Waiting < t.survey.Waiting
	elapsed := min(began.Sub(t.surveyedAt), missedReports*c.Interval)
	switch {
	case t.surveyedAt.IsZero():
		elapsed = 0
	case t.surveyErr != nil: // an outage does not count as time offline, because nobody saw the agents
		elapsed = min(elapsed, c.Interval)
	}
	t.survey, t.surveyedAt, t.surveyErr = survey, began, nil

	var count census
	var offline []*machine
	for i := range nodes {
		if !mayHaveJobs(&nodes[i]) {
			continue
		}
		m := t.machineOf(keyOf(&nodes[i]), now)
		hadJob, hadFree := m.hasJob(), m.free
		m.see(survey, probedBusy[m.name], c, now)
		m.judgeExit(began)
		moved = moved || m.hasJob() && (!hadJob || m.free < hadFree)
		switch {
		case m.state.isOnline():
			count.online++
			m.offlineFor, m.believed = 0, false
			if !m.closed { // it stays after all, so no later drain would clear the error of the last one
				m.fault = nil
			}
		case m.enrolling, m.last.phase == waiting && !m.isSilent(c, now): // it is not to blame for Enroll, the store or a lost answer
		default:
			offline = append(offline, m)
			count.addOffline(m, c, now)
		}
	}
	t.doubt.follow(count, c.Max > 1 && !t.tearsDown, now)
	for _, m := range offline {
		switch {
		case m.isSilent(c, now):
			m.offlineFor += elapsed
		case !t.doubt.holds() && elapsed > 0:
			m.offlineFor, m.believed = m.offlineFor+elapsed, true
		}
	}
	switch {
	case survey.Waiting == 0:
		t.waitingSince = time.Time{}
	case moved || t.waitingSince.IsZero():
		t.waitingSince = now
	}
}

// loss is a machine that is destroyed as soon as the job system confirms that it has no job.
type loss struct {
	machine *machine
	reason  string
	exit    exitStatus // if its agent has exited
}

// losses returns the machines whose agent has been offline for too long (A6), and those whose
// agent has failed without a backend that reports it.
func (t *term) losses(nodes []provisioning.ManagedNode, now time.Time) (found []loss) {
	c := t.config
	var trial *machine
	for i := range nodes {
		m := t.machines[nameOf(keyOf(&nodes[i]))]
		if m == nil || !mayHaveJobs(&nodes[i]) || m.isProtected(c, now) {
			continue
		}
		switch {
		case m.overSSH && m.verdict == failed && !t.doubt.holds():
			found = append(found, loss{machine: m, exit: m.last.status})
		case m.offlineFor >= c.OfflineTime && (!t.doubt.holds() || m.isSilent(c, now)):
			found = append(found, loss{m, m.whyOffline(), noStatus})
		case m.Handed && (trial == nil || m.risk() < trial.risk()):
			trial = m
		}
	}
	if trial != nil && t.doubt.allowsTrial(c, t.waitingSince, now) {
		t.doubt.triedAt = now
		found = append(found, loss{trial, trial.whyOffline(), noStatus})
	}
	return found
}

// plan sizes the group (A5). clock is now in the driver's clock.
func (t *term) plan(view sizing.View, nodes []provisioning.ManagedNode, sweep bool, now, clock time.Time) sizing.Plan {
	trusted := t.hasSurvey() && !t.doubt.holds()
	t.group.SetView(view, clock)
	t.counts, t.tearsDown = pool.Stats{}, errors.Is(view.Err, provisioning.ErrTeardown)
	hasNode := make(map[int]bool, len(nodes))
	for i := range nodes {
		n, load := &nodes[i], sizing.Load{}
		if mayHaveJobs(n) {
			m := t.machineOf(keyOf(n), now)
			load = m.load(t.config, trusted, now)
			if !load.IdleSince.IsZero() {
				load.IdleSince = clock.Add(load.IdleSince.Sub(now))
			}
			t.count(m, n.Record.Ready)
		}
		hasNode[n.Record.Index] = true
		t.group.See(n.Record.Index, sizing.NodeOf(n), load, clock)
	}
	for _, index := range t.group.Slots() {
		if !hasNode[index] {
			t.group.See(index, sizing.Node{}, sizing.Load{}, clock)
		}
	}
	t.counts.Starting += t.group.Counts().Starting
	if t.survey.Waiting+t.counts.Starting == 0 {
		t.enrolls.expire(now)
	}
	return t.group.Plan(t.demand(now), clock, sweep && trusted)
}

func (t *term) count(m *machine, ready bool) {
	switch {
	case m.hasJob():
		t.counts.Busy++
		t.counts.Claims += max(1, t.config.JobsPerMachine-m.free)
	case !ready:
	case m.state == Idle:
		t.counts.Idle++
	case m.isStarting():
		t.counts.Starting++
	}
}

func (t *term) demand(now time.Time) sizing.Demand {
	d := sizing.Demand{Waiting: t.survey.Waiting, Warm: t.config.Warm}
	switch {
	case !t.hasSurvey(): // A7
		return sizing.Demand{}
	case t.doubt.holds(): // the warm machines are probably still there
		d.Warm = 0
		if d.Waiting == 0 && t.doubt.needsNewAgent(t.config, now) {
			d.Warm = 1
		}
	}
	if t.enrolls.isRefused() { // one machine is enough to find out when the refusal ends
		most := t.counts.Idle*t.config.JobsPerMachine + 1
		d.Waiting = min(d.Waiting, most)
		d.Warm = min(d.Warm, most-d.Waiting)
	}
	return d
}

// takeMemos returns the memos that have changed.
func (t *term) takeMemos() (memos []provisioning.Record) {
	for _, m := range t.machinesInOrder() {
		if m.Handed && !m.enrolling && m.enrollment != m.stored {
			m.stored, memos = m.enrollment, append(memos, m.memo())
		}
	}
	return memos
}

func (t *term) stats(now time.Time) pool.Stats {
	s := t.counts
	s.Serving, s.Waiting = true, t.survey.Waiting
	trouble := errors.Join(t.surveyErr, t.doubt.err(), t.enrolls.err)
	s.Err = errors.Join(trouble, t.sizeErr)
	if t.surveyErr == nil { // or they would only repeat it
		s.Err = errors.Join(s.Err, t.sweepErr, t.machineErr(now))
	}
	if s.Waiting == 0 {
		return s
	}
	s.WaitingSince, s.QueueAge = t.waitingSince, now.Sub(t.waitingSince)
	switch {
	case trouble != nil:
		s.Reason, s.Detail = pool.WaitFailing, trouble.Error()
	case t.sizeErr != nil:
		s.Reason, s.Detail = pool.WaitShape, t.sizeErr.Error()
	default:
		s.Reason, s.Detail = pool.WaitReason(t.wait.Reason), t.wait.Detail
	}
	return s
}

// machineErr returns the fault of the first machine that has one.
func (t *term) machineErr(now time.Time) error {
	for _, m := range t.machinesInOrder() {
		switch {
		case m.fault != nil:
			return m.fault
		case m.offlineFor >= t.config.OfflineTime && (m.Drain == drainWorking || m.seesJob() && !m.isSilent(t.config, now)):
			return fmt.Errorf("agents: the job system lists %s as %v, although it has a job", m.name, m.state)
		case m.last.probe > probeIdle:
			return fmt.Errorf("agents: the probe of %s has exited with status %d, so it protects no job", m.name, m.last.probe)
		}
	}
	return nil
}

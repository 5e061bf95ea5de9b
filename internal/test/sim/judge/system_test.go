//go:build proof

// This file simulates a job system that assigns its own jobs. A network cut hides a machine from
// the service, but not from the job system.

package judge

import (
	"context"
	"errors"
	"slices"
	"time"

	"github.com/swactor/provisioning"
	"github.com/swactor/provisioning/agents"
)

// surveyAge is that of a stale survey.
const surveyAge = 20 * time.Second

// jobSystem is the state of the server.
type jobSystem struct {
	registrations map[string]*registration
	until         [troubles]time.Duration
	doubted       bool          // it has lied, and no agent has been online since
	troubledAt    time.Duration // when the present trouble began
	stale         agents.Survey
	staleAt       time.Duration
	ranges        []*nameRange // if it names its agents
	database      *database    // that has the registrations, if it lives on a head
}

type registration struct {
	machine *machine // nil until its agent has connected
	closed  bool
}

// A systemTrouble ends by itself, like a spell.
type systemTrouble int

const (
	systemDown systemTrouble = iota
	systemThrottles
	systemLosesAnswers // and so does the network between the shims and the service
	listsAllOffline
	listsNobody
	headUnreliable // it has to be the last
	troubles
)

func trouble(what systemTrouble) func(*world, step) bool {
	return func(w *world, s step) bool {
		if w.systemWorks() {
			w.system.troubledAt = w.now
		}
		w.system.until[what] = max(w.system.until[what], w.now+s.lasts)
		return true
	}
}

func (w *world) suffers(what systemTrouble) bool { return w.now < w.system.until[what] }

func (w *world) systemWorks() bool { return w.now >= slices.Max(w.system.until[:]) }

func (w *world) register(name string, r *registration) {
	if w.system.registrations == nil {
		w.system.registrations = map[string]*registration{}
	}
	w.system.registrations[name] = r
}

// isConnected reports whether the agent of a machine talks to the job system.
func (w *world) isConnected(m *machine) bool {
	r := w.system.registrations[m.agentName]
	return r != nil && r.machine == m && m.takesJobs() && !m.hangs && !m.agentExited && !w.isCutOff(m) && w.reachesHead(m)
}

// freePlaces returns how many more jobs the job system would give to a machine.
func (w *world) freePlaces(m *machine) int {
	if !w.isConnected(m) || w.system.registrations[m.agentName].closed || w.usedUp(m) || m.group.hasLostScaler() {
		return 0
	}
	if m.deaf || w.seemsBusy(m) {
		return 0
	}
	return w.pool.JobsPerMachine - m.claims
}

// dispatch takes the next step for a job, if there is one.
func (w *world) dispatch(j *job) {
	if m := j.on; m != nil && (j.ending || !w.busy(m)) {
		if !j.run.ended { // its machine has died
			w.endRun(j.run, m)
		}
		j.over, m.idleAt = true, w.now
		w.vacate(j)
		if !w.goesStale(m) {
			w.afterJob(m)
		}
		w.after(0, w.attendAll)
	}
	switch {
	case j.on != nil:
	case j.over:
		w.jobs.open = slices.DeleteFunc(w.jobs.open, func(other *job) bool { return other == j })
	case j.blocked && w.now < w.block.until:
	case !w.suffers(systemDown):
		if i := slices.IndexFunc(w.machines, func(m *machine) bool { return w.freePlaces(m) > 0 && j.kind.fits(m) }); i >= 0 {
			w.assign(j, w.machines[i])
		}
	}
}

func (w *world) assign(j *job, m *machine) {
	w.logf("%s gets %v", j.id, m)
	run := new(jobRun)
	j.on, j.run = m, run
	if m.claims == 0 {
		m.busySince = w.now
	}
	m.claims, m.running, m.uses = m.claims+1, m.running+1, m.uses+1
	if j.blocked {
		j.blocked = false
		w.verdict.seen[unblockedJob]++
	}
	for what, seen := range map[incident]bool{"job": true, "shared machine": m.claims > 1,
		"job on a machine that leaves": m.leaving, "job on a silent machine": !w.reachable(m)} {
		if seen {
			w.verdict.seen[what]++
		}
	}
	w.after(j.length, func() {
		if !run.ended && j == w.poison.job {
			w.crashAgent(m)
		} else if !run.ended {
			m.usefulFor = m.bootFor + j.length
			w.endClaim(j, true)
		}
	})
}

// afterJob ends the registration and the agent of a single-use machine.
func (w *world) afterJob(m *machine) {
	if !w.usedUp(m) {
		return
	}
	delete(w.system.registrations, m.agentName)
	if !m.lingers {
		w.verdict.seen["agent that exits"]++
		m.agentExited = true
		w.after(time.Second, func() { w.reportAgent(m) })
	}
}

func (w *world) takeSurvey() agents.Survey {
	if w.isUnlisted() {
		return agents.Survey{Waiting: w.waitingJobs(), Unlisted: true}
	}
	s := agents.Survey{Waiting: w.waitingJobs(), Agents: map[string]agents.State{}, Free: map[string]int{}, CannotClose: w.isPlainQueue()}
	for name, r := range w.system.registrations {
		switch m := r.machine; {
		case w.suffers(listsNobody):
		case m == nil, w.suffers(listsAllOffline), w.isCutOff(m):
			s.Agents[name] = agents.Offline
		case m.claims > 0:
			s.Agents[name], s.Free[name] = agents.Busy, w.freePlaces(m)
		case w.seemsBusy(m):
			s.Agents[name], s.Free[name] = agents.Busy, 0
		case w.freePlaces(m) > 0, m.deaf && w.isConnected(m) && !r.closed:
			s.Agents[name] = agents.Idle
		default:
			s.Agents[name] = agents.Offline
		}
	}
	return s
}

// systemClient is the agents.System of a process.
type systemClient struct {
	*world
	caller *process
	group  provisioning.NodeGroupID

	onSurvey func() // or nil
}

var errSystem = errors.New("the job system does not answer")

func (c systemClient) call(ctx context.Context, name string, effect func() error) error {
	if c.takeTurn("system " + name); c.during(slowCalls) && !c.caller.dead {
		c.verdict.seen["slow call"]++
		delay := between(c.random, 5*time.Second, 40*time.Second)
		if deadline, ok := ctx.Deadline(); ok && time.Until(deadline) <= delay {
			c.sleep(max(0, time.Until(deadline)))
			return context.DeadlineExceeded
		}
		c.sleep(delay)
	}
	if !c.caller.reaches() {
		return errDown
	}
	defer c.sleep(latency)
	defer c.caller.burn()
	switch {
	case c.needsHead() && c.callHead(ctx) == nil, c.suffers(systemDown):
		return errSystem
	case c.suffers(systemThrottles):
		return provisioning.RetryAfter(provisioning.ErrThrottled, c.system.until[systemThrottles]-c.now)
	}
	err := effect()
	if c.suffers(systemLosesAnswers) && c.random.IntN(2) == 0 {
		c.verdict.seen["lost answer of the job system"]++
		return errSystem
	}
	return err
}

func (c systemClient) Survey(ctx context.Context) (survey agents.Survey, err error) {
	err = c.call(ctx, " "+string(c.group), func() error {
		if c.onSurvey != nil {
			c.onSurvey()
		}
		c.noteReserves()
		s := &c.system
		if survey = c.takeSurvey(); !c.scheduler.lags {
			return nil
		}
		if s.staleAt != 0 && c.now-s.staleAt <= surveyAge {
			c.verdict.seen["stale survey"]++
			survey = s.stale
		}
		c.after(home.Interval-surveyAge, func() {
			c.noteReserves() // the scaler will see this queue
			s.stale, s.staleAt = c.takeSurvey(), c.now
		})
		return nil
	})
	for _, m := range c.machines {
		m.jobListed = m.jobListed || err == nil && c.caller.leads() && survey.Agents[m.agentName] == agents.Busy
	}
	if c.caller.deposed != nil && err == nil {
		c.verdict.seen["survey of a former leader"]++
	}
	return survey, err
}

func (c systemClient) Enroll(ctx context.Context, name string) (map[string]string, error) {
	return nil, c.call(ctx, name, func() error {
		c.judgeEnroll(name)
		if c.system.registrations[name] != nil {
			c.charge(secondSecret, "%s is enrolled, but is registered already", name)
		}
		if c.pool.MaxUses == 1 {
			c.register(name, &registration{})
		}
		return nil
	})
}

func (r *registration) hasJob() bool { return r != nil && r.machine != nil && r.machine.claims > 0 }

func (c systemClient) Drain(ctx context.Context, name string) error {
	return c.call(ctx, name, func() error {
		r := c.system.registrations[name]
		if c.judgeCaller("drains", r); c.isUnlisted() {
			return nil
		}
		if r.hasJob() && c.caller.leads() {
			c.judgeBusyDrain(r.machine)
		}
		if r != nil && c.scheduler.drain == closes {
			r.closed = true
		}
		if r.hasJob() {
			c.verdict.seen["drain of a busy agent"]++
			return provisioning.ErrStillWorking
		}
		if r != nil && c.seemsBusy(r.machine) {
			return provisioning.ErrStillWorking
		}
		if c.scheduler.drain == deletes {
			delete(c.system.registrations, name)
		}
		return nil
	})
}

func (c systemClient) Remove(ctx context.Context, name string) error {
	return c.call(ctx, name, func() error {
		r := c.system.registrations[name]
		c.judgeCaller("removes", r)
		switch {
		case c.isPlainQueue() && r != nil && r.machine != nil && c.isConnected(r.machine) && !r.hasJob(): // it goes on fetching jobs
			return nil
		case r != nil && c.seemsBusy(r.machine) && c.scheduler.drain != closes:
			return provisioning.ErrStillWorking
		case !r.hasJob():
		case c.scheduler.drain == onlyLooks && !c.isUnlisted(): // the job has come since the drain
			return provisioning.ErrStillWorking
		case c.busy(r.machine):
			c.charge(killedJob, "%v is removed with its job", r.machine)
		}
		delete(c.system.registrations, name)
		return nil
	})
}

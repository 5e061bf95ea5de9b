// This file has the job system.

package jobworld

import (
	"cmp"
	"context"
	"slices"
	"strings"
	"time"

	"github.com/stretchr/testify/assert"

	"github.com/swactor/provisioning"
	"github.com/swactor/provisioning/agents"
	"github.com/swactor/provisioning/agents/ci"
)

// Secret begins the variable TOKEN of each agent. The name of the agent follows.
const Secret = "the-secret-of-"

// System is an [agents.System] that gives each job to the oldest machine with a free place.
type System struct {
	Queue  []*Job
	Agents map[string]*Agent // the registrations, by name
	Calls  map[string]int    // of "survey", "enroll", "drain" and "remove"

	// A process with World.Scaler sets these two.
	SingleUse bool // an agent is registered by Enroll, and exits after one job
	Places    int  // for jobs on each machine; zero means one

	// CannotClose makes it a plain queue. Neither Drain nor Remove keeps jobs from an agent. SIGTERM does, and the
	// agent then finishes its jobs and exits. Unlisted also hides the agents from Survey and Drain.
	CannotClose, Unlisted bool
	Forgets               bool // it no longer knows an agent that has got SIGTERM

	Rotates bool   // a job goes to the agent that has waited longest
	Notify  func() // is called for each new job, as by a webhook

	// What is wrong. The hooks are called with the lock.
	Fails    func(call string) error
	Lists    func(agents.State) agents.State // returns what a survey says in place of a state
	Careless bool                            // Drain overlooks jobs

	w        *World
	labels   map[string][]string // of the agents that a CIServer has enrolled
	assignAt time.Time           // when assign is due
}

// Agent is a registration.
type Agent struct {
	Host          *Host // nil until the agent connects
	Drained, Held bool
}

// IsBusy reports whether the agent has a job. a may be nil.
func (a *Agent) IsBusy() bool { return a != nil && a.Host != nil && len(a.Host.Jobs) > 0 }

// Submit queues n jobs in the job system.
func (w *World) Submit(n int, takes time.Duration) {
	jobs := make([]*Job, n)
	for i := range jobs {
		jobs[i] = NewJob("", takes)
	}
	w.Enqueue(jobs...)
}

// Enqueue queues jobs in the job system.
func (w *World) Enqueue(jobs ...*Job) {
	w.updateCloud()
	notify := Read(w, func() func() {
		w.System.Queue = append(w.System.Queue, jobs...)
		w.System.assignSoon()
		return w.System.Notify
	})
	if notify != nil {
		notify()
	}
}

// assignSoon hands out the waiting jobs after World.Lag.
func (s *System) assignSoon() {
	switch w := s.w; {
	case len(s.Queue) == 0:
	case w.Lag == 0:
		s.assign()
	case !s.assignAt.After(w.Now()):
		s.assignAt = w.Now().Add(w.Lag)
		w.later(w.Lag, func() { w.locked(s.assign) })
	}
}

// assign gives each free place the oldest job that fits it.
func (s *System) assign() {
	hosts := s.w.playing
	if s.Rotates && len(s.Queue) > 0 {
		hosts = slices.SortedStableFunc(slices.Values(hosts), func(a, b *Host) int { return a.idleSince.Compare(b.idleSince) })
	}
	for _, h := range hosts {
		s.offerJobs(h)
	}
}

func (s *System) offerJobs(h *Host) {
	lacks := func(label string) bool { return !slices.Contains(s.labels[h.Name], label) }
	for a := s.Agents[h.Name]; len(s.Queue) > 0 && s.free(a) > 0 && a.Host == h && !h.Unfit; {
		i := slices.IndexFunc(s.Queue, func(job *Job) bool { return !slices.ContainsFunc(job.Labels, lacks) })
		if i < 0 {
			return
		}
		s.w.begin(s.Queue[i], h)
		s.Queue = slices.Delete(s.Queue, i, i+1)
	}
}

// free returns the number of jobs that an agent could start. a may be nil.
func (s *System) free(a *Agent) int {
	if a == nil || a.Host == nil || a.Host.Hung || a.Host.Dead || a.Host.Status != "" || a.Host.Signaled || a.Drained || a.Held {
		return 0
	}
	return max(1, s.Places) - len(a.Host.Jobs)
}

// connect brings the agent of a machine online. A single-use agent needs the registration of its Enroll.
func (s *System) connect(h *Host) {
	if a := s.Agents[h.Name]; h.Status == "" && (a != nil || !s.SingleUse) {
		s.Agents[h.Name], h.idleSince = &Agent{Host: h, Drained: a != nil && a.Drained}, s.w.Now()
		s.offerJobs(h)
	}
}

// finish follows the end of a job.
func (s *System) finish(h *Host) {
	if h.idleSince = s.w.Now(); s.SingleUse {
		delete(s.Agents, h.Name)
		h.Exit("0")
	}
	s.endIfSignaled(h)
	s.offerJobs(h)
}

// crash ends an agent, and puts its jobs back at the head of the queue.
func (s *System) crash(h *Host) {
	jobs := slices.Clone(h.Jobs)
	h.Exit("137")
	for _, job := range jobs {
		job.ended = make(chan struct{})
	}
	s.Queue = append(jobs, s.Queue...)
	s.assignSoon()
}

func (s *System) isPlainQueue() bool { return s.CannotClose || s.Unlisted }

// signal sends SIGTERM to the agent of a plain queue.
func (s *System) signal(h *Host) {
	if h.Signaled = !h.Hung; h.Signaled && s.Forgets {
		delete(s.Agents, h.Name)
	}
	s.endIfSignaled(h)
}

// endIfSignaled lets an agent exit that has got SIGTERM and has no job left.
func (s *System) endIfSignaled(h *Host) {
	if !h.Signaled || len(h.Jobs) > 0 {
		return
	}
	if h.Script == Draining {
		h.Script = Ended
	}
	h.Exit(cmp.Or(h.Status, "0"))
}

// Fail makes the named calls return err, or all calls if none is named. A nil err ends that.
func (s *System) Fail(err error, calls ...string) {
	s.w.Do(func() {
		s.Fails = func(call string) error {
			if calls == nil || slices.Contains(calls, call) {
				return err
			}
			return nil
		}
	})
}

// Call counts a call. Unless that fails, it runs effect with the lock. Use it for further methods.
func (s *System) Call(name string, effect func() error) error {
	return Read(s.w, func() error {
		if s.Calls[name]++; s.Fails != nil {
			if err := s.Fails(name); err != nil {
				return err
			}
		}
		return effect()
	})
}

// Survey implements [agents.System].
func (s *System) Survey(context.Context) (survey agents.Survey, err error) {
	err = s.Call("survey", func() error { survey = s.survey(); return nil })
	return survey, err
}

func (s *System) survey() agents.Survey {
	if s.Unlisted {
		return agents.Survey{Waiting: len(s.Queue), Unlisted: true}
	}
	survey := agents.Survey{Waiting: len(s.Queue), Agents: map[string]agents.State{}, Free: map[string]int{}, CannotClose: s.CannotClose}
	for name, a := range s.Agents {
		state := agents.Offline
		switch survey.Free[name] = s.free(a); {
		case a.IsBusy():
			state = agents.Busy
		case a.Held:
			state = agents.Held
		case s.free(a) > 0:
			state = agents.Idle
		}
		if a.Host != nil && a.Host.Unfit {
			survey.Free[name] = 0
		}
		if s.Lists != nil {
			state = s.Lists(state)
		}
		survey.Agents[name] = state
	}
	return survey
}

// Enroll implements [agents.System].
func (s *System) Enroll(_ context.Context, name string) (map[string]string, error) {
	return map[string]string{"TOKEN": Secret + name}, s.Call("enroll", func() error {
		assert.Nil(s.w.T, s.Agents[name], "%s is enrolled twice", name)
		if s.SingleUse {
			s.Agents[name] = &Agent{}
		}
		return nil
	})
}

// Drain implements [agents.System].
func (s *System) Drain(_ context.Context, name string) error {
	return s.Call("drain", func() error { return s.drain(name) })
}

func (s *System) drain(name string) error {
	a := s.Agents[name]
	if a != nil && !s.isPlainQueue() {
		a.Drained = true
	}
	if a.IsBusy() && !s.Careless && !s.Unlisted {
		return provisioning.ErrStillWorking
	}
	return nil
}

// Remove implements [agents.System]. It kills the jobs of the agent.
func (s *System) Remove(_ context.Context, name string) error {
	return s.Call("remove", func() error {
		switch a := s.Agents[name]; {
		case s.isPlainQueue() && s.free(a) > 0:
			return nil
		case a.IsBusy() && !a.Host.Dead:
			s.w.killJobs(a.Host, "its agent was removed")
		}
		delete(s.Agents, name)
		return nil
	})
}

// CIServer is the job system as a [ci.Server]. It ignores the case of labels, registers each agent
// in Enroll, and refuses to remove a busy one.
type CIServer struct{ *System }

// Label implements [ci.Server].
func (CIServer) Label(typed string) (string, error) { return strings.ToLower(typed), nil }

// Survey implements [ci.Server].
func (s CIServer) Survey(context.Context) (survey ci.Survey, err error) {
	err = s.Call("survey", func() error {
		survey = ci.Survey{Agents: s.survey().Agents, Labels: map[string][]string{}}
		for name := range s.Agents {
			survey.Labels[name] = s.labels[name]
		}
		for _, job := range s.Queue {
			survey.Waiting = append(survey.Waiting, ci.Job{ID: job.ID, Labels: job.Labels})
		}
		return nil
	})
	return survey, err
}

// Enroll implements [ci.Server]. The name of its call has the labels, as in "enroll [linux large]".
func (s CIServer) Enroll(_ context.Context, name string, labels []string) (map[string]string, error) {
	all := strings.Join(labels, " ")
	return map[string]string{"TOKEN": Secret + name}, s.Call("enroll ["+all+"]", func() error {
		s.Agents[name], s.labels[name] = &Agent{}, strings.Fields(strings.ToLower(all))
		return nil
	})
}

// Remove implements [ci.Server].
func (s CIServer) Remove(_ context.Context, name string) error {
	return s.Call("remove", func() error {
		err := s.drain(name)
		if err == nil {
			delete(s.Agents, name)
		}
		return err
	})
}

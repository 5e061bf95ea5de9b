// Package agentstest checks that an [agents.System] follows the rules J1 to J4, and an [agents.Namer]
// also J5 to J7.
package agentstest

import (
	"cmp"
	"context"
	"crypto/rand"
	"errors"
	"fmt"
	"maps"
	"slices"
	"strings"
	"time"

	"github.com/swactor/provisioning"
	"github.com/swactor/provisioning/agents"
)

// Subject is a job system under test, with an empty queue and no other agent that would take
// its jobs. System, Start and Submit are required, and so is Terminate if the surveys have
// [agents.Survey.CannotClose] or [agents.Survey.Unlisted].
type Subject struct {
	System agents.System
	// SingleUse is that of [agents.Config].
	SingleUse bool
	// CannotClose says that the system cannot keep jobs from an agent, so its agents finish their
	// job at SIGTERM instead; see J2. Check then accepts that a drained agent takes a job. It does so too
	// if the surveys say it. Prefer that for agents that are reused, because the scaler sees only the surveys.
	CannotClose bool
	// Start runs an agent with the variables of Enroll and AGENT_NAME. It need not wait until the
	// agent has connected. stop kills the agent, which may have exited already.
	Start func(ctx context.Context, name string, variables map[string]string) (stop func(), err error)
	// Terminate sends SIGTERM to the agent that Start has run under the name, and returns a channel that
	// is closed once that agent has exited. Check uses it only if the system cannot close its agents.
	Terminate func(ctx context.Context, name string) (exited <-chan struct{}, err error)
	// Submit queues a job that needs one place. The job runs until finish is called. If it still
	// waits then, finish cancels it. With an [agents.Namer] the job has to fill an agent, and
	// finish also cancels or ends a job that Settle has started again.
	Submit func(ctx context.Context) (finish func(), err error)
	// Timeout is how long a change may take to show in a survey. 0 means a minute. Check watches
	// a drained agent for a twentieth of it, to see that it gets no job. After SIGTERM, it lets
	// a job run on for half of it, so choose more than twice the time after which the agent might give up.
	Timeout time.Duration
}

// Check takes two agents and two jobs through their lives, and removes them again. Its error
// begins with the first rule that the system breaks, and says what was expected. For example, a breach
// of J2 begins with "agentstest: J2: ". The error wraps that of the system, if there was one.
//
// If only SIGTERM closes the agents, a third agent gets it during a job. It has to finish that job, take
// no other, and exit. With [agents.Survey.Unlisted], only that agent runs, and only the queue shows what it does.
//
// An [agents.Namer] needs at least two names, which no scaler may use meanwhile. Check plays the
// scaler for five jobs, loses two of them with their agents, and leaves every name spare.
//
// Check cannot see what happens only under load or in a failure, such as a list that lacks a page.
// It does not wait until a killed agent is offline either, because that takes minutes in many systems.
func Check(ctx context.Context, s Subject) error {
	if s.System == nil || s.Start == nil || s.Submit == nil || s.Timeout < 0 {
		return fmt.Errorf("%w: agentstest: a Subject needs System, Start and Submit, and no negative Timeout", provisioning.ErrInvalidConfig)
	}
	s.Timeout = cmp.Or(s.Timeout, time.Minute)
	if namer, ok := s.System.(agents.Namer); ok {
		return checkNamer(ctx, s, namer)
	}
	// One name begins with the other, which finds a Remove that matches a part of a name.
	worker := "check-" + strings.ToLower(rand.Text()[:8]) + "x"
	c := &check{Subject: s, worker: worker, spare: worker + "-2x", signaled: worker + "-3x"}
	if err := c.readAbilities(ctx); err != nil {
		return err
	}
	steps := []func(context.Context) error{c.unknownName, c.failedEnrollment}
	if !c.unlisted {
		steps = append(steps, c.queue, c.busyAgent, c.endOfJob, c.removal, c.closedAgent)
	}
	if c.CannotClose && c.Terminate != nil {
		steps = append(steps, c.queue, c.signaledAgent)
	}
	for _, step := range steps {
		if err := step(ctx); err != nil {
			return errors.Join(err, c.cleanUp(ctx))
		}
	}
	return c.cleanUp(ctx)
}

// rule names a rule of agents.System in an error.
type rule string

const (
	surveys   rule = "J1"
	drains    rule = "J2"
	removes   rule = "J3"
	singleUse rule = "J4"
)

func (r rule) broken(what string, cause error) error {
	if cause == nil {
		return fmt.Errorf("agentstest: %s: %s", r, what)
	}
	return fmt.Errorf("agentstest: %s: %s: %w", r, what, cause)
}

// check is the state of one Check.
type check struct {
	Subject
	worker, spare string // the first gets the job
	signaled      string // it gets SIGTERM
	unlisted      bool
	finish        func() // nil unless the job waits or runs
	stops         []func()
}

func (c *check) unknownName(ctx context.Context) error {
	if err := c.System.Drain(ctx, c.worker); err != nil {
		return removes.broken("Drain must succeed for an unknown name", err)
	}
	if err := c.System.Remove(ctx, c.worker); err != nil {
		return removes.broken("Remove must succeed for an unknown name", err)
	}
	return c.await(ctx, surveys, "an empty queue must have Waiting 0, and an unknown agent must be absent", func(s agents.Survey) bool {
		return s.Waiting == 0 && s.Agents[c.worker] == agents.Absent
	})
}

// failedEnrollment does what a scaler does if the answer of Enroll is lost.
func (c *check) failedEnrollment(ctx context.Context) error {
	if _, err := c.enroll(ctx, c.worker); err != nil {
		return err
	}
	if c.SingleUse && !c.unlisted {
		if err := c.awaitState(ctx, singleUse, "Enroll must make the registration, before the agent runs", c.worker, agents.Offline, agents.Idle); err != nil {
			return err
		}
	}
	_, _ = c.System.Enroll(ctx, c.worker) // a system may refuse the name, or register it twice
	return c.remove(ctx, c.worker)
}

func (c *check) queue(ctx context.Context) (err error) {
	if c.finish, err = c.Submit(ctx); err != nil {
		return fmt.Errorf("agentstest: Submit: %w", err)
	}
	return c.await(ctx, surveys, "a job in the queue must count as Waiting 1", func(s agents.Survey) bool { return s.Waiting == 1 })
}

func (c *check) busyAgent(ctx context.Context) error {
	if err := c.start(ctx, c.worker); err != nil {
		return err
	}
	if err := c.awaitState(ctx, surveys, "an agent with a job must be busy", c.worker, agents.Busy); err != nil {
		return err
	}
	if err := c.await(ctx, surveys, "a job that runs must not count as Waiting", func(s agents.Survey) bool { return s.Waiting == 0 }); err != nil {
		return err
	}
	for range 2 { // the first call may have changed what the second sees
		if err := c.System.Drain(ctx, c.worker); !errors.Is(err, provisioning.ErrStillWorking) {
			return drains.broken("Drain must return ErrStillWorking while the agent has a job, and must not end that job", err)
		}
	}
	if err := c.awaitState(ctx, drains, "an agent that drains must stay busy until its job ends", c.worker, agents.Busy); err != nil {
		return err
	}
	if err := c.start(ctx, c.spare); err != nil {
		return err
	}
	return c.awaitState(ctx, surveys, "a connected agent without a job must be idle", c.spare, agents.Idle)
}

func (c *check) endOfJob(ctx context.Context) error {
	c.finish()
	c.finish = nil
	if c.SingleUse {
		if err := c.awaitState(ctx, singleUse, "the registration must end with its job", c.worker, agents.Absent); err != nil {
			return err
		}
	} else if !c.CannotClose { // otherwise the next job would come before the next Drain, again and again
		if err := c.awaitState(ctx, drains, "Drain must close a busy agent, so that it is offline after its job", c.worker, agents.Offline, agents.Absent); err != nil {
			return err
		}
	}
	return c.drain(ctx, c.worker)
}

func (c *check) removal(ctx context.Context) error {
	c.stops[0]()
	c.stops = c.stops[1:]
	if err := c.remove(ctx, c.worker); err != nil {
		return err
	}
	return c.awaitState(ctx, removes, "Drain and Remove must leave other agents alone", c.spare, agents.Idle)
}

// closedAgent drains the only agent, and offers it a job.
func (c *check) closedAgent(ctx context.Context) error {
	if err := c.drain(ctx, c.spare); err != nil {
		return err
	}
	if !c.CannotClose {
		if err := c.awaitState(ctx, drains, "an agent that Drain has closed must be offline", c.spare, agents.Offline, agents.Absent); err != nil {
			return err
		}
		if err := c.offerJob(ctx); err != nil {
			return err
		}
	}
	c.stopAll()
	return c.remove(ctx, c.spare)
}

// offerJob watches the drained agent while a job waits. A sound system always costs the whole
// time, so that is much shorter than Timeout.
func (c *check) offerJob(ctx context.Context) error {
	finish, err := c.Submit(ctx)
	if err != nil {
		return fmt.Errorf("agentstest: Submit: %w", err)
	}
	defer finish()
	brief := *c
	brief.Timeout /= 20
	switch err := brief.awaitState(ctx, drains, "", c.spare, agents.Busy); {
	case err == nil:
		return drains.broken("a drained agent must get no job, unless the surveys have CannotClose", nil)
	case !errors.Is(err, errNotSeen):
		return err
	}
	return nil
}

func (c *check) enroll(ctx context.Context, name string) (map[string]string, error) {
	variables, err := c.System.Enroll(ctx, name)
	if err != nil {
		return nil, fmt.Errorf("agentstest: Enroll must succeed for a name that is not registered: %w", err)
	}
	return variables, nil
}

func (c *check) start(ctx context.Context, name string) error {
	enrolled, err := c.enroll(ctx, name)
	if err != nil {
		return err
	}
	variables := maps.Collect(maps.All(enrolled))
	variables["AGENT_NAME"] = name
	stop, err := c.Start(ctx, name, variables)
	if err != nil {
		return fmt.Errorf("agentstest: Start: %w", err)
	}
	c.stops = append(c.stops, stop)
	return nil
}

func (c *check) drain(ctx context.Context, name string) error {
	if err := c.repeat(ctx, provisioning.ErrStillWorking, func() error { return c.System.Drain(ctx, name) }); err != nil {
		return drains.broken("Drain must succeed for an agent without a job", err)
	}
	return nil
}

func (c *check) remove(ctx context.Context, name string) error {
	if err := c.repeat(ctx, provisioning.ErrStillWorking, func() error { return c.System.Remove(ctx, name) }); err != nil {
		return removes.broken("Remove must succeed for an agent without a job", err)
	}
	return c.awaitState(ctx, removes, "Remove must delete every registration of the name", name, agents.Absent)
}

func (c *check) awaitState(ctx context.Context, r rule, what, name string, states ...agents.State) error {
	var last agents.State
	err := c.await(ctx, r, what, func(s agents.Survey) bool {
		last = s.Agents[name]
		return slices.Contains(states, last)
	})
	if errors.Is(err, errNotSeen) {
		return fmt.Errorf("%w, and %s is %v", err, name, last)
	}
	return err
}

var errNotSeen = errors.New("no survey has shown that in time")

// await repeats the survey until it is as expected.
func (c *check) await(ctx context.Context, r rule, what string, expected func(agents.Survey) bool) error {
	var waiting int
	err := c.repeat(ctx, errNotSeen, func() error {
		survey, err := c.System.Survey(ctx)
		if survey.Unlisted { // as the scaler does
			survey.Agents = nil
		}
		if waiting = survey.Waiting; err == nil && !expected(survey) {
			return errNotSeen
		}
		return err
	})
	switch {
	case errors.Is(err, errNotSeen):
		return fmt.Errorf("%w; Waiting is %d", r.broken(what, err), waiting)
	case err != nil:
		return surveys.broken("Survey must succeed", err)
	}
	return nil
}

// repeat makes a call until its error is not the passing one, or Timeout is over.
func (c *check) repeat(ctx context.Context, passing error, call func() error) error {
	for end := time.Now().Add(c.Timeout); ; {
		if err := call(); !errors.Is(err, passing) || time.Now().After(end) {
			return err
		}
		select {
		case <-ctx.Done():
			return context.Cause(ctx)
		case <-time.After(min(c.Timeout/20, 500*time.Millisecond)):
		}
	}
}

func (c *check) stopAll() {
	for _, stop := range c.stops {
		stop()
	}
	c.stops = nil
}

// cleanUp ends what a failed step has left.
func (c *check) cleanUp(ctx context.Context) error {
	ctx, cancel := context.WithTimeout(context.WithoutCancel(ctx), 2*c.Timeout)
	defer cancel()
	if c.finish != nil {
		c.finish()
	}
	c.stopAll()
	var faults []error
	for _, name := range []string{c.worker, c.spare, c.signaled} {
		if name == "" {
			continue
		}
		if err := c.repeat(ctx, provisioning.ErrStillWorking, func() error { return c.System.Remove(ctx, name) }); err != nil {
			faults = append(faults, fmt.Errorf("agentstest: %s may be left: %w", name, err))
		}
	}
	return errors.Join(faults...)
}

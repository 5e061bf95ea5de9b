// This file checks a system whose agents only SIGTERM can close. A scaler sends that signal during a job, so nothing
// but the agent's answer to it protects the job.

package agentstest

import (
	"context"
	"fmt"
	"time"

	"github.com/swactor/provisioning"
	"github.com/swactor/provisioning/agents"
)

// readAbilities takes from a survey what the system cannot do.
func (c *check) readAbilities(ctx context.Context) error {
	survey, err := c.System.Survey(ctx)
	if err != nil {
		return surveys.broken("Survey must succeed", err)
	}
	declared := survey.CannotClose || survey.Unlisted
	if declared && c.Terminate == nil {
		return fmt.Errorf("%w: agentstest: only SIGTERM closes the agents of this system, so its Subject needs Terminate", provisioning.ErrInvalidConfig)
	}
	c.CannotClose, c.unlisted = c.CannotClose || declared, survey.Unlisted
	return nil
}

// signaledAgent starts an agent for the job that waits, and sends it SIGTERM while a second job waits.
func (c *check) signaledAgent(ctx context.Context) error {
	if err := c.start(ctx, c.signaled); err != nil {
		return err
	}
	if err := c.await(ctx, surveys, "a job that runs must not count as Waiting", func(s agents.Survey) bool {
		return s.Waiting == 0 && (c.unlisted || s.Agents[c.signaled] == agents.Busy)
	}); err != nil {
		return err
	}
	// A job leaves the queue a moment before it begins, and the check is about a job that runs.
	if _, err := closedWithin(ctx, nil, c.Timeout/20); err != nil {
		return err
	}
	exited, err := c.Terminate(ctx, c.signaled)
	if err != nil {
		return fmt.Errorf("agentstest: Terminate: %w", err)
	}
	if early, err := closedWithin(ctx, exited, c.Timeout/2); err != nil {
		return err
	} else if early {
		return drains.broken("an agent must finish its job at SIGTERM, but it has exited during the job", nil)
	}
	if err := c.await(ctx, drains, "SIGTERM must not put the job back into the queue", func(s agents.Survey) bool { return s.Waiting == 0 }); err != nil {
		return err
	}
	if err := c.lastJob(ctx, exited); err != nil {
		return err
	}
	if err := c.drain(ctx, c.signaled); err != nil {
		return err
	}
	return c.remove(ctx, c.signaled)
}

// lastJob offers the agent a second job, and ends the first.
func (c *check) lastJob(ctx context.Context, exited <-chan struct{}) error {
	finishFirst := c.finish
	err := c.queueBehind(ctx)
	if finishFirst(); err != nil {
		return err
	}
	if ended, err := closedWithin(ctx, exited, c.Timeout); err != nil {
		return err
	} else if !ended {
		return drains.broken("after SIGTERM, an agent must take no further job, and exit when its job is over", nil)
	}
	return c.await(ctx, drains, "after SIGTERM, an agent must leave the waiting jobs in the queue", func(s agents.Survey) bool { return s.Waiting == 1 })
}

// queueBehind submits the second job. An agent with several places must not take it either.
func (c *check) queueBehind(ctx context.Context) (err error) {
	if c.finish, err = c.Submit(ctx); err != nil {
		c.finish = nil
		return fmt.Errorf("agentstest: Submit: %w", err)
	}
	return c.await(ctx, drains, "after SIGTERM, an agent must take no further job", func(s agents.Survey) bool { return s.Waiting == 1 })
}

// closedWithin waits for a channel, which may be nil. The error is that of ctx.
func closedWithin(ctx context.Context, channel <-chan struct{}, limit time.Duration) (bool, error) {
	select {
	case <-channel:
		return true, nil
	case <-time.After(limit):
		return false, nil
	case <-ctx.Done():
		return false, context.Cause(ctx)
	}
}

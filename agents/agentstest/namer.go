// This file checks an agents.Namer. It plays the scaler: it takes its names from the surveys, and calls Settle
// after each of them, because a job system may need several calls to close or reopen a name.

package agentstest

import (
	"context"
	"errors"
	"fmt"
	"maps"
	"slices"

	"github.com/swactor/provisioning"
	"github.com/swactor/provisioning/agents"
)

const (
	listsNames rule = "J5"
	dismisses  rule = "J6"
	settles    rule = "J7"
)

// namerCheck is the state of one Check of a Namer.
type namerCheck struct {
	check
	namer         agents.Namer
	names         []string // all of them, once a survey has shown them
	first, second string   // in the order in which the job system has wanted them
	supply        agents.Supply
	last          agents.Survey
	running       map[string]func()       // stops the agent of a name
	steady        map[string]agents.State // the agents that have no reason to change
}

func checkNamer(ctx context.Context, s Subject, namer agents.Namer) error {
	if namer.Names() < 2 || s.SingleUse || s.CannotClose {
		return fmt.Errorf("%w: agentstest: a Namer needs at least two names, and neither SingleUse nor CannotClose", provisioning.ErrInvalidConfig)
	}
	c := &namerCheck{check: check{Subject: s}, namer: namer, supply: agents.Supply{Holders: make(map[string]agents.Fate)},
		running: make(map[string]func()), steady: make(map[string]agents.State)}
	for _, step := range []func(context.Context) error{c.atRest, c.firstJob, c.drainedAgent, c.secondJob, c.goneAgent, c.spareName,
		c.stranger, c.lostHolder, c.final, c.goneHolder} {
		if err := step(ctx); err != nil {
			return errors.Join(err, c.cleanUp(ctx))
		}
	}
	return c.cleanUp(ctx)
}

func (c *namerCheck) atRest(ctx context.Context) error {
	if err := c.until(ctx, listsNames, fmt.Sprintf("all %d names must be Spare while there is no job and no agent", c.namer.Names()), c.allSpare); err != nil {
		return err
	}
	c.names = slices.Clone(c.last.Spare)
	return c.until(ctx, surveys, "an empty queue must have Waiting 0", func() bool { return c.last.Waiting == 0 })
}

func (c *namerCheck) firstJob(ctx context.Context) (err error) {
	if err := c.submit(ctx); err != nil {
		return err
	}
	c.first, err = c.serveJob(ctx)
	return err
}

func (c *namerCheck) drainedAgent(ctx context.Context) error {
	for range 2 { // the first call may have changed what the second sees
		if err := c.System.Drain(ctx, c.first); !errors.Is(err, provisioning.ErrStillWorking) {
			return drains.broken("Drain must return ErrStillWorking while the agent has a job", err)
		}
	}
	delete(c.steady, c.first)
	if err := c.throughout(ctx, drains, "an agent that drains must stay busy until its job ends", c.is(c.first, agents.Busy)); err != nil {
		return err
	}
	c.endJob()
	if err := c.until(ctx, drains, "Drain must close a busy agent, so that it is offline after its job", c.is(c.first, agents.Offline, agents.Absent)); err != nil {
		return err
	}
	return c.drain(ctx, c.first)
}

// secondJob comes while the only agent is drained, so it needs another name.
func (c *namerCheck) secondJob(ctx context.Context) (err error) {
	if err := c.submit(ctx); err != nil {
		return err
	}
	if err := c.throughout(ctx, drains, "a drained agent must get no job", c.isClosed(c.first)); err != nil {
		return err
	}
	c.second, err = c.serveJob(ctx)
	return err
}

// goneAgent tells the news twice, like a scaler that has crashed before it could end the loan.
func (c *namerCheck) goneAgent(ctx context.Context) error { return c.giveBack(ctx, c.first, 2) }

// spareName starts an agent that no job has asked for, as a scaler does for Warm.
func (c *namerCheck) spareName(ctx context.Context) error {
	if err := c.lend(ctx, c.first); err != nil {
		return err
	}
	if err := c.until(ctx, surveys, "a connected agent without a job must be idle", c.is(c.first, agents.Idle)); err != nil {
		return err
	}
	return c.leftAlone(ctx, c.first)
}

// stranger forgets the loan of the busy agent, like a scaler whose store was restored from a backup.
func (c *namerCheck) stranger(ctx context.Context) error {
	delete(c.supply.Holders, c.second)
	clear(c.steady) // a job that is wrongly ended would move to the idle agent, which is not to blame
	if err := c.throughout(ctx, settles, "Settle must let an agent without a holder finish its job", c.is(c.second, agents.Busy)); err != nil {
		return err
	}
	c.endJob()
	if err := c.until(ctx, surveys, "an agent whose job has ended must not be busy", c.isNotBusy(c.second)); err != nil {
		return err
	}
	if c.is(c.second, agents.Idle)() { // its next job could have come before the next Settle
		return c.failure(settles, "Settle must close a busy agent without a holder, so that it is not idle after its job", nil)
	}
	return c.giveBack(ctx, c.second, 1)
}

func (c *namerCheck) lostHolder(ctx context.Context) error {
	if err := c.submit(ctx); err != nil {
		return err
	}
	if err := c.until(ctx, surveys, "an idle agent must take a job, and then be busy", c.is(c.first, agents.Busy)); err != nil {
		return err
	}
	c.kill(c.first, agents.Lost)
	if err := c.until(ctx, settles, "Settle must take the job from a holder that is Lost", c.isNotBusy(c.first)); err != nil {
		return err
	}
	if err := c.throughout(ctx, settles, "the name of a holder that is Lost must stay closed", c.isClosed(c.first)); err != nil {
		return err
	}
	c.endJob()
	return c.giveBack(ctx, c.first, 1)
}

func (c *namerCheck) final(ctx context.Context) error {
	if err := c.submit(ctx); err != nil {
		return err
	}
	// The job of the lost holder may have come back for a moment, and left a second name wanted.
	if err := c.until(ctx, listsNames, "a job without an agent must make a name Wanted", func() bool { return len(c.last.Wanted) > 0 }); err != nil {
		return err
	}
	if err := c.closeAll(ctx); err != nil {
		return err
	}
	if err := c.throughout(ctx, settles, "the names must stay closed while the calls have Final", c.noneFree); err != nil {
		return err
	}
	c.endJob()
	return c.reopenAll(ctx)
}

// goneHolder loses a machine that is destroyed between two calls of Settle, so that it never is Lost.
func (c *namerCheck) goneHolder(ctx context.Context) error {
	if err := c.firstJob(ctx); err != nil {
		return err
	}
	if err := c.endLoan(ctx, c.first, 1); err != nil {
		return err
	}
	return c.until(ctx, settles, "Settle must take the job from a holder that is Gone", c.isNotBusy(c.first))
}

// serveJob starts the agent that the one job in the queue waits for.
func (c *namerCheck) serveJob(ctx context.Context) (name string, err error) {
	if err := c.until(ctx, listsNames, "a job without an agent must make one name Wanted", func() bool { return len(c.last.Wanted) == 1 }); err != nil {
		return "", err
	}
	name = c.last.Wanted[0]
	if err := c.until(ctx, surveys, "a job that waits for its agent must count as Waiting 1", func() bool { return c.last.Waiting == 1 }); err != nil {
		return "", err
	}
	if err := c.lend(ctx, name); err != nil {
		return "", err
	}
	if err := c.until(ctx, surveys, "an agent with a job must be busy", c.is(name, agents.Busy)); err != nil {
		return "", err
	}
	if err := c.leftAlone(ctx, name); err != nil {
		return "", err
	}
	return name, c.until(ctx, surveys, "a job that runs must not count as Waiting", func() bool { return c.last.Waiting == 0 })
}

// lend enrolls twice, as a scaler does if the first answer is lost, and starts the agent.
func (c *namerCheck) lend(ctx context.Context, name string) (err error) {
	c.supply.Holders[name] = agents.Alive
	var variables map[string]string
	for range 2 {
		if variables, err = c.System.Enroll(ctx, name); err != nil {
			return listsNames.broken("Enroll must succeed for a name that is Wanted or Spare", err)
		}
	}
	if err := c.throughout(ctx, listsNames, "a name must be Wanted from Enroll until its agent connects", func() bool { return slices.Contains(c.last.Wanted, name) }); err != nil {
		return err
	}
	variables = maps.Collect(maps.All(variables))
	variables["AGENT_NAME"] = name
	stop, err := c.Start(ctx, name, variables)
	if err != nil {
		return fmt.Errorf("agentstest: Start: %w", err)
	}
	c.running[name] = stop
	return nil
}

// leftAlone has every round from now on demand that the agent stays as it is, and makes the first of them.
func (c *namerCheck) leftAlone(ctx context.Context, name string) error {
	c.steady[name] = c.last.Agents[name]
	return c.throughout(ctx, settles, "", func() bool { return true })
}

// kill ends the agent of a name, if it runs.
func (c *namerCheck) kill(name string, fate agents.Fate) {
	if stop := c.running[name]; stop != nil {
		stop()
	}
	delete(c.running, name)
	delete(c.steady, name)
	c.supply.Holders[name] = fate
}

// endLoan destroys the machine of a name, and tells that in so many calls of Settle.
func (c *namerCheck) endLoan(ctx context.Context, name string, calls int) error {
	c.kill(name, agents.Gone)
	for range calls {
		if err := c.round(ctx); err != nil {
			return err
		}
	}
	delete(c.supply.Holders, name)
	return nil
}

func (c *namerCheck) giveBack(ctx context.Context, name string, calls int) error {
	if err := c.endLoan(ctx, name, calls); err != nil {
		return err
	}
	return c.until(ctx, settles, "Settle must reopen the name of a holder that is Gone", func() bool { return c.isFree(name) })
}

func (c *namerCheck) closeAll(ctx context.Context) error {
	c.supply.Final = true
	return c.until(ctx, settles, "Final must close the names without a holder, so that none is Wanted or Spare", c.noneFree)
}

func (c *namerCheck) reopenAll(ctx context.Context) error {
	c.supply.Final = false
	return c.until(ctx, settles, "a call without Final must reopen the names that Final has closed", c.allSpare)
}

func (c *namerCheck) submit(ctx context.Context) (err error) {
	if c.finish, err = c.Submit(ctx); err != nil {
		return fmt.Errorf("agentstest: Submit: %w", err)
	}
	return nil
}

func (c *namerCheck) endJob() {
	if c.finish != nil {
		c.finish()
	}
	c.finish = nil
}

// cleanUp leaves every name spare.
func (c *namerCheck) cleanUp(ctx context.Context) error {
	ctx, cancel := context.WithTimeout(context.WithoutCancel(ctx), 3*c.Timeout)
	defer cancel()
	c.endJob()
	for _, name := range slices.Concat(slices.Sorted(maps.Keys(c.running)), slices.Sorted(maps.Keys(c.supply.Holders))) {
		c.kill(name, agents.Gone)
	}
	err := c.round(ctx)
	clear(c.supply.Holders)
	if err == nil {
		err = c.round(ctx) // shows what that Settle has done
	}
	if err == nil && !c.allSpare() {
		// A name can stay wanted after its job was canceled, and only Final ends that without a machine.
		err = errors.Join(c.closeAll(ctx), c.reopenAll(ctx))
	}
	if err != nil {
		return fmt.Errorf("agentstest: names may be left closed or wanted: %w", err)
	}
	return nil
}

// round is a survey and the Settle that follows it. It checks what has to hold for every survey.
func (c *namerCheck) round(ctx context.Context) (err error) {
	if c.last, err = c.System.Survey(ctx); err != nil {
		return surveys.broken("Survey must succeed", err)
	}
	if c.last.CannotClose || c.last.Unlisted {
		return fmt.Errorf("%w: agentstest: the surveys of a Namer must have neither CannotClose nor Unlisted", provisioning.ErrInvalidConfig)
	}
	listed := slices.Concat(c.last.Wanted, c.last.Spare)
	for name, state := range c.last.Agents {
		if state != agents.Absent {
			listed = append(listed, name)
		}
	}
	slices.Sort(listed)
	switch isNew := func(name string) bool { return c.names != nil && !slices.Contains(c.names, name) }; {
	case len(slices.Compact(slices.Clone(listed))) < len(listed):
		return c.failure(listsNames, "a name must be only one of Wanted, Spare, and an agent that is not Absent", nil)
	case len(listed) > c.namer.Names(), slices.ContainsFunc(listed, isNew):
		return c.failure(listsNames, fmt.Sprintf("Survey must list only the %d names of the group", c.namer.Names()), nil)
	}
	for _, name := range slices.Sorted(maps.Keys(c.steady)) {
		if c.is(name, agents.Absent)() && !slices.Contains(c.last.Wanted, name) {
			return c.failure(dismisses, fmt.Sprintf("%s must stay listed while it is connected, or a scaler would destroy its machine", name), nil)
		}
		if !c.is(name, c.steady[name])() {
			return c.failure(settles, fmt.Sprintf("Settle must leave a holder that is Alive alone, so %s must stay %v", name, c.steady[name]), nil)
		}
	}
	supply := c.supply
	supply.Holders = maps.Clone(supply.Holders) // the system may keep it
	if err := c.namer.Settle(ctx, supply); err != nil {
		return settles.broken("Settle must succeed, also if it is repeated", err)
	}
	return nil
}

// until makes rounds until the survey is as expected.
func (c *namerCheck) until(ctx context.Context, r rule, what string, expected func() bool) error {
	err := c.watch(ctx, c.check, expected)
	if errors.Is(err, errNotSeen) {
		return c.failure(r, what, err)
	}
	return err
}

// throughout makes rounds for a twentieth of Timeout, and every survey has to be as expected. There are at least
// two, so that a slow system also shows what the first Settle has done.
func (c *namerCheck) throughout(ctx context.Context, r rule, what string, expected func() bool) error {
	brief := c.check
	brief.Timeout /= 40
	for range 2 {
		switch err := c.watch(ctx, brief, func() bool { return !expected() }); {
		case err == nil:
			return c.failure(r, what, nil)
		case !errors.Is(err, errNotSeen):
			return err
		}
	}
	return nil
}

// watch makes rounds until found returns true. After limit.Timeout it returns errNotSeen.
func (c *namerCheck) watch(ctx context.Context, limit check, found func() bool) error {
	return limit.repeat(ctx, errNotSeen, func() error {
		if err := c.round(ctx); err != nil || found() {
			return err
		}
		return errNotSeen
	})
}

func (c *namerCheck) failure(r rule, what string, cause error) error {
	return fmt.Errorf("%w; the last survey has Waiting %d, Agents %v, Wanted %v and %d names in Spare",
		r.broken(what, cause), c.last.Waiting, c.last.Agents, c.last.Wanted, len(c.last.Spare))
}

// The following conditions are about the last survey.

func (c *namerCheck) allSpare() bool { return len(c.last.Spare) == c.namer.Names() }
func (c *namerCheck) noneFree() bool { return len(c.last.Spare)+len(c.last.Wanted) == 0 }

func (c *namerCheck) isFree(name string) bool {
	return slices.Contains(c.last.Spare, name) || slices.Contains(c.last.Wanted, name)
}

func (c *namerCheck) is(name string, states ...agents.State) func() bool {
	return func() bool { return slices.Contains(states, c.last.Agents[name]) }
}

func (c *namerCheck) isNotBusy(name string) func() bool {
	return func() bool { return c.last.Agents[name] != agents.Busy }
}

func (c *namerCheck) isClosed(name string) func() bool {
	return func() bool { return !c.isFree(name) && !c.is(name, agents.Idle, agents.Busy)() }
}

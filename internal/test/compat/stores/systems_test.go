// This file has the scenarios of a scaler whose job system has its own rules.

package stores

import (
	"context"
	"errors"
	"maps"
	"time"

	"github.com/swactor/provisioning/agents"
)

// A namer is a job system with a fixed set of names, as Slurm is. It wants one for each job that waits.
type namer struct{ jobSystem }

var fixedNames = []string{"cpu0", "cpu1", "cpu2"}

func (namer) Names() int { return len(fixedNames) }

func (n namer) Survey(ctx context.Context) (agents.Survey, error) {
	survey, err := n.jobSystem.Survey(ctx)
	defer n.lock()()
	var unused []string
	for _, name := range fixedNames {
		switch agent := n.jobs.Agents[name]; {
		case agent == nil:
			unused = append(unused, name)
		case !agent.Online && !agent.Closed:
			delete(survey.Agents, name)
			survey.Wanted = append(survey.Wanted, name)
		}
	}
	more := min(len(unused), max(0, survey.Waiting-len(survey.Wanted)))
	survey.Wanted = append(survey.Wanted, unused[:more]...)
	survey.Spare = unused[more:]
	return survey, err
}

func (n namer) Settle(_ context.Context, supply agents.Supply) error {
	defer n.lock()()
	maps.DeleteFunc(n.jobs.Agents, func(name string, agent *registration) bool {
		fate, isHeld := supply.Holders[name]
		if agent.Job != "" && (!isHeld || fate != agents.Alive) {
			n.noteAgent("forget", name)
		}
		return isHeld && fate == agents.Gone
	})
	return nil
}

// signalsOnly is a job system whose agents only SIGTERM can close.
type signalsOnly struct{ jobSystem }

func (s signalsOnly) Survey(ctx context.Context) (agents.Survey, error) {
	survey, err := s.jobSystem.Survey(ctx)
	survey.CannotClose = true
	return survey, err
}

func (signalsOnly) Drain(context.Context, string) error { return errors.ErrUnsupported }

// queueOnly is a job system that has no list of its agents.
type queueOnly struct{ jobSystem }

func (q queueOnly) Survey(ctx context.Context) (agents.Survey, error) {
	survey, err := q.jobSystem.Survey(ctx)
	return agents.Survey{Waiting: survey.Waiting, Unlisted: true}, err
}

var systemScenarios = []scenario{
	{
		name: "queue-stands-still",
		program: scalerProgram(func(w *world, config *agents.Config) {
			config.System = queueOnly{jobSystem{w}}
			config.Max = 1
		}),
		trouble: jobsAreStuck,
		reach: func(w *world) {
			w.cloud.suffer(jobsAreStuck)
			w.enqueue("a")
			w.await(time.Hour, "the scaler warns", func() bool { return len(w.controller.Memos("agents-still/w/")) > 0 })
		},
	},
	{
		name: "names-are-lent",
		program: scalerProgram(func(w *world, config *agents.Config) {
			config.System = namer{jobSystem{w}}
			config.Warm = 0
		}),
		reach: submit([]string{"a", "b"}, stay),
	},
	{
		name:    "quiet-for-a-while",
		program: scalerProgram(func(_ *world, config *agents.Config) { config.ZeroAfter = time.Hour }),
		reach:   waitFor(40 * time.Minute),
		then: func(w *world) { // the hour does not begin again
			w.await(40*time.Minute, "the warm machine goes", func() bool { return len(w.cloud.machines()) == 0 })
		},
	},
	{
		name: "agent-is-signaled",
		program: scalerProgram(func(w *world, config *agents.Config) {
			config.System = signalsOnly{jobSystem{w}}
			config.Max = 1
		}),
		trouble: destroysFail,
		reach: submit([]string{"a"}, func(w *world) {
			w.endJobs()
			w.cloud.suffer(destroysFail)
			w.must(w.controller.Retire(w.ctx, w.keyOf("w-0"), "old"))
			w.wait(5 * time.Minute)
		}),
		underWay: []string{"destroy w-0 v1"},
	},
}

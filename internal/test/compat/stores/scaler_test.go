// This file has the scenarios of a scaler of package agents.

package stores

import (
	"context"
	"net/http"
	"time"

	p "github.com/swactor/provisioning"
	"github.com/swactor/provisioning/agents"
	"github.com/swactor/provisioning/phonehome"
)

// scalerProgram sets its group at each start, so a change of the shim would replace all machines.
func scalerProgram(adjust func(*world, *agents.Config)) program {
	return program{install: installAgents, open: func(w *world) process {
		backend, err := phonehome.New(w.cloud, home)
		w.must(err)
		config := agents.Config{Group: "w", System: jobSystem{w}, Max: 3, Warm: 1, MaxJobTime: 6 * time.Hour}
		adjust(w, &config)
		scaler, err := agents.New(config)
		w.must(err)
		opened := w.openController(scaler.Configure(p.ControllerConfig{Backend: backend, Shape: p.ClusterShape{RunID: run}}))

		routes := http.NewServeMux()
		routes.Handle("POST /home", backend)
		routes.Handle("POST /home/agents", agents.Handler(backend.Authenticate, scaler))
		opened.handler = routes

		group := p.NodeGroupSpec{
			GroupID: "w", Shape: p.NodeShape{Image: "v1"}, Boot: agents.Boot("agent"),
			Rollout: p.Rollout{Surge: 1, HaltAfter: 3}, Health: p.Health{ToleranceSeconds: 600},
		}
		group.Boot.Env[agents.ProbeVariable] = "pgrep job"
		controller := w.controller
		opened.run = func(ctx context.Context) error {
			if err := scaler.SetGroup(ctx, controller.Update, group); err != nil {
				return err
			}
			return controller.Run(ctx)
		}
		return opened
	}}
}

var (
	reusedAgents    = scalerProgram(func(*world, *agents.Config) {})
	singleUseAgents = scalerProgram(func(_ *world, config *agents.Config) { config.SingleUse = true })
	coolingAgents   = scalerProgram(func(_ *world, config *agents.Config) {
		config.Max = 1
		config.Warm = 0
		config.IdleTime = 30 * time.Minute
	})
)

// submit returns a function for [scenario.reach], which begins when some jobs have run for a while.
func submit(jobs []string, steps func(*world)) func(*world) {
	return func(w *world) {
		w.enqueue(jobs...)
		w.wait(20 * time.Minute)
		steps(w)
	}
}

func (w *world) enqueue(jobs ...string) {
	defer w.lock()()
	w.jobs.Queue = append(w.jobs.Queue, jobs...)
}

func (w *world) endJobs() {
	defer w.lock()()
	for _, agent := range w.jobs.Agents {
		agent.Job = ""
	}
}

var scalerScenarios = []scenario{
	{name: "agent-idle", program: reusedAgents, reach: submit(nil, stay)},
	{name: "agents-work", program: reusedAgents, reach: submit([]string{"a", "b"}, stay)},
	{name: "jobs-wait", program: reusedAgents, reach: submit([]string{"a", "b", "c", "d", "e"}, stay)},
	{name: "single-use-agent-works", program: singleUseAgents, reach: submit([]string{"a"}, stay)},
	{name: "agent-not-yet-connected", program: reusedAgents, reach: func(w *world) {
		w.cloud.suffer(agentsAreSilent)
		w.wait(90 * time.Second)
		w.assert(len(w.controller.Memos("agents/w/")) == 1, "an agent is enrolled")
		unlock := w.lock()
		for _, agent := range w.jobs.Agents {
			agent.Online = true // the process dies before it sees that
		}
		unlock()
	}},
	{
		name: "agent-drains", program: reusedAgents,
		reach: submit([]string{"a"}, func(w *world) {
			w.must(w.controller.Retire(w.ctx, w.keyOf("w-0"), "old"))
			w.wait(20 * time.Minute)
		}),
		underWay: []string{"close w-0-*"},
	},
	{
		name: "agent-is-drained", program: coolingAgents, trouble: destroysFail,
		reach: submit([]string{"a"}, func(w *world) {
			w.endJobs()
			w.cloud.suffer(destroysFail)
			w.awaitChange("destroy w-0 v1")
		}),
		underWay: []string{"destroy w-0 v1"},
	},
	{
		name: "agent-cools", program: coolingAgents,
		reach: submit([]string{"a"}, func(w *world) {
			w.endJobs()
			w.wait(15 * time.Minute)
		}),
	},
}

// This file lists the states that need what 19ca36e9 has added to the memos of a scaler, to the records and to
// the journal. The machines and the job system are those of farm_test.go.

package compat

import (
	"context"
	"maps"
	"net/http"
	"slices"
	"testing"
	"time"

	p "github.com/swactor/provisioning"
	"github.com/swactor/provisioning/agents"
	"github.com/swactor/provisioning/phonehome"
)

// farmWith returns a suite like that of a farmKind, for a scaler with other settings.
func farmWith(kind farmKind, adjust func(*farm, *agents.Config), states ...state) suite {
	u := suite{begin: kind.suite().begin}
	u.configure = func(s *service) p.ControllerConfig {
		newFarm(s, kind)
		f, home := s.farm(), farmHome
		home.BootLogs = true
		backend, err := phonehome.New(hoster{s.cloud, f}, home)
		s.must(err)
		config := agents.Config{Group: "w", System: jobSystem{f}, Max: farmMax, Warm: kind.warm, SingleUse: kind.singleUse, MaxJobTime: 6 * time.Hour}
		adjust(f, &config)
		f.scaler, err = agents.New(config)
		s.must(err)
		f.routes = http.NewServeMux()
		f.routes.Handle("POST /home", backend)
		f.routes.Handle("POST /home/agents", agents.Handler(backend.Authenticate, f.scaler))
		return f.scaler.Configure(p.ControllerConfig{Backend: backend, Shape: p.ClusterShape{RunID: "farm"},
			Retry: p.RetryPolicy{MaxRestartDelay: time.Hour, AmbiguousCreateTimeout: time.Hour}})
	}
	u.states = states
	return u
}

func asItIs(*farm, *agents.Config) {}

// farmState is a row of farmStates for farmWith. After it, only so many machines may be left.
func farmState(name string, before, after func(*farm), left int) state {
	return state{name,
		func(s *service) { before(s.farm()); s.farm().leave() },
		func(s *service) {
			f := s.farm()
			f.start()
			after(f)
			f.warm = left
			f.finish(nil)
		}}
}

// namer is a job system that has a fixed set of names, as Slurm has. It wants one for each job that waits.
type namer struct{ jobSystem }

func (namer) Names() int { return farmMax }

func (n namer) Survey(ctx context.Context) (agents.Survey, error) {
	survey, err := n.jobSystem.Survey(ctx)
	defer n.lock()()
	var unused []string
	for _, name := range []string{"cpu0", "cpu1", "cpu2", "cpu3"} {
		switch r := n.Agents[name]; {
		case r == nil:
			unused = append(unused, name)
		case !r.Online && !r.Closed: // S5
			delete(survey.Agents, name)
			survey.Wanted = append(survey.Wanted, name)
		}
	}
	more := min(len(unused), max(0, survey.Waiting-len(survey.Wanted)))
	survey.Wanted, survey.Spare = append(survey.Wanted, unused[:more]...), unused[more:]
	return survey, err
}

func (n namer) Settle(_ context.Context, supply agents.Supply) error {
	defer n.lock()()
	maps.DeleteFunc(n.Agents, func(name string, r *registration) bool {
		fate, held := supply.Holders[name]
		if r.Job != "" && (!held || fate != agents.Alive) && !r.Closed {
			n.t.Errorf("the scaler does not know the machine of %s, which has job %s", name, r.Job)
			r.Closed = true // S7
		}
		return held && fate == agents.Gone
	})
	return nil
}

// disconnect lets the job system lose all agents but one, although their machines still report.
func (f *farm) disconnect() {
	defer f.lock()()
	f.Trouble = agentsAreOff
	for _, name := range slices.Sorted(maps.Keys(f.Agents))[1:] {
		f.Agents[name].Online = false
	}
}

func (f *farm) suspects() (n int) {
	for _, e := range f.Slots() {
		if e.Suspected() {
			n++
		}
	}
	return n
}

var memoSuites = []suite{
	farmWith(farmKind{}, func(f *farm, c *agents.Config) { c.System = namer{jobSystem{f}} },
		farmState("names-are-lent", func(f *farm) { f.work("a", "b") }, func(f *farm) { f.expect(time.Hour, nothing); f.work("c") }, 0)),
	farmWith(farmKind{}, func(_ *farm, c *agents.Config) { c.Max, c.IdleTime = 1, 30*time.Minute },
		farmState("idle-for-a-while",
			func(f *farm) { f.work("a"); f.endJobs(); f.wait(25 * time.Minute) },
			func(f *farm) { f.expectReplaced(15*time.Minute, 1, "") }, 0)),
	farmWith(farmKind{warm: 1}, func(_ *farm, c *agents.Config) { c.ZeroAfter = 2 * time.Hour },
		farmState("quiet-for-a-while",
			func(f *farm) { f.wait(90 * time.Minute) },
			func(f *farm) { f.expectReplaced(time.Hour, 1, "") }, 0)),
	farmWith(farmKind{singleUse: true}, asItIs,
		farmState("used", func(f *farm) { f.work("a") }, (*farm).expectSteady, 0)),
	farmWith(farmKind{warm: 1}, func(_ *farm, c *agents.Config) { c.Max = 1 },
		farmState("drained",
			func(f *farm) {
				f.cloud.set("destroys fail")
				f.must(f.Retire(f.ctx, f.key("w-0"), "old"))
				f.wait(10 * time.Minute)
			},
			func(f *farm) { f.expectReplaced(30*time.Minute, 1, "v1") }, 1),
		farmState("agent-failed",
			func(f *farm) {
				f.cloud.set("destroys fail")
				lease := f.onlyLease()
				unlock := f.lock()
				f.Hosts[lease].Shim = "exited"
				unlock()
				f.wait(time.Minute)
			},
			func(f *farm) { f.expectReplaced(30*time.Minute, 1, "v1") }, 1),
		farmState("on-trial", func(f *farm) { f.deploy("v2"); f.wait(5 * time.Minute) }, func(f *farm) { f.wait(time.Hour) }, 1)),
	farmWith(farmKind{warm: 3}, func(_ *farm, c *agents.Config) { c.Max = 3 },
		farmState("suspected",
			func(f *farm) {
				f.wait(time.Hour) // the trial of the machines is over
				f.disconnect()    // no job waits, or the machines would give their places to it
				f.wait(10 * time.Minute)
				f.assert(f.suspects() > 0, "the scaler suspects a machine")
			},
			func(f *farm) { // only the reason shows that the suspicion is the scaler's, which may take it back
				f.suffer("")
				f.wait(5 * time.Minute)
				f.assert(f.suspects() == 0, "the suspicion ends when the agent is back")
				f.expect(2*time.Hour, nothing)
			}, 3)),
}

func TestWriteMemos(t *testing.T) {
	for _, u := range memoSuites {
		u.write(t)
	}
	const memo = `memo/agents/w/\S+ .*`
	expectStored(t, memoSuites, memo+`"name":"cpu`, memo+`"used":true`, memo+`"drained":true`, memo+`"idleSince":"`, `memo/agents-quiet/w/ 20`,
		`state .*"sized":true`, `state .*"provenAt":"`, `state .*"tolerance":`,
		`journal .*"AgentFailed"`, `journal .*"NodeSuspected".*"in":`, `journal .*"ambiguousCreateTimeout":`)
}

func TestReadMemos(t *testing.T) {
	for _, u := range memoSuites {
		u.read(t)
	}
}

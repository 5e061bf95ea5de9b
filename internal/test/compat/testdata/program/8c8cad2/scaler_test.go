// This file lists the states of a scaler. They say what happens to jobs, machines and memos. They
// leave open when that happens, in which order, and in which slots. In every state the farm itself
// fails the test if a job is killed or an agent is enrolled twice.

package compat

import (
	"encoding/json"
	"maps"
	"slices"
	"strings"
	"testing"
	"time"

	p "github.com/swactor/provisioning"
)

const farmMax = 4

// Each of farmKinds goes through all of farmStates. The first two are written as docs/agents.md of the
// release says. The others have a fixed group too, in both ways that the release accepts.
var farmKinds = []farmKind{
	{name: "reused", warm: 1},
	{name: "single-use", warm: 1, singleUse: true},
	{name: "fixed-by-update", fixed: true},
	{name: "fixed-in-shape", warm: 1, fixed: true, inShape: true},
}

func TestWriteScaler(t *testing.T) { eachFarm(t, suite.write) }
func TestReadScaler(t *testing.T)  { eachFarm(t, suite.read) }

func eachFarm(t *testing.T, run func(suite, *testing.T)) {
	for _, kind := range farmKinds {
		t.Run(kind.name, func(t *testing.T) { t.Parallel(); run(kind.suite(), t) })
	}
}

func (k farmKind) suite() suite {
	u := suite{
		configure: func(s *service) p.ControllerConfig { return newFarm(s, k) },
		begin:     func(s *service) { s.farm().start(); s.wait(15 * time.Minute) },
	}
	for _, row := range farmStates {
		u.states = append(u.states, state{k.name + "-" + row.name,
			func(s *service) { row.before(s.farm()); s.farm().leave() },
			func(s *service) {
				fixed := s.farm().leasesWith("db")
				s.assert(!k.fixed || len(fixed) == 1 || s.Status().TearingDown, "the fixed group has its machine")
				s.farm().start()
				row.after(s.farm())
				s.farm().finish(fixed)
			}})
	}
	return u
}

var farmStates = []struct {
	name          string
	before, after func(*farm)
}{
	{"idle", func(*farm) {}, func(f *farm) { f.expectSteady() }},
	{"working", func(f *farm) { f.work("a", "b") }, func(f *farm) { f.expectSteady() }},
	{"jobs-wait",
		func(f *farm) { f.work("a", "b", "c", "d"); f.submit("e", "f"); f.wait(time.Minute) },
		func(f *farm) { f.expectSteady() }},
	{"job-ends-in-between",
		func(f *farm) { f.work("a") },
		func(f *farm) { f.endJobs(); f.work("next") }},
	{"job-seen-only-by-probe",
		func(f *farm) { f.suffer(jobsAreHid); f.work("a"); f.deploy("v2"); f.wait(20 * time.Minute) },
		func(f *farm) { f.wait(time.Hour); f.expectRunning("a") }},
	{"job-asks-for-a-secret",
		func(f *farm) { f.work("a") },
		func(f *farm) { // before the shim's first report, only the memo says that the machine has had one
			key, answer := f.keyOf("a"), ""
			for range 600 {
				f.wait(100 * time.Millisecond)
				if answer = f.post(key, "/home/agents", "state=waiting"); answer != "" {
					break
				}
			}
			f.assert(strings.HasPrefix(answer, "wait ") && !strings.Contains(answer, "export"), "the machine gets no second secret")
		}},
	{"waiting-for-variables",
		func(f *farm) { f.beginUnproven(enrollFails) },
		func(f *farm) { f.finishUnproven() }},
	{"not-yet-connected",
		func(f *farm) { f.beginUnproven(agentsAreOff) },
		func(f *farm) { f.finishUnproven() }},
	{"unproven-canary",
		func(f *farm) {
			f.work("a", "b")
			f.suffer(agentsAreOff)
			f.deploy("v2")
			f.wait(90 * time.Second)
			f.assert(len(f.leasesWith("v2")) > 0 && f.unproven() > 0, "the new image has an unproven node")
		},
		func(f *farm) {
			f.expectKept(time.Minute)
			f.assert(f.closed() == 0, "no old agent is closed in favor of one that has not connected")
			f.suffer("")
			f.finishRollout("a", "b")
		}},
	{"draining",
		func(f *farm) { f.beginDrain() },
		func(f *farm) { f.expectMemosKept(10 * time.Minute); f.finishRollout("a") }},
	{"drained-in-between",
		func(f *farm) { f.beginDrain() },
		func(f *farm) { // the agent is offline because the writer has closed it, so there is no cause to doubt the list
			lease := f.placed()["a"]
			f.endJobs()
			f.wait(10 * time.Minute)
			_, exists := f.machines()[lease]
			f.assert(!exists, "the drained machine is given back")
			f.assert(f.warm > 0 || strings.HasPrefix(f.cloud.changes(), "rented [],"), "nothing is rented without a job")
		}},
	{"teardown",
		func(f *farm) { f.work("a"); go f.Teardown(f.ctx); f.wait(10 * time.Minute) },
		func(f *farm) { f.expectSteady(); f.expectRunning("a") }},
}

// work submits jobs, and waits until they run and the group has come to rest.
func (f *farm) work(jobs ...string) {
	f.t.Helper()
	f.submit(jobs...)
	f.wait(20 * time.Minute)
	f.expectRunning(jobs...)
}

func (f *farm) expectRunning(jobs ...string) {
	f.t.Helper()
	for _, job := range jobs {
		f.assert(f.placed()[job] != "", "job "+job+" runs")
	}
}

// expectSteady expects that no machine comes or goes.
func (f *farm) expectSteady() {
	f.t.Helper()
	f.expectMemosKept(10 * time.Minute)
	f.expect(time.Hour, nothing)
}

// expectKept expects that no machine goes within d. New ones may come.
func (f *farm) expectKept(d time.Duration) {
	f.t.Helper()
	f.wait(d)
	changes := f.cloud.changes()
	f.assert(strings.HasSuffix(changes, "destroyed []"), "no machine is replaced: "+changes)
}

// expectMemosKept expects that the memos of busy machines keep their keys and fields. Nothing happens
// to those machines, so a field that differs is one that this build has not understood.
func (f *farm) expectMemosKept(d time.Duration) {
	f.t.Helper()
	before := f.memos()
	f.wait(d)
	after := f.memos()
	for job, lease := range f.placed() {
		key := "agents/w/" + f.hostOf(lease).Agent
		f.assert(before[key] != nil, "the agent of job "+job+" has a memo")
		same(f.t, "memo "+key, before[key], after[key])
	}
}

func (f *farm) beginUnproven(why trouble) {
	f.suffer(why)
	f.submit("a", "b")
	f.wait(90 * time.Second)
	f.assert(f.unproven() > 0 && len(f.placed()) < 2, "a job waits for an unproven node")
}

func (f *farm) finishUnproven() {
	f.suffer("")
	f.expectKept(10 * time.Minute)
	f.expectRunning("a", "b")
	f.assert(f.unproven() == 0, "all nodes are proven")
}

// beginDrain lets the machine of the job "a" leave for a rollout.
func (f *farm) beginDrain() {
	f.work("a")
	f.deploy("v2")
	f.wait(30 * time.Minute)
	e, _ := f.Explain(f.keyOf("a").Node)
	f.assert(e.Intent == p.Deleting && (f.singleUse || f.closed() == 1), "the machine of the job drains")
}

// finishRollout expects that the old jobs go on, and that a new one gets the new image meanwhile.
func (f *farm) finishRollout(jobs ...string) {
	f.wait(time.Hour)
	f.work("late")
	f.expectRunning(jobs...)
	f.assert(f.machines()[f.placed()["late"]].Image == "v2", "a new job gets the new image")
}

// finish ends all jobs. Then only the warm machines and the fixed ones may be left, and no
// registration or memo of any other.
func (f *farm) finish(fixed []p.ProviderLeaseID) {
	f.t.Helper()
	f.wait(time.Minute)
	for range 2 { // the first round makes room for the jobs that wait
		f.endJobs()
		f.wait(10 * time.Minute)
	}
	f.wait(20 * time.Minute)
	f.cloud.changes()
	warm := f.warm
	if f.Status().TearingDown {
		warm, fixed = 0, nil
	}
	f.assert(slices.Equal(f.leasesWith("db"), fixed), "the fixed group has the same machine")
	f.assert(len(f.leasesWith(f.Image)) == warm && len(f.machines()) == warm+len(fixed), "only the warm machines are left")
	f.assert(!slices.ContainsFunc(f.Status().Groups, func(g p.GroupStatus) bool { return g.Halted > 0 }), "no rollout is halted")
	survey, err := jobSystem{f}.Survey(f.ctx)
	f.must(err)
	f.assert(survey.Waiting == 0 && len(f.placed()) == 0, "all jobs are done")
	f.assert(len(survey.Agents) == warm && len(f.memos()) == warm, "no registration and no memo outlives its machine")
}

func (f *farm) hostOf(lease p.ProviderLeaseID) host { defer f.lock()(); return *f.Hosts[lease] }
func (f *farm) keyOf(job string) p.ExternalKey      { return f.hostOf(f.placed()[job]).Key }

func (f *farm) leasesWith(image string) []p.ProviderLeaseID {
	machines := f.machines()
	maps.DeleteFunc(machines, func(_ p.ProviderLeaseID, m machine) bool { return m.Image != image })
	return slices.Sorted(maps.Keys(machines))
}

func (f *farm) memos() map[string]any {
	all := map[string]any{}
	for _, memo := range f.Memos("agents/w/") {
		var fields any
		f.must(json.Unmarshal(memo.Value, &fields))
		all[memo.Key] = fields
	}
	return all
}

func (f *farm) unproven() (n int) {
	for _, node := range f.Driver().NodesOf("w") {
		if node.Record.Unproven {
			n++
		}
	}
	return n
}

func (f *farm) closed() (n int) {
	defer f.lock()()
	for _, r := range f.Agents {
		if r.Closed {
			n++
		}
	}
	return n
}

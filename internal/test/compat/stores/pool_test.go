// This file has the scenarios of memos, and of a pool with its claims.

package stores

import (
	"context"
	"errors"
	"fmt"
	"slices"
	"time"

	p "github.com/swactor/provisioning"
	"github.com/swactor/provisioning/pool"
)

// openPool begins a process with a pool for the group "w", which [world.fillPool] adds.
func (w *world) openPool(config pool.Config, backend p.EffectBackend) process {
	config.Group = "w"
	jobs, err := pool.New(config)
	w.must(err)
	w.service = jobs
	return w.openController(jobs.Configure(p.ControllerConfig{Shape: p.ClusterShape{RunID: run}, Backend: backend}))
}

var poolProgram = program{open: func(w *world) process {
	return w.openPool(pool.Config{Max: 8, Warm: 1, JobsPerMachine: 2, MaxUses: 3, MaxJobTime: 2 * time.Hour, ZeroAfter: 24 * time.Hour}, w.cloud)
}}

func (w *world) pool() *pool.Pool { return w.service.(*pool.Pool) }

func (w *world) fillPool() {
	group := p.NodeGroupSpec{GroupID: "w", Shape: p.NodeShape{Image: "v1"}, Rollout: p.Rollout{Surge: 1, MinReadySeconds: 60, HaltAfter: 2}}
	w.must(w.pool().SetGroup(w.ctx, w.controller.Update, group))
	w.wait(2 * time.Minute)
}

// withJobs returns a function for [scenario.reach], which begins when some jobs have run for a while.
func withJobs(jobs []string, steps func(*world, []*pool.Claim)) func(*world) {
	return func(w *world) {
		w.fillPool()
		claims := w.acquire(jobs...)
		w.wait(15 * time.Minute)
		steps(w, claims)
	}
}

// acquire also notes the machine of each job in a memo, for [world.resumed].
func (w *world) acquire(jobs ...string) (claims []*pool.Claim) {
	w.t.Helper()
	ctx, cancel := context.WithTimeout(w.ctx, 30*time.Minute)
	defer cancel()
	for _, job := range jobs {
		claim, err := w.pool().Acquire(ctx, job)
		w.must(err)
		w.must(w.controller.SetMemos(ctx, p.Record{Key: "job/" + job + "/", Value: []byte(placeOf(claim))}))
		claims = append(claims, claim)
	}
	return claims
}

func placeOf(claim *pool.Claim) string {
	return claim.Key.Label() + " " + string(claim.Lease) + " " + claim.Endpoint.Host
}

// resumed expects exactly the claims of some jobs, on the machines that the writer gave them.
func (w *world) resumed(jobs ...string) []*pool.Claim {
	w.t.Helper()
	ctx, cancel := context.WithTimeout(w.ctx, time.Minute)
	defer cancel()
	claims, err := w.pool().Claims(ctx)
	w.must(err)
	isResumed := func(claim *pool.Claim, job string) bool { return claim.Job == job && claim.Resumed }
	w.assert(slices.EqualFunc(claims, jobs, isResumed), fmt.Sprintf("the claims of %q are resumed", jobs))
	for _, claim := range claims {
		memos := w.controller.Memos("job/" + claim.Job + "/")
		w.assert(len(memos) == 1 && string(memos[0].Value) == placeOf(claim), "job "+claim.Job+" has the same machine")
	}
	return claims
}

// expectLastJob expects that the machine of the job "a" takes no other one, although it has a free place.
func expectLastJob(w *world) {
	last := w.resumed("a")[0]
	w.assert(w.acquire("next")[0].Key != last.Key, "the next job gets another machine")
}

var poolScenarios = []scenario{
	{name: "memo-of-the-user", program: poolProgram, reach: func(w *world) {
		w.fillPool()
		w.must(w.controller.SetMemos(w.ctx, p.Record{Key: "mine/é 1", Value: []byte("\x00\xff not JSON")}))
	}},
	{
		name: "claims", program: poolProgram,
		reach: withJobs([]string{"a", "b", "c é"}, func(*world, []*pool.Claim) {}),
		then:  func(w *world) { w.resumed("a", "b", "c é") },
	},
	{
		name: "claim-lost", program: poolProgram,
		reach: withJobs([]string{"a"}, func(w *world, claims []*pool.Claim) {
			w.cloud.vanish(claims[0].Key.Node)
			w.assert(w.controller.Lost(claims[0].Key.Token(), "gone"), "the loss is taken")
			w.wait(15 * time.Minute)
		}),
		then: func(w *world) {
			w.assert(errors.Is(context.Cause(w.resumed("a")[0].Context()), pool.ErrLost), "the job hears of the loss")
		},
	},
	{
		name: "claim-expiring", program: poolProgram,
		reach: withJobs([]string{"a"}, func(w *world, _ []*pool.Claim) { w.wait(75 * time.Minute) }),
		then: func(w *world) { // the two hours of MaxJobTime neither end early nor begin again
			job := w.resumed("a")[0].Context()
			w.wait(25 * time.Minute)
			w.assert(job.Err() == nil, "the job still runs")
			w.wait(10 * time.Minute)
			w.assert(errors.Is(context.Cause(job), pool.ErrExpired), "the claim has expired")
		},
	},
	{
		name: "machine-spent", program: poolProgram,
		reach: withJobs([]string{"a", "b"}, func(w *world, claims []*pool.Claim) {
			w.must(claims[1].Discard(w.ctx))
			w.wait(15 * time.Minute)
		}),
		then: expectLastJob,
	},
	{
		name: "machine-used-up", program: poolProgram,
		reach: withJobs([]string{"a", "b"}, func(w *world, claims []*pool.Claim) {
			w.must(claims[1].Done(w.ctx))
			third := w.acquire("c")[0]
			w.assert(third.Key == claims[0].Key, "the third job has the same machine")
			w.must(third.Done(w.ctx))
			w.wait(15 * time.Minute)
		}),
		then: expectLastJob,
	},
	{
		name: "pool-rollout-behind-jobs", program: poolProgram,
		reach: withJobs([]string{"a", "b", "c", "d"}, func(w *world, _ []*pool.Claim) {
			w.setImage("v2")
			w.wait(30 * time.Minute)
		}),
		then: func(w *world) {
			w.resumed("a", "b", "c", "d")
			late, _ := w.cloud.find(w.acquire("late")[0].Lease)
			w.assert(late.Image == "v2", "a new job gets the new image")
		},
	},
}

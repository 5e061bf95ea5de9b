// This file lists the states of a pool. They say what happens to the jobs and their
// machines, and leave open which slots the pool uses.

package compat

import (
	"bytes"
	"context"
	"errors"
	"slices"
	"strings"
	"testing"
	"time"

	p "github.com/swactor/provisioning"
	"github.com/swactor/provisioning/pool"
)

func newPool(t *testing.T, group p.NodeGroupID) *pool.Pool {
	jobs, err := pool.New(pool.Config{Group: group, Max: 8, Warm: 1, JobsPerMachine: 2, MaxUses: 3, MaxJobTime: 6 * time.Hour, ZeroAfter: 24 * time.Hour})
	must(t, err)
	return jobs
}

var poolGroup = p.NodeGroupSpec{GroupID: "w", Shape: p.NodeShape{Image: "v1"}, Rollout: p.Rollout{Surge: 1, MinReadySeconds: 60, HaltAfter: 2}}

var pools = suite{
	configure: func(s *service) p.ControllerConfig {
		s.pool = newPool(s.t, "w")
		return s.jobs().Configure(p.ControllerConfig{Shape: p.ClusterShape{RunID: "farm"}, Backend: s.cloud})
	},
	begin: func(s *service) {
		s.wait(0)
		s.must(s.jobs().SetGroup(s.ctx, s.Update, poolGroup))
		s.wait(time.Hour)
		s.expectImages("v1")
	},
	states: poolStates,
}

func TestWritePools(t *testing.T) { pools.write(t) }
func TestReadPools(t *testing.T)  { pools.read(t) }

var userMemo = p.Record{Key: "mine/é 1", Value: []byte("\x00\xff not JSON")}

var poolStates = []state{
	{"memo-of-the-user",
		func(s *service) {
			s.must(s.SetMemos(s.ctx, userMemo, p.Record{Key: "mine/deleted", Value: []byte("x")}))
			s.must(s.SetMemos(s.ctx, p.Record{Key: "mine/deleted"}))
		},
		func(s *service) {
			memos := s.Memos("mine/")
			s.assert(len(memos) == 1 && memos[0].Key == userMemo.Key && bytes.Equal(memos[0].Value, userMemo.Value), "the memo is kept")
			s.expect(time.Hour, nothing)
		}},
	{"claims-running",
		func(s *service) { s.acquire("a", "b", "c é") },
		func(s *service) {
			claims := s.resumed("a", "b", "c é")
			s.expect(2*time.Hour, nothing)
			s.finish(claims...)
		}},
	{"claim-lost",
		func(s *service) {
			a := s.acquire("a")[0]
			s.vanish(string(a.Key.Node))
			s.assert(s.Lost(a.Key.Token(), "gone"), "the loss is taken")
			s.wait(10 * time.Minute)
		},
		func(s *service) {
			a := s.resumed("a")[0]
			s.assert(errors.Is(context.Cause(a.Context()), pool.ErrLost), "the job hears of the loss")
			s.must(a.Done(s.ctx))
			s.finish(s.acquire("a")...)
		}},
	{"machine-spent",
		func(s *service) { s.must(s.acquireTogether("a", "b")[1].Discard(s.ctx)) },
		func(s *service) { s.expectLastJob("a") }},
	{"machine-used-up",
		func(s *service) {
			s.must(s.acquireTogether("a", "b")[1].Done(s.ctx))
			s.must(s.acquireTogether("a", "c")[1].Done(s.ctx))
		},
		func(s *service) { s.expectLastJob("a") }},
	{"claim-expired",
		func(s *service) {
			s.acquire("old")
			s.wait(5 * time.Hour)
			s.acquireTogether("old", "a")
			s.wait(70 * time.Minute)
		},
		func(s *service) { s.expectLastJob("a") }},
	{"claim-expiring",
		func(s *service) { s.acquire("a"); s.wait(5 * time.Hour) },
		func(s *service) { // the six hours of MaxJobTime neither end early nor begin again
			a := s.resumed("a")[0]
			s.wait(55 * time.Minute)
			s.expectRunning(a)
			s.wait(10 * time.Minute)
			s.assert(errors.Is(context.Cause(a.Context()), pool.ErrExpired), "the claim has expired")
			s.finish()
			s.assert(!s.runs(a), "its machine is given back")
		}},
	{"without-jobs",
		func(s *service) { s.finish(s.acquire("a")...); s.wait(22 * time.Hour) },
		func(s *service) { // one of the 24 hours of ZeroAfter is left
			s.expect(50*time.Minute, nothing)
			s.expectReplaced(40*time.Minute, 1, "")
		}},
	{"pool-rollout-with-canary",
		func(s *service) { s.beginPoolRollout("v2", 20*time.Second) },
		func(s *service) { s.finishPoolRollout("v2") }},
	{"pool-rollout-half-done",
		func(s *service) { s.beginPoolRollout("v2", 90*time.Second); s.expectBusyDrain() },
		func(s *service) { s.finishPoolRollout("v2") }},
	{"pool-rollout-behind-jobs",
		func(s *service) { s.beginPoolRollout("v2", time.Hour); s.expectBusyDrain() },
		func(s *service) { s.finishPoolRollout("v2") }},
	{"pool-rollout-halted",
		func(s *service) {
			s.acquire(busyJobs...)
			s.image("bad")
			s.wait(time.Hour)
			s.assert(s.halted(), "the rollout is halted")
		},
		func(s *service) {
			claims := s.resumed(busyJobs...)
			s.wait(time.Hour)
			s.assert(s.halted(), "the rollout is still halted")
			claims = append(claims, s.acquire("x", "y", "z")...) // they need another machine, with the fallback
			s.image("v1")
			s.finish(claims...)
		}},
}

// busyJobs fill three machines.
var busyJobs = []string{"a", "b", "c", "d", "e", "f"}

func (s *service) beginPoolRollout(image string, d time.Duration) {
	s.acquire(busyJobs...)
	s.wait(time.Hour)
	s.image(image)
	s.wait(d)
	s.assert(slices.Contains(s.images(), "v1") && slices.Contains(s.images(), image), "the rollout is under way")
}

func (s *service) expectBusyDrain() {
	s.t.Helper()
	s.assert(slices.ContainsFunc(s.claims(), func(c *pool.Claim) bool {
		e, _ := s.Explain(c.Key.Node)
		return e.Intent == p.Deleting
	}), "a machine with a job drains")
}

// finishPoolRollout expects that the jobs keep their machines, that a new job gets the new
// image while they run, and that no old machine outlasts them.
func (s *service) finishPoolRollout(image string) {
	claims := s.resumed(busyJobs...)
	s.wait(2 * time.Hour)
	late := s.acquire("late")[0]
	s.assert(s.machines()[late.Lease].Image == image, "a new job gets the new image")
	rented, _, _ := strings.Cut(s.cloud.changes(), ",")
	s.assert(!strings.Contains(rented, ":v1"), "no machine is rented with the old image")
	s.finish(append(claims, late)...)
	s.expectImages(image)
	s.assert(!s.halted(), "the rollout has ended without a halt")
}

func (s *service) jobs() *pool.Pool { return s.pool.(*pool.Pool) }

func (s *service) runs(c *pool.Claim) bool { _, ok := s.machines()[c.Lease]; return ok }

// acquire also notes the machine of each job in a memo, for resumed.
func (s *service) acquire(jobs ...string) (claims []*pool.Claim) {
	s.t.Helper()
	ctx, cancel := context.WithTimeout(s.ctx, 30*time.Minute)
	defer cancel()
	for _, job := range jobs {
		claim, err := s.jobs().Acquire(ctx, job)
		s.must(err)
		s.must(s.SetMemos(ctx, p.Record{Key: "job/" + job + "/", Value: []byte(placeOf(claim))}))
		claims = append(claims, claim)
	}
	s.wait(time.Minute)
	return claims
}

func placeOf(c *pool.Claim) string {
	return c.Key.Label() + " " + string(c.Lease) + " " + c.Endpoint.Host
}

func (s *service) acquireTogether(a, b string) []*pool.Claim {
	s.t.Helper()
	claims := s.acquire(a, b)
	s.assert(claims[0].Key == claims[1].Key, "both jobs have the same machine")
	return claims
}

func (s *service) claims() []*pool.Claim {
	s.t.Helper()
	s.wait(0)
	ctx, cancel := context.WithTimeout(s.ctx, time.Minute)
	defer cancel()
	claims, err := s.jobs().Claims(ctx)
	s.must(err)
	return claims
}

// resumed expects exactly the claims of the given jobs, on the machines that the writer gave them.
func (s *service) resumed(jobs ...string) []*pool.Claim {
	s.t.Helper()
	claims := s.claims()
	if !slices.EqualFunc(claims, jobs, func(c *pool.Claim, job string) bool { return c.Job == job && c.Resumed }) {
		s.t.Fatalf("%d claims are resumed, want those of %q", len(claims), jobs)
	}
	for _, c := range claims {
		memos := s.Memos("job/" + c.Job + "/")
		s.assert(len(memos) == 1 && string(memos[0].Value) == placeOf(c), "job "+c.Job+" has the same machine")
	}
	return claims
}

func (s *service) expectRunning(c *pool.Claim) {
	s.t.Helper()
	s.assert(c.Context().Err() == nil && s.runs(c), "job "+c.Job+" still has its machine")
}

// finish ends jobs that must still be running, and lets the pool shrink.
func (s *service) finish(claims ...*pool.Claim) {
	s.t.Helper()
	for _, c := range claims {
		s.expectRunning(c)
		s.must(c.Done(s.ctx))
	}
	s.wait(time.Hour)
	s.cloud.changes()
}

// expectLastJob expects that the machine of a job takes no other one although it has a free
// place, and that it goes afterwards.
func (s *service) expectLastJob(job string) {
	s.t.Helper()
	last, next := s.resumed(job)[0], s.acquire("next")[0]
	s.assert(next.Key != last.Key, "the next job gets another machine")
	s.finish(last, next)
	s.assert(!s.runs(last), "the machine is given back")
}

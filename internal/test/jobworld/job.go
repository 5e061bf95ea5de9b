// This file runs jobs, on a fixed group, through a pool or through the job system.

package jobworld

import (
	"context"
	"errors"
	"slices"
	"time"

	"github.com/stretchr/testify/assert"

	"github.com/swactor/provisioning"
	"github.com/swactor/provisioning/fakebackend"
	"github.com/swactor/provisioning/pool"
)

// Job is work for one place on a machine.
type Job struct {
	ID     string
	Labels []string // only an agent that has them all takes it
	Takes  time.Duration
	EndsAt time.Time // zero until it has begun
	// Crashes says that it ends its agent with the status 137 once its time is over. The jobs of that agent are queued again.
	Crashes bool

	arrivedAt time.Time
	host      *Host
	work      *fakebackend.Job // nil under phonehome, where the cloud knows no agent
	ended     chan struct{}
}

// NewJob returns a job that arrives now.
func NewJob(id string, takes time.Duration, labels ...string) *Job {
	return &Job{ID: id, Labels: labels, Takes: takes, arrivedAt: time.Now(), ended: make(chan struct{})}
}

// place puts a job on a machine, which has to run.
func (w *World) place(job *Job, h *Host) {
	job.host, job.EndsAt = h, w.Now().Add(job.Takes)
	h.Jobs, w.Waits = append(h.Jobs, job), append(w.Waits, w.Now().Sub(job.arrivedAt))
	h.Uses++
	var err error
	if !w.options.Phonehome {
		job.work, err = w.Cloud.StartJob(h.Key, 0)
	}
	assert.True(w.T, h.Dead || err == nil && h.GoneAt.IsZero(), "a job has got %v, which does not run: %v", h.Key, err)
}

// end takes a job off its machine. It returns false if the job has ended before.
func (job *Job) end() bool {
	i := slices.Index(job.host.Jobs, job)
	if i < 0 {
		return false
	}
	job.host.Jobs = slices.Delete(job.host.Jobs, i, i+1)
	if job.work != nil {
		job.work.Finish()
	}
	close(job.ended)
	return true
}

// Begin starts a job on a machine, past the pool and the queue of the job system. It needs the lock.
func (w *World) Begin(h *Host, takes time.Duration) { w.begin(NewJob("", takes), h) }

// begin lets a job run on a machine until its time is over.
func (w *World) begin(job *Job, h *Host) {
	w.place(job, h)
	w.later(job.Takes, func() {
		w.updateCloud()
		w.locked(func() {
			if job.Crashes && slices.Contains(h.Jobs, job) {
				w.System.crash(h)
			} else if job.host == h && job.end() && !h.Dead {
				w.Done++
				w.System.finish(h)
			}
		})
	})
}

// RunJob runs a job on whatever the service has, and returns when it has ended. A fixed group has no
// queue, so there the job waits for a machine that is up, empty and not drained.
func (w *World) RunJob(id string, takes time.Duration, labels ...string) {
	s, job := w.Process(), NewJob(id, takes, labels...)
	switch {
	case s.Pool != nil:
		w.RunClaim(id, takes, Plain)
		return
	case s.Scaler != nil:
		w.Enqueue(job)
	default:
		for !w.beginOnFreeHost(job) && Sleep(w.T.Context(), time.Second) {
		}
	}
	select {
	case <-job.ended:
	case <-w.T.Context().Done():
	}
}

func (w *World) beginOnFreeHost(job *Job) bool {
	w.updateCloud()
	return Read(w, func() bool {
		i := slices.IndexFunc(w.Hosts, func(h *Host) bool { return w.Serves(h) && len(h.Jobs) == 0 })
		if i >= 0 {
			w.begin(job, w.Hosts[i])
		}
		return i >= 0
	})
}

// Serves reports whether a machine is up, and has been neither drained nor destroyed. It needs the lock.
func (w *World) Serves(h *Host) bool {
	return !h.UpAt.IsZero() && !h.UpAt.After(w.Now()) && !h.Drained && !h.Dead && h.StoppedAt.IsZero() && h.GoneAt.IsZero()
}

// Acquire asks the pool of whichever process runs for a claim. It panics if a day brings none.
func (w *World) Acquire(id string) *pool.Claim {
	for end := time.Now().Add(24 * time.Hour); time.Now().Before(end); time.Sleep(time.Second) {
		s := w.Process()
		ctx, cancel := context.WithDeadline(s.Context, end)
		c, err := s.Pool.Acquire(ctx, id)
		if cancel(); err == nil {
			return c
		}
	}
	panic("a job starves: " + w.Controller().ExplainCluster().String())
}

// Occupy notes that a job of a pool runs on a machine until end is called.
func (w *World) Occupy(key provisioning.ExternalKey) (end func()) {
	job := NewJob("", 0)
	w.updateCloud()
	w.locked(func() { w.place(job, w.hosts[key]) })
	return func() { w.locked(func() { job.end() }) }
}

// Habit is how a job treats its claim.
type Habit int

const (
	Plain     Habit = iota
	Abandons        // it never calls Done
	Discards        // it calls Discard
	Impatient       // its first calls of Acquire give up during a commit
)

// RunClaim runs a job of the first pool as a caller in another process does, through any number of
// restarts. It checks what the pool promises about a claim.
func (w *World) RunClaim(id string, takes time.Duration, habit Habit) {
	job := NewJob(id, takes)
	for i := 0; habit == Impatient && i < 5; i++ {
		ctx, cancel := context.WithTimeout(w.T.Context(), w.UpTo(2*w.CommitTime))
		w.Process().Pool.Acquire(ctx, id) // with any result
		cancel()
	}
	c := w.Acquire(id)
	h, config := w.Host(c.Key), w.Process().poolConfig
	w.updateCloud()
	w.locked(func() {
		w.place(job, h)
		assert.False(w.T, h.discarded && !c.Resumed, "a discarded machine was handed out")
		assert.LessOrEqual(w.T, len(h.Jobs), max(1, config.JobsPerMachine), "too many jobs")
		assert.True(w.T, config.MaxUses == 0 || h.Uses <= config.MaxUses, "too many uses")
		if h.Boots > 1 {
			for _, m := range w.Cloud.Machines() {
				assert.True(w.T, m.Key != c.Key || m.Endpoint.Host == c.Endpoint.Host, "the claim has the address of an earlier boot")
			}
		}
	})
	c, lost := w.hold(c, job)
	w.locked(func() {
		if job.end() && !lost {
			w.Done++
		}
	})
	release := (*pool.Claim).Done
	if habit == Discards {
		release = (*pool.Claim).Discard
	}
	for habit != Abandons && c != nil && release(c, context.Background()) != nil {
		for err := pool.ErrStopped; err != nil; c, err = w.Process().Pool.Find(id) {
			time.Sleep(time.Second)
		}
	}
	if (habit == Abandons || habit == Discards) && config.JobsPerMachine == 1 {
		w.locked(func() { h.discarded = true })
	}
}

// hold renews a claim until its job ends or its machine is lost. It returns the claim of the last process.
func (w *World) hold(c *pool.Claim, job *Job) (last *pool.Claim, lost bool) {
	for time.Now().Before(job.EndsAt) {
		Sleep(c.Context(), min(time.Until(job.EndsAt), time.Minute))
		if err := c.Renew(); errors.Is(err, pool.ErrStopped) {
			c = w.Acquire(job.ID)
			assert.True(w.T, c.Key == job.host.Key && c.Resumed, "another machine after a restart")
		} else if err != nil {
			w.locked(func() {
				w.Lost++
				assert.True(w.T, err == pool.ErrLost && job.host.Dead, "a claim ended early: %v", err)
			})
			return c, true
		}
	}
	return c, false
}

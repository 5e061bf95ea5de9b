// This file takes a job through its life. The pool remembers which job has which machine, and
// memos remember commands and results. Each step is stored before it has an effect, so the
// next process can continue after any of them.

package main

import (
	"context"
	"encoding/json"
	"errors"
	"slices"
	"time"

	"github.com/swactor/provisioning"
	"github.com/swactor/provisioning/pool"
)

const (
	keepResults = time.Hour
	maxMachines = 3                // that a job may lose in one process
	stopTimeout = 30 * time.Second // for the agent to end a canceled job; then its machine is given back
)

var errCanceled = errors.New("the job was canceled")

// State says how far a job is.
type State string

const (
	unstored State = "" // never reported
	waiting  State = "waiting"
	running  State = "running"
	finished State = "finished" // with any exit status
	failed   State = "failed"   // without a result
	canceled State = "canceled" // with a result if its machine has confirmed the end
)

// Result is what a command left behind.
type Result struct {
	Exit   int    `json:"exit"`
	Output string `json:"output"`
}

// Progress is what a client learns about a job.
type Progress struct {
	State   State                      `json:"state"`
	Machine provisioning.LogicalNodeID `json:"machine,omitzero"`
	Image   string                     `json:"image,omitzero"`
	Error   string                     `json:"error,omitzero"`
	Reason  pool.WaitReason            `json:"reason,omitzero"` // why it waits
	Detail  string                     `json:"detail,omitzero"`
	*Result
}

// explained adds why a job waits. All jobs of a pool have the same reason.
func (p Progress) explained(stats pool.Stats) Progress {
	if p.State == waiting {
		p.Reason, p.Detail = stats.Reason, stats.Detail
	}
	return p
}

// job is one memo. Only its goroutine writes it, under shift.mu, and only with what is stored.
type job struct {
	Name     string    `json:"name"`
	Ticket   string    `json:"ticket"` // its ID for the pool and the agent, because a name may come again
	Command  string    `json:"command"`
	Progress Progress  `json:"progress"`
	EndedAt  time.Time `json:"endedAt,omitzero"`
	// ArrivedAt keeps the place of a waiting job through a restart. Earlier releases did not store it.
	ArrivedAt time.Time `json:"arrivedAt,omitzero"`
	// Stopping gives the agent the order to stop a canceled job. Without it, the next process
	// would take the exit status of the stopped job for that of a finished one.
	Stopping bool `json:"stopping,omitzero"`

	wanted context.Context // ends with the shift, or with errCanceled
	cancel context.CancelCauseFunc
	ended  chan struct{}
}

// task is a job on a machine.
type task struct {
	*job
	result chan Result
	stop   bool // Stopping, as tasksOf has read it
}

// start gives a job its goroutine. The caller holds mu.
func (sh *shift) start(j *job) {
	sh.jobs[j.Name], j.ended = j, make(chan struct{})
	j.wanted, j.cancel = context.WithCancelCause(sh.ctx)
	if j.Stopping {
		j.cancel(errCanceled)
	}
	go func() {
		defer j.cancel(nil)
		if err := sh.follow(j); err != nil && sh.ctx.Err() == nil {
			sh.log.Error("a job is left to the next process", "job", j.Name, "err", err)
		}
	}()
}

func (j *job) canceled() bool { return errors.Is(context.Cause(j.wanted), errCanceled) }

// follow runs a job, frees its machine and later forgets the result.
func (sh *shift) follow(j *job) error {
	if j.EndedAt.IsZero() {
		if err := sh.run(j); err != nil {
			return err
		}
	}
	close(j.ended)
	if err := sh.release(j); err != nil { // only now, or a crash would lose the result
		return err
	}
	select {
	case <-time.After(time.Until(j.EndedAt.Add(keepResults))):
	case <-sh.ctx.Done():
		return nil
	}
	err := sh.controller.SetMemos(sh.ctx, provisioning.Record{Key: sh.prefix + j.Name})
	sh.mu.Lock()
	defer sh.mu.Unlock()
	delete(sh.jobs, j.Name)
	return err
}

// run stores a new job, runs it and stores how it ended.
func (sh *shift) run(j *job) error {
	if j.Progress.State == unstored {
		if err := sh.store(j, Progress{State: waiting}); err != nil {
			return err
		}
	}
	result, err := sh.place(j)
	if errors.Is(err, pool.ErrStopped) || sh.ctx.Err() != nil {
		return pool.ErrStopped // the job goes on
	}
	end := j.Progress
	end.State, end.Result = finished, result
	if err != nil {
		end.State, end.Error = failed, err.Error()
	}
	if j.canceled() {
		end.State = canceled
	}
	return sh.store(j, end)
}

// store stores the progress of a job, and then lets clients see it.
func (sh *shift) store(j *job, progress Progress) error {
	if progress == j.Progress { // a resumed job must not wait for the store, because its claim may expire
		return nil
	}
	next := *j
	if next.Progress = progress; progress.State != waiting && progress.State != running {
		next.EndedAt = time.Now()
	}
	return sh.commit(j, next)
}

// storeStop stores the order to stop a job, and then lets its agent see it.
func (sh *shift) storeStop(j *job) error {
	if j.Stopping {
		return nil
	}
	next := *j
	next.Stopping = true
	return sh.commit(j, next)
}

// commit stores the next version of a job, and then applies it.
func (sh *shift) commit(j *job, next job) error {
	text, err := json.Marshal(next)
	if err != nil {
		return err
	}
	if err := sh.controller.SetMemos(sh.ctx, provisioning.Record{Key: sh.prefix + j.Name, Value: text}); err != nil {
		return err
	}
	sh.mu.Lock()
	defer sh.mu.Unlock()
	j.Progress, j.EndedAt, j.Stopping = next.Progress, next.EndedAt, next.Stopping
	return nil
}

// place runs a job on a machine of the pool, and on another one if that is lost.
func (sh *shift) place(j *job) (*Result, error) {
	for machines := 1; ; machines++ {
		claim, err := sh.acquire(j)
		if err != nil {
			return nil, err
		}
		result, err := sh.offer(j, claim)
		if !errors.Is(err, pool.ErrLost) || machines == maxMachines {
			return result, err
		}
		if err := sh.store(j, Progress{State: waiting}); err != nil { // before Done, or a crash would fail the job
			return nil, err
		}
		if err := claim.Done(sh.ctx); err != nil {
			return nil, err
		}
	}
}

// acquire returns the claim of a job. Only a waiting job may get a new one: a running job
// without a claim has expired, and may well have done its work.
func (sh *shift) acquire(j *job) (*pool.Claim, error) {
	if j.Progress.State == waiting {
		return sh.pool.AcquireSince(j.wanted, j.Ticket, j.ArrivedAt)
	}
	claim, err := sh.claimOf(j)
	if claim == nil && err == nil {
		err = pool.ErrExpired
	}
	return claim, err
}

// release ends the claim of a job that has ended. Without a result the job may still run, so
// its machine is given back.
func (sh *shift) release(j *job) error {
	switch claim, err := sh.claimOf(j); {
	case claim == nil:
		return err
	case j.Progress.Result == nil:
		return claim.Discard(sh.ctx)
	default:
		return claim.Done(sh.ctx)
	}
}

// claimOf returns the claim of a job, or nil. Unlike Find, it waits until the pool serves.
func (sh *shift) claimOf(j *job) (*pool.Claim, error) {
	claims, err := sh.pool.Claims(sh.ctx)
	if i := slices.IndexFunc(claims, func(c *pool.Claim) bool { return c.Job == j.Ticket }); i >= 0 {
		return claims[i], nil
	}
	return nil, err
}

// offer lists a job for its machine until the result arrives or the claim ends. That is
// safe to repeat, because the agent starts each ticket once.
func (sh *shift) offer(j *job, claim *pool.Claim) (*Result, error) {
	slot, _ := sh.controller.Explain(claim.Key.Node) // if the machine is lost, the claim ends anyway
	if err := sh.store(j, Progress{State: running, Machine: claim.Key.Node, Image: slot.Image}); err != nil {
		return nil, err
	}
	if err := context.Cause(claim.Context()); err != nil { // the store was away for too long
		return nil, err
	}
	t := task{job: j, result: make(chan Result, 1)}
	sh.assign(claim.Key, t)
	defer sh.withdraw(claim.Key, t)
	var gaveUp <-chan time.Time
	for unwanted := j.wanted.Done(); ; {
		select {
		case result := <-t.result:
			return &result, nil
		case <-claim.Context().Done():
			return nil, context.Cause(claim.Context())
		case <-unwanted:
			if !j.canceled() {
				return nil, pool.ErrStopped
			}
			if err := sh.storeStop(j); err != nil {
				return nil, err
			}
			unwanted, gaveUp = nil, time.After(stopTimeout)
		case <-gaveUp:
			return nil, errors.New("the machine has not confirmed the end of the job")
		}
	}
}

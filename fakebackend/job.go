// This file runs jobs on machines and records how they end.

package fakebackend

import (
	"errors"
	"fmt"
	"slices"
	"time"

	"github.com/swactor/provisioning"
)

// Errors of [Backend.StartJob].
var (
	// ErrNoAgent means that the agent of the key has not joined, has ended, or is
	// on a machine that a [Stopper] has stopped.
	ErrNoAgent = errors.New("fakebackend: no agent runs")
	// ErrDraining means that a DrainNode has reached the machine.
	ErrDraining = errors.New("fakebackend: the node drains")
)

// JobState says whether a [Job] runs, or what ended it.
type JobState string

// The states of a job. All but JobRunning are final.
const (
	JobRunning  JobState = "running"
	JobFinished JobState = "finished" // it ran to its end
	JobKilled   JobState = "killed"   // a DestroyLease, CancelBootstrap or StopMachine ended it
	JobLost     JobState = "lost"     // its agent or machine died, or the provider took the machine
)

// Job is work on a machine; see [Backend.StartJob]. It is safe for concurrent use.
type Job struct {
	backend *Backend
	key     provisioning.ExternalKey
	session *session
	done    chan struct{}

	// The lock of the backend guards these.
	state  JobState
	finish *event // nil if the job has no duration
}

// StartJob runs a job on the machine of a key. The job finishes after d in the
// time of the backend. If d is not positive, it runs until [Job.Finish]. A machine
// runs any number of jobs, and [Drainer.DrainNode] returns
// [provisioning.ErrStillWorking] until all have ended.
//
// An agent takes jobs from its join until a DrainNode reaches it. With
// Config.ManualBootstrap it takes them from the start of its bootstrap. At other
// times the error is [ErrNoAgent] or [ErrDraining].
func (b *Backend) StartJob(key provisioning.ExternalKey, d time.Duration) (*Job, error) {
	b.mu.Lock()
	defer b.mu.Unlock()
	a := find(b.accountsOf(key.Node), key)
	if !b.agentRuns(a) {
		return nil, fmt.Errorf("%w: %s attempt %d", ErrNoAgent, key.Node, key.Attempt)
	}
	if a.drained == a.session.lease {
		return nil, fmt.Errorf("%w: %s attempt %d", ErrDraining, key.Node, key.Attempt)
	}
	j := &Job{backend: b, key: key, session: a.session, done: make(chan struct{}), state: JobRunning}
	if d > 0 {
		j.finish = b.schedule(d, func() { j.end(JobFinished) })
	}
	a.session.jobs = append(a.session.jobs, j)
	b.jobs = append(b.jobs, j)
	return j, nil
}

// Jobs returns the jobs that are in a state, oldest first. A service that lets
// its work finish has none in [JobKilled].
func (b *Backend) Jobs(state JobState) []*Job {
	b.mu.Lock()
	defer b.mu.Unlock()
	return slices.DeleteFunc(slices.Clone(b.jobs), func(j *Job) bool { return j.state != state })
}

// Key returns the key of the job's machine.
func (j *Job) Key() provisioning.ExternalKey { return j.key }

// State returns the current state of the job.
func (j *Job) State() JobState {
	j.backend.mu.Lock()
	defer j.backend.mu.Unlock()
	return j.state
}

// Done returns a channel that is closed when the job ends, for whatever reason.
func (j *Job) Done() <-chan struct{} { return j.done }

// Finish lets a running job finish now. A job that has ended keeps its state.
func (j *Job) Finish() {
	j.backend.mu.Lock()
	defer j.backend.mu.Unlock()
	j.end(JobFinished)
}

// end gives a running job its final state. The lock is held.
func (j *Job) end(state JobState) {
	if j.state != JobRunning {
		return
	}
	j.state = state
	if j.finish != nil {
		j.finish.void()
	}
	j.session.jobs = slices.DeleteFunc(j.session.jobs, func(other *Job) bool { return other == j })
	close(j.done)
}

// jobsOn returns the running jobs of a machine.
func (a *account) jobsOn(lease provisioning.ProviderLeaseID) []*Job {
	if a.session == nil || a.session.lease != lease {
		return nil
	}
	return slices.Clone(a.session.jobs)
}

// endJobs ends the running jobs of a machine.
func (a *account) endJobs(lease provisioning.ProviderLeaseID, state JobState) {
	for _, j := range a.jobsOn(lease) {
		j.end(state)
	}
}

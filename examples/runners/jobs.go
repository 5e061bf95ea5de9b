// This file runs the jobs of a group. The pool remembers which job has which machine, and
// memos remember commands and results. A service with a database of jobs needs only place.

package main

import (
	"context"
	"crypto/rand"
	"encoding/json"
	"errors"
	"fmt"
	"log/slog"
	"regexp"
	"slices"
	"sync"
	"sync/atomic"
	"time"
	"unicode/utf8"

	"github.com/swactor/provisioning"
	"github.com/swactor/provisioning/pool"
)

const (
	maxJobs     = 1000 // of a group, including those whose result is kept
	keepResults = time.Hour
	maxMachines = 3 // that a job may lose in one process
)

var (
	errNoJob        = errors.New("no such job")
	errOtherCommand = errors.New("a job with this name has another command")
	errFull         = fmt.Errorf("the group has %d jobs and results already", maxJobs)
	jobName         = regexp.MustCompile(`^[\w.-]{1,100}$`)
)

// State says how far a job is.
type State string

const (
	waiting  State = "waiting"
	running  State = "running"
	finished State = "finished" // with any exit status
	failed   State = "failed"   // without a result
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
	*Result
}

// job is one memo. Only its goroutine writes it, under shift.mu.
type job struct {
	Name     string    `json:"name"`
	Ticket   string    `json:"ticket"` // its ID for the pool and the agent, because a name may come again
	Command  string    `json:"command"`
	Progress Progress  `json:"progress"`
	EndedAt  time.Time `json:"endedAt,omitzero"`

	ended chan struct{}
}

// task is a job as its machine sees it.
type task struct {
	ticket, command string
	result          chan Result
}

// queue wraps the tenant of a pool, so that it works whenever the pool serves.
type queue struct {
	provisioning.Tenant
	pool   *pool.Pool
	prefix string // of its memos
	log    *slog.Logger
	shift  atomic.Pointer[shift] // nil while another process drives the cluster
}

func newQueue(id provisioning.NodeGroupID, g Group, log *slog.Logger) (*queue, error) {
	p, err := pool.New(pool.Config{Group: id, Max: g.Max, JobsPerMachine: g.JobsPerRunner, IdleTime: idleFor,
		Warm: g.Pool.Warm, MaxUses: g.Pool.MaxUses, MaxJobTime: time.Duration(g.Pool.MaxJobSeconds) * time.Second})
	if err != nil {
		return nil, fmt.Errorf("group %q: %w", id, err)
	}
	return &queue{Tenant: p.Configure(provisioning.ControllerConfig{}).Tenants[id], pool: p, prefix: "jobs/" + string(id) + "/", log: log}, nil
}

// Stats lets the status page show the pool.
func (q *queue) Stats() pool.Stats { return q.pool.Stats() }

// Serve takes up the jobs of the process before.
func (q *queue) Serve(ctx context.Context, c *provisioning.Controller) {
	sh := &shift{queue: q, ctx: ctx, controller: c, jobs: make(map[string]*job), tasks: make(map[provisioning.ExternalKey][]task)}
	sh.mu.Lock()
	for _, memo := range c.Memos(q.prefix) {
		var j job
		if err := json.Unmarshal(memo.Value, &j); err != nil {
			q.log.Error("a stored job cannot be read", "memo", memo.Key, "err", err)
			continue
		}
		sh.start(&j)
	}
	sh.mu.Unlock()
	q.shift.Store(sh)
	defer q.shift.CompareAndSwap(sh, nil)
	q.Tenant.Serve(ctx, c)
}

// shift has the jobs of a queue while this process drives the cluster.
type shift struct {
	*queue
	ctx        context.Context
	controller *provisioning.Controller

	mu    sync.Mutex
	jobs  map[string]*job
	tasks map[provisioning.ExternalKey][]task
}

// submit adds a job unless it exists, and waits for its end. ctx limits only the wait.
func (sh *shift) submit(ctx context.Context, name, command string) error {
	if !jobName.MatchString(name) || command == "" || !utf8.ValidString(command) {
		return errors.New("a job needs a name of up to 100 letters, digits, dots or dashes, and a shell command in UTF-8 as the body")
	}
	sh.mu.Lock()
	if sh.jobs[name] == nil && len(sh.jobs) < maxJobs {
		sh.start(&job{Name: name, Ticket: rand.Text(), Command: command, Progress: Progress{State: waiting}})
	}
	j := sh.jobs[name]
	sh.mu.Unlock()
	if j == nil {
		return errFull
	} else if j.Command != command {
		return errOtherCommand
	}
	select {
	case <-j.ended:
		return nil
	case <-sh.ctx.Done():
		return pool.ErrStopped
	case <-ctx.Done():
		return context.Cause(ctx)
	}
}

func (sh *shift) progress(name string) (Progress, error) {
	sh.mu.Lock()
	defer sh.mu.Unlock()
	if j := sh.jobs[name]; j != nil {
		return j.Progress, nil
	}
	return Progress{}, errNoJob
}

func (sh *shift) tasksOf(machine provisioning.ExternalKey) []task {
	sh.mu.Lock()
	defer sh.mu.Unlock()
	return slices.Clone(sh.tasks[machine])
}

// start gives a job its goroutine. The caller holds mu.
func (sh *shift) start(j *job) {
	sh.jobs[j.Name], j.ended = j, make(chan struct{})
	go func() {
		if err := sh.follow(j); err != nil && sh.ctx.Err() == nil {
			sh.log.Error("a job is left to the next process", "job", j.Name, "err", err)
		}
	}()
}

// follow takes a job through its life. The next process can continue after each step.
func (sh *shift) follow(j *job) error {
	if j.EndedAt.IsZero() {
		if err := sh.run(j); err != nil {
			return err
		}
	}
	close(j.ended)
	claims, err := sh.pool.Claims(sh.ctx) // only now: without its claim and its result, the job would run again
	if i := slices.IndexFunc(claims, func(c *pool.Claim) bool { return c.Job == j.Ticket }); i >= 0 {
		err = claims[i].Done(sh.ctx)
	}
	if err != nil {
		return err
	}
	select {
	case <-time.After(time.Until(j.EndedAt.Add(keepResults))):
	case <-sh.ctx.Done():
		return nil
	}
	err = sh.controller.SetMemos(sh.ctx, provisioning.Record{Key: sh.prefix + j.Name})
	sh.mu.Lock()
	defer sh.mu.Unlock()
	delete(sh.jobs, j.Name)
	return err
}

// run stores a job, runs it and stores how it ended.
func (sh *shift) run(j *job) error {
	if err := sh.store(*j); err != nil {
		return err
	}
	result, err := sh.place(j)
	if errors.Is(err, pool.ErrStopped) || sh.ctx.Err() != nil {
		return pool.ErrStopped // the job goes on
	}
	end := *j
	end.EndedAt, end.Progress.State, end.Progress.Result = time.Now(), finished, result
	if err != nil {
		end.Progress.State, end.Progress.Error = failed, err.Error()
	}
	if err := sh.store(end); err != nil {
		return err
	}
	sh.mu.Lock()
	defer sh.mu.Unlock()
	j.EndedAt, j.Progress = end.EndedAt, end.Progress
	return nil
}

func (sh *shift) store(j job) error {
	text, err := json.Marshal(j)
	if err != nil {
		return err
	}
	return sh.controller.SetMemos(sh.ctx, provisioning.Record{Key: sh.prefix + j.Name, Value: text})
}

// place runs a job on a machine of the pool, and on another one if that is lost.
func (sh *shift) place(j *job) (*Result, error) {
	for machines := 1; ; machines++ {
		claim, err := sh.pool.Acquire(sh.ctx, j.Ticket)
		if err != nil {
			return nil, err
		}
		result, err := sh.offer(j, claim)
		if !errors.Is(err, pool.ErrLost) || machines == maxMachines {
			return result, err
		}
		if err := claim.Done(sh.ctx); err != nil {
			return nil, err
		}
	}
}

// offer lists a job for its machine until the result arrives or the claim ends. That is
// safe to repeat, because the agent starts each ticket once.
func (sh *shift) offer(j *job, claim *pool.Claim) (result *Result, err error) {
	t := task{j.Ticket, j.Command, make(chan Result, 1)}
	node, _ := sh.controller.Driver().Node(claim.Key.Node) // empty if the machine is lost
	sh.mu.Lock()
	j.Progress = Progress{State: running, Machine: claim.Key.Node, Image: node.Record.Spec.Shape.Image}
	sh.tasks[claim.Key] = append(sh.tasks[claim.Key], t)
	sh.mu.Unlock()
	select {
	case r := <-t.result:
		result = &r
	case <-claim.Context().Done():
		err = context.Cause(claim.Context())
	}
	sh.mu.Lock()
	defer sh.mu.Unlock()
	if errors.Is(err, pool.ErrLost) {
		j.Progress = Progress{State: waiting}
	}
	if sh.tasks[claim.Key] = slices.DeleteFunc(sh.tasks[claim.Key], func(other task) bool { return other == t }); len(sh.tasks[claim.Key]) == 0 {
		delete(sh.tasks, claim.Key)
	}
	return result, err
}

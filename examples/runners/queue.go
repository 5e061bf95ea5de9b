// This file keeps the jobs of a group, and answers questions about them.

package main

import (
	"context"
	"crypto/rand"
	"encoding/json"
	"errors"
	"fmt"
	"log/slog"
	"maps"
	"regexp"
	"slices"
	"sync"
	"sync/atomic"
	"time"
	"unicode/utf8"

	"github.com/swactor/provisioning"
	"github.com/swactor/provisioning/pool"
)

const maxJobs = 1000 // of a group, including those whose result is kept

var (
	errNoJob        = errors.New("no such job")
	errNotStored    = errors.New("the job is not stored yet")
	errOtherCommand = errors.New("a job with this name has another command")
	errFull         = fmt.Errorf("the group has %d jobs and results already", maxJobs)
	jobName         = regexp.MustCompile(`^[\w.-]{1,100}$`)
)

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

// Stats lets the status page show the pool, with the name of a job in place of its ticket.
func (q *queue) Stats() pool.Stats {
	stats := q.pool.Stats()
	if sh := q.shift.Load(); sh != nil && stats.OldestJob != "" {
		sh.mu.Lock()
		defer sh.mu.Unlock()
		for name, j := range sh.jobs {
			if j.Ticket == stats.OldestJob {
				stats.OldestJob = name
			}
		}
	}
	return stats
}

// Jobs lets the status page show the jobs of each machine.
func (q *queue) Jobs() map[provisioning.ExternalKey][]string {
	names := make(map[provisioning.ExternalKey][]string)
	if sh := q.shift.Load(); sh != nil {
		sh.mu.Lock()
		defer sh.mu.Unlock()
		for machine, tasks := range sh.tasks {
			for _, t := range tasks {
				names[machine] = append(names[machine], t.Name)
			}
		}
	}
	return names
}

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
		sh.start(&job{Name: name, Ticket: rand.Text(), Command: command, ArrivedAt: time.Now()})
	}
	j := sh.jobs[name]
	sh.mu.Unlock()
	if j == nil {
		return errFull
	} else if j.Command != command {
		return errOtherCommand
	}
	return sh.await(ctx, j)
}

// cancel ends a job, and waits until that is stored. It does nothing to a job that has ended.
func (sh *shift) cancel(ctx context.Context, name string) error {
	sh.mu.Lock()
	j := sh.jobs[name]
	sh.mu.Unlock()
	if j == nil {
		return errNoJob
	}
	j.cancel(errCanceled)
	return sh.await(ctx, j)
}

func (sh *shift) await(ctx context.Context, j *job) error {
	select {
	case <-j.ended:
		return nil
	case <-sh.ctx.Done():
		return pool.ErrStopped
	case <-ctx.Done():
		return errors.Join(context.Cause(ctx), sh.controller.Status().StoreErr())
	}
}

// progress reports only what is stored, because a client takes any state as a promise.
func (sh *shift) progress(name string) (Progress, error) {
	sh.mu.Lock()
	j, found := sh.jobs[name]
	var progress Progress
	if found {
		progress = j.Progress
	}
	sh.mu.Unlock()
	switch {
	case !found:
		return progress, errNoJob
	case progress.State == unstored:
		return progress, errors.Join(errNotStored, sh.controller.Status().StoreErr())
	}
	return progress.explained(sh.pool.Stats()), nil
}

// Summary is a job in a list. It has no output, which would make the list large.
type Summary struct {
	Name string `json:"name"`
	Progress
	Exit *int `json:"exit,omitzero"`
}

// list returns the stored jobs in the order of their names.
func (sh *shift) list() []Summary {
	stats, list := sh.pool.Stats(), []Summary{}
	sh.mu.Lock()
	defer sh.mu.Unlock()
	for _, name := range slices.Sorted(maps.Keys(sh.jobs)) {
		s := Summary{Name: name, Progress: sh.jobs[name].Progress.explained(stats)}
		if s.Result != nil {
			s.Exit, s.Result = &s.Result.Exit, nil
		}
		if s.State != unstored {
			list = append(list, s)
		}
	}
	return list
}

func (sh *shift) tasksOf(machine provisioning.ExternalKey) []task {
	sh.mu.Lock()
	defer sh.mu.Unlock()
	tasks := slices.Clone(sh.tasks[machine])
	for i := range tasks {
		tasks[i].stop = tasks[i].Stopping
	}
	return tasks
}

// ticketsOf returns the tickets of the jobs that are stored as running in a slot. That includes
// jobs that are no task because they wait for the store, to record their end or for the pool
// to serve. The wait may take hours, and an agent that had forgotten them would run them again
// after a crash. A ticket alone starts nothing, because only the machine of a task gets its command.
func (sh *shift) ticketsOf(slot provisioning.LogicalNodeID) (tickets []string) {
	sh.mu.Lock()
	defer sh.mu.Unlock()
	for _, j := range sh.jobs {
		if j.Progress.State == running && j.Progress.Machine == slot {
			tickets = append(tickets, j.Ticket)
		}
	}
	slices.Sort(tickets)
	return tickets
}

func (sh *shift) assign(machine provisioning.ExternalKey, t task) {
	sh.mu.Lock()
	defer sh.mu.Unlock()
	sh.tasks[machine] = append(sh.tasks[machine], t)
}

func (sh *shift) withdraw(machine provisioning.ExternalKey, t task) {
	sh.mu.Lock()
	defer sh.mu.Unlock()
	sh.tasks[machine] = slices.DeleteFunc(sh.tasks[machine], func(other task) bool { return other == t })
	if len(sh.tasks[machine]) == 0 {
		delete(sh.tasks, machine)
	}
}

//go:build linux

// This file tells the story of a run.

package main

import (
	"context"
	"errors"
	"fmt"
	"io"
	"log"
	"net/http"
	"slices"
	"time"
)

type phase string

const (
	up      phase = "up"      // until all machines work
	settle  phase = "settle"  // between two others, and never judged
	steady  phase = "steady"  // reports, and jobs that end and begin
	reloads phase = "reloads" // the same, with reloads
	backlog phase = "backlog" // surveys of long queues
	deploy  phase = "deploy"  // a reload with large files
	fetch   phase = "fetch"   // until all machines have them
	down    phase = "down"    // until no machine is left

	// The machines are quiet during these.
	status  phase = "status"
	plan    phase = "plan"
	page    phase = "page"
	reload  phase = "reload"
	restart phase = "restart" // after SIGKILL, until status answers

	// The service is short of CPU time during these.
	starve        phase = "starve" // reports pile up
	starvedStatus phase = "starved status"
	starvedRent   phase = "starved rent" // from queueing jobs until their machines are created
)

const (
	repeats   = 3  // of each command
	extraJobs = 10 // for a starved service
)

var queueLengths = [2]int{1000, 10_000}

type action func(context.Context) error

type step struct {
	phase phase
	run   action
}

func (r *run) steps() []step {
	first := []step{{up, r.bringUp}, {settle, r.withJobs(r.wait(2))}, {steady, r.withJobs(r.wait(3))}}
	if r.kind == shipped {
		first[1].run = r.awaitProbe // by then its first program is steady
		first = append(first, step{deploy, r.deploy}, step{fetch, r.awaitDownloads})
	}
	if r.kind == overload {
		return append(first, []step{
			{settle, r.awaitWork},
			{starve, r.starved(r.wait(2))},
			{starvedStatus, r.starved(r.command("status"))},
			{starvedRent, r.starved(r.rentMore)},
			{settle, r.awaitWork},
			{down, r.bringDown},
		}...)
	}
	return append(first, []step{
		{reloads, r.withJobs(r.reloadUnderLoad)},
		{settle, r.awaitWork},
		{status, r.quietly(r.command("status"))},
		{plan, r.quietly(r.command("plan"))},
		{page, r.quietly(r.getPage)},
		{reload, r.quietly(r.command("reload"))},
		{restart, r.quietly(r.restart)},
		{settle, r.wait(2)}, // time for a wrong create
		{backlog, r.surveyLongQueues},
		{down, r.bringDown},
	}...)
}

func (r *run) bringUp(ctx context.Context) error {
	if err := r.awaitStatus(ctx); err != nil {
		return err
	}
	r.demand(r.size)
	return r.awaitWork(ctx)
}

// demand adds work for some machines.
func (r *run) demand(machines int) {
	if r.needed += machines; r.forge != nil {
		r.forge.queue(machines, ourLabel)
	}
}

func (r *run) awaitStatus(ctx context.Context) error {
	return r.service.await(ctx, func() bool { return r.service.command(ctx, "status") == nil })
}

// awaitWork waits until all work has its machine.
func (r *run) awaitWork(ctx context.Context) error {
	return r.service.await(ctx, func() bool { return r.fleet.started.Load() >= int64(r.needed) })
}

func (r *run) wait(intervals int) action {
	return func(ctx context.Context) error {
		sleep(ctx, time.Duration(intervals)*r.interval)
		return ctx.Err()
	}
}

// awaitProbe returns after the first write that follows a long quiet. A controller tests its store after each minute without
// a commit, whatever its fleet does, so the steady fleet has to be measured between two such probes.
func (r *run) awaitProbe(ctx context.Context) error {
	const quiet, patience = 55 * time.Second, 3 * time.Minute
	var last int64
	for began, wroteAt := time.Now(), time.Now(); time.Since(began) < patience && sleep(ctx, time.Second); {
		switch written, err := r.service.proc("io", "write_bytes"); {
		case err != nil:
			return err
		case written == last:
		case time.Since(wroteAt) < quiet:
			last, wroteAt = written, time.Now()
		default:
			log.Printf("%v: the service has written %d kB after %.0f s of quiet", r.result, (written-last)>>10, time.Since(wroteAt).Seconds())
			sleep(ctx, 2*time.Second) // a commit has several writes
			return ctx.Err()
		}
	}
	return ctx.Err() // if it never gets quiet, the verdict shows that
}

func (r *run) command(name string) action {
	return func(ctx context.Context) (err error) {
		for i := 0; i < repeats && err == nil; i++ {
			err = r.service.command(ctx, name)
		}
		return err
	}
}

// beside runs background for as long as foreground takes.
func beside(foreground, background action) action {
	return func(ctx context.Context) error {
		meanwhile, stop := context.WithCancel(ctx)
		ended := make(chan error)
		go func() { ended <- background(meanwhile) }()
		err := foreground(ctx)
		stop()
		return errors.Join(err, <-ended)
	}
}

// withJobs ends jobs, and queues another for each. The pace is even, so that a short phase has its exact share.
func (r *run) withJobs(a action) action {
	if r.forge == nil {
		return a
	}
	return beside(a, func(ctx context.Context) error {
		gap := r.jobTime / time.Duration(r.size)
		for next := time.Now().Add(gap / 2); sleep(ctx, time.Until(next)); next = next.Add(gap) {
			if r.forge.endOldest() {
				r.demand(1)
			}
		}
		return nil
	})
}

func (r *run) quietly(a action) action {
	return func(ctx context.Context) error {
		r.fleet.quiet.Store(true)
		defer r.fleet.quiet.Store(false)
		return a(ctx)
	}
}

// starved gives the service a third of the CPU time that the steady fleet has taken.
func (r *run) starved(a action) action {
	return beside(a, func(ctx context.Context) error { return r.service.throttle(ctx, r.cores()/3) })
}

func (r *run) rentMore(ctx context.Context) error {
	want := r.cloud.created() + extraJobs
	r.demand(want - r.needed) // spare machines take the first jobs
	return r.service.await(ctx, func() bool { return r.cloud.created() >= want })
}

// reloadUnderLoad ends once each machine has reported to the last controller.
func (r *run) reloadUnderLoad(ctx context.Context) error {
	return errors.Join(r.command("reload")(ctx), r.wait(1)(ctx))
}

func (r *run) getPage(ctx context.Context) error {
	for _, path := range []string{"/", "/status.json", "/slots.json", "/metrics"} {
		request, err := http.NewRequestWithContext(ctx, http.MethodGet, "http://"+r.page+path, nil)
		if err != nil {
			return err
		}
		request.SetBasicAuth("any", r.secret)
		response, err := http.DefaultClient.Do(request)
		if err != nil {
			return err
		}
		_, err = io.Copy(io.Discard, response.Body)
		if response.Body.Close(); err != nil || response.StatusCode != http.StatusOK {
			return errors.Join(fmt.Errorf("GET %s: %s", path, response.Status), err)
		}
	}
	return nil
}

func (r *run) restart(ctx context.Context) error {
	r.service.kill()
	if err := r.service.start(); err != nil {
		return err
	}
	return r.awaitStatus(ctx)
}

// surveyLongQueues queues jobs that no group takes, so the queue keeps its length. It notes the larger of two surveys,
// because one may have only the last pages of the queue left to read.
func (r *run) surveyLongQueues(ctx context.Context) error {
	if r.forge == nil {
		return nil
	}
	for i, length := range queueLengths {
		r.forge.queue(length, "other")
		from := len(r.forge.surveysSoFar())
		if err := r.service.await(ctx, func() bool { r.sendWebhook(ctx); return len(r.forge.surveysSoFar()) > from+2 }); err != nil {
			return err
		}
		r.queueRequests[i] = slices.Max(r.forge.surveysSoFar()[from : from+2])
		r.forge.cancelWaiting()
	}
	return nil
}

// bringDown ends all jobs at once, and removes the group from the file.
func (r *run) bringDown(ctx context.Context) error {
	for r.forge != nil && r.forge.endOldest() {
	}
	if err := r.writeGroups(""); err != nil {
		return err
	}
	if err := r.service.command(ctx, "reload"); err != nil {
		return err
	}
	err := r.service.await(ctx, func() bool { return r.cloud.billed() == 0 })
	if errors.Is(err, context.DeadlineExceeded) {
		return nil // the verdict counts what is left
	}
	return err
}

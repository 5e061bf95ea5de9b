// This file finds the jobs whose events were lost. GitHub does not deliver an event again, and
// those that it sends during a restart of the service are lost too.

package main

import (
	"context"
	"log/slog"
	"time"

	"github.com/google/go-github/v93/github"
)

const (
	// pollPause limits polls to 2,000 requests an hour. A token has at least 5,000.
	pollPause = time.Hour / 2000
	// reserve is the part of the rate limit that polls leave to the registration and removal of
	// runners, also if other programs use the same account.
	reserve  = 1000
	pageSize = 100
)

// poller reads the active jobs of each repository in turn, because no route lists those of an
// organization. A repository costs three requests, and one more for each active run.
type poller struct {
	client *github.Client
	scope  scope
	queue  *queue
	nextAt time.Time // of the next request
}

// run polls until ctx ends.
func (p *poller) run(ctx context.Context) {
	for {
		for _, repo := range p.scope.repos {
			if err := p.poll(ctx, repo); ctx.Err() != nil {
				return
			} else if err != nil { // one repository must not stop the others
				slog.Warn("cannot poll", "repo", repo, "err", err)
			}
		}
	}
}

func (p *poller) poll(ctx context.Context, repo string) error {
	beganAt := time.Now()
	for _, s := range []status{queued, inProgress, waiting} { // a run in any of these may have queued jobs
		var ids []int64
		err := p.eachPage(ctx, func(page github.ListOptions) (*github.Response, error) {
			runs, response, err := p.client.Actions.ListRepositoryWorkflowRuns(ctx, p.scope.org, repo,
				&github.ListWorkflowRunsOptions{Status: string(s), ListOptions: page})
			for _, run := range runs.GetWorkflowRuns() {
				ids = append(ids, run.GetID())
			}
			return response, err
		})
		if err != nil {
			return err
		}
		for _, id := range ids {
			if err := p.pollRun(ctx, repo, id); err != nil {
				return err
			}
		}
	}
	p.queue.forgetUnlisted(repo, beganAt)
	return nil
}

func (p *poller) pollRun(ctx context.Context, repo string, id int64) error {
	return p.eachPage(ctx, func(page github.ListOptions) (*github.Response, error) {
		jobs, response, err := p.client.Actions.ListWorkflowJobs(ctx, p.scope.org, repo, id, &github.ListWorkflowJobsOptions{ListOptions: page})
		for _, j := range jobs.GetJobs() {
			p.queue.hear(repo, j)
		}
		return response, err
	})
}

// eachPage calls fetch for each page of a list, at the pace that the rate limit allows.
func (p *poller) eachPage(ctx context.Context, fetch func(github.ListOptions) (*github.Response, error)) error {
	for page := 1; page != 0; {
		select {
		case <-time.After(time.Until(p.nextAt)):
		case <-ctx.Done():
			return ctx.Err()
		}
		response, err := fetch(github.ListOptions{Page: page, PerPage: pageSize})
		pause, _ := throttleOf(err)
		if response != nil && response.Rate.Limit > 0 && response.Rate.Remaining < reserve {
			pause = max(pause, time.Until(response.Rate.Reset.Time))
		}
		p.nextAt = time.Now().Add(min(max(pause, pollPause), time.Hour))
		if err != nil {
			return err
		}
		page = response.NextPage
	}
	return nil
}

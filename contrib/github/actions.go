// This file is the ci.Server. A survey answers from memory, so that an event costs no request and rents at
// once. It also starts whatever is due in the background: the next list of runners, and a round of polls.

package githubprovisioning

import (
	"context"
	"errors"
	"fmt"
	"maps"
	"regexp"
	"slices"
	"strings"
	"sync"
	"time"

	"github.com/swactor/provisioning/agents"
	"github.com/swactor/provisioning/agents/ci"
)

const (
	// listPatience is how long a survey waits for a new list of runners while the last one may still serve.
	listPatience = 300 * time.Millisecond
	listTimeout  = time.Minute
)

// hostedLabel matches the labels of GitHub's standard runners, such as ubuntu-latest.
var hostedLabel = regexp.MustCompile(`^(ubuntu|windows|macos)-(latest|slim|[\d.]+)(-(arm|intel|large|xlarge|vs\d+))?$`)

var errClosed = errors.New("githubprovisioning: the server is closed")

type actions struct {
	runners *runners
	queue   *queue
	poller  *poller
	wake    func() // set before the first use

	ctx        context.Context // of the background
	stop       context.CancelFunc
	background sync.WaitGroup

	mu         sync.Mutex
	listing    *task // the last list of runners, or nil
	round      *task
	roundAt    time.Time        // when it began
	pollFaults map[string]error // by repository
	ownLabels  map[string]bool  // the hosted labels that a group has too
}

// task is work in the background. err is read-only once done is closed.
type task struct {
	done chan struct{}
	err  error
}

func (t *task) runs() bool {
	if t == nil {
		return false
	}
	select {
	case <-t.done:
		return false
	default:
		return true
	}
}

func newActions(runners *runners) *actions {
	a := &actions{runners: runners, queue: newQueue(), pollFaults: map[string]error{}, ownLabels: map[string]bool{}}
	a.ctx, a.stop = context.WithCancel(context.Background())
	a.poller = &poller{client: runners.client, owner: runners.scope.owner, queue: a.queue, runners: runners, hear: a.hear, report: a.notePoll}
	for i, name := range runners.scope.repos {
		a.poller.repos = append(a.poller.repos, &repository{name: name, runs: map[runID]*run{}, turn: i})
	}
	return a
}

func (a *actions) close() {
	a.mu.Lock()
	a.stop() // under the lock, so that no task starts after it
	a.mu.Unlock()
	a.background.Wait()
}

func (*actions) Describe() (jobsPerMachine int, singleUse bool) { return 1, true }

func (a *actions) Label(typed string) (string, error) {
	label := strings.ToLower(typed)
	if hostedLabel.MatchString(label) {
		a.mu.Lock()
		defer a.mu.Unlock()
		a.ownLabels[label] = true
	}
	return label, nil
}

// isHosted reports whether GitHub runs a job on its own machines. Such a job fits no group, but is no mistake.
func (a *actions) isHosted(j job) bool {
	a.mu.Lock()
	defer a.mu.Unlock()
	return len(j.labels) == 1 && hostedLabel.MatchString(j.labels[0]) && !a.ownLabels[j.labels[0]]
}

// hear takes a job from an event or a poll.
func (a *actions) hear(j job) {
	switch isNews := a.queue.hear(j); {
	case isNews && j.status == queued && !a.isHosted(j):
		a.wake()
	case isNews && j.status == completed:
		a.runners.noteEnd(j.runner)
	}
}

func (a *actions) notePoll(repo string, err error) {
	a.mu.Lock()
	defer a.mu.Unlock()
	if delete(a.pollFaults, repo); err != nil {
		a.pollFaults[repo] = err
	}
}

// pollWarning names the first repository whose last poll has failed, or is nil.
func (a *actions) pollWarning() error {
	a.mu.Lock()
	defer a.mu.Unlock()
	if len(a.pollFaults) == 0 {
		return nil
	}
	repo, hint := slices.Min(slices.Collect(maps.Keys(a.pollFaults))), ""
	if statusOf(a.pollFaults[repo])/100 == 4 {
		hint = "; check its name, and the permission to read its actions"
	}
	return fmt.Errorf("cannot poll %d of the repositories, such as %s/%s%s: %w", len(a.pollFaults), a.runners.scope.owner, repo, hint, a.pollFaults[repo])
}

func (a *actions) Survey(ctx context.Context) (ci.Survey, error) {
	if err := a.awaitList(ctx); err != nil {
		return ci.Survey{}, err
	}
	runners, jobs := a.runners.all(), a.queue.jobs()
	survey := ci.Survey{Agents: make(map[string]agents.State), Labels: make(map[string][]string), Warning: a.pollWarning()}
	for name, r := range runners {
		if survey.Agents[name] = r.state; len(r.labels) > 0 {
			survey.Labels[name] = r.labels
		}
	}
	for _, j := range jobs {
		if _, listed := runners[j.runner]; listed && j.status == inProgress {
			survey.Agents[j.runner] = agents.Busy // the list may be older, and users have seen "busy" be false during a job
			delete(runners, j.runner)
		}
	}
	jobs = slices.DeleteFunc(jobs, func(j job) bool { return !j.needsRunner() || a.isHosted(j) })
	for _, j := range withoutTaken(jobs, runners) {
		survey.Waiting = append(survey.Waiting, ci.Job{ID: fmt.Sprintf("%s/%s job %d", a.runners.scope.owner, j.repo, j.id), Labels: j.labels})
	}
	return survey, nil
}

// withoutTaken leaves out a queued job for each runner that has just become busy, although no running job
// names it. Without an event, a list shows that before a poll does, and the job would rent a second machine.
// If the guess is wrong, the job counts again as soon as a poll has seen it, and at the latest after listLag.
func withoutTaken(jobs []job, unexplained map[string]runner) []job {
	for _, name := range slices.Sorted(maps.Keys(unexplained)) {
		r := unexplained[name]
		if r.state != agents.Busy || time.Since(r.busyAt) > listLag {
			continue
		}
		mayHaveTaken := func(j job) bool {
			return j.heardAt.Before(r.busyAt) && !slices.ContainsFunc(j.labels, func(label string) bool { return !slices.Contains(r.labels, label) })
		}
		if i := slices.IndexFunc(jobs, mayHaveTaken); i >= 0 {
			jobs = slices.Delete(jobs, i, i+1)
		}
	}
	return jobs
}

// awaitList returns nil once the list of runners is recent enough.
func (a *actions) awaitList(ctx context.Context) error {
	listing, mayServe := a.startTasks()
	if listing == nil {
		return errClosed
	}
	var impatient <-chan time.Time
	if mayServe {
		impatient = time.After(listPatience)
	}
	select {
	case <-listing.done:
		return listing.err
	case <-impatient:
		return nil
	case <-ctx.Done():
		return ctx.Err()
	}
}

// startTasks starts what is due. It returns the last listing, or nil after close.
func (a *actions) startTasks() (listing *task, mayServe bool) {
	a.mu.Lock()
	defer a.mu.Unlock()
	if a.ctx.Err() != nil {
		return nil, false
	}
	if !a.round.runs() && time.Since(a.roundAt) >= roundEvery {
		a.roundAt, a.round = time.Now(), a.start(func() error { a.poller.round(a.ctx); return nil })
	}
	isDue, mayServe := a.runners.age()
	if !a.listing.runs() && isDue { // it stays due after an error
		a.listing = a.start(a.list)
	}
	return a.listing, mayServe
}

func (a *actions) start(work func() error) *task {
	t := &task{done: make(chan struct{})}
	a.background.Go(func() {
		defer close(t.done)
		t.err = work()
	})
	return t
}

func (a *actions) list() error {
	ctx, cancel := context.WithTimeout(a.ctx, listTimeout)
	defer cancel()
	beganAt := time.Now()
	changed, err := a.runners.refresh(ctx)
	if changed && time.Since(beganAt) >= listPatience { // the survey may have gone on without it
		a.wake()
	}
	return err
}

// Enroll registers a runner for one job, and returns the variables from which it reads its configuration.
func (a *actions) Enroll(ctx context.Context, name string, labels []string) (map[string]string, error) {
	config, err := a.runners.register(ctx, name, labels)
	if err != nil {
		return nil, err
	}
	return map[string]string{
		"ACTIONS_RUNNER_INPUT_JITCONFIG": config,
		// If GitHub refuses the runner's version, run.sh then exits with 7 instead of 0.
		"ACTIONS_RUNNER_RETURN_VERSION_DEPRECATED_EXIT_CODE": "1",
	}, nil
}

// Drain deletes the registration, which is the only way to stop new jobs.
func (a *actions) Drain(ctx context.Context, name string) error {
	return a.runners.remove(ctx, name, a.queue.isWorking)
}

// Remove makes no request for a registration that is known to have ended, as most have. If that is wrong, the
// next list shows the runner and the scaler removes it then. Drain cannot afford that, because a machine goes on its word.
func (a *actions) Remove(ctx context.Context, name string) error {
	if a.runners.goneSince(name, time.Time{}) {
		return nil
	}
	return a.Drain(ctx, name)
}

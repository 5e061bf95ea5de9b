// This file lists, registers and deletes the runners.
//
// The list takes a request for each 100 runners, and an event starts a survey every few seconds. So most
// surveys get the last list, together with what the service has done and heard since.

package githubprovisioning

import (
	"context"
	"errors"
	"fmt"
	"maps"
	"net/http"
	"slices"
	"strings"
	"sync"
	"time"

	"github.com/google/go-github/v94/github"

	"github.com/swactor/provisioning"
	"github.com/swactor/provisioning/agents"
)

const (
	// listEveryPerPage keeps the list within 900 requests an hour, until maxListEvery takes over.
	listEveryPerPage = 4 * time.Second
	maxListEvery     = 15 * time.Second
	// maxListAge is below the half minute that rule J1 of agents.System allows.
	maxListAge = 24 * time.Second
	// goneMemory is how long the end of a registration is remembered. The scaler removes a name soon after.
	goneMemory = time.Hour
)

type runner struct {
	id     int64
	name   string
	state  agents.State
	labels []string  // in lower case
	busyAt time.Time // when a list first showed it with a job; zero if that was the first list
}

// runners is safe for concurrent use, but only one refresh may run at a time.
type runners struct {
	client      *client
	scope       scope
	runnerGroup int64
	pages       pages[runner] // only for refresh

	mu        sync.Mutex
	byName    map[string]runner
	listedAt  time.Time // when the last good list began
	pageCount int
	// ours has the time of each registration that this process has made. It has the zero time for the
	// runners of the first list, because an earlier process may have made them.
	ours map[string]time.Time
	// gone has the time at which a registration was found to have ended.
	gone map[string]time.Time
}

func newRunners(client *client, scope scope, runnerGroup int64) *runners {
	return &runners{client: client, scope: scope, runnerGroup: runnerGroup,
		byName: map[string]runner{}, ours: map[string]time.Time{}, gone: map[string]time.Time{}}
}

// all returns the runners by name.
func (r *runners) all() map[string]runner {
	r.mu.Lock()
	defer r.mu.Unlock()
	return maps.Clone(r.byName)
}

// age reports whether a new list is due, and whether the last one may still serve until that has come.
func (r *runners) age() (isDue, mayServe bool) {
	r.mu.Lock()
	defer r.mu.Unlock()
	age := time.Since(r.listedAt)
	return age >= min(time.Duration(r.pageCount)*listEveryPerPage, maxListEvery), age < maxListAge
}

// noteEnd takes the end of a job, with which GitHub deletes a just-in-time runner. If it has not, the
// next list brings the runner back.
func (r *runners) noteEnd(name string) {
	r.mu.Lock()
	defer r.mu.Unlock()
	if _, isOurs := r.ours[name]; isOurs {
		r.setGone(name)
	}
}

func (r *runners) noteGone(name string) {
	r.mu.Lock()
	defer r.mu.Unlock()
	r.setGone(name)
}

func (r *runners) setGone(name string) {
	r.gone[name] = time.Now()
	delete(r.byName, name)
}

// goneSince reports whether the end of a registration was found after a time.
func (r *runners) goneSince(name string, since time.Time) bool {
	r.mu.Lock()
	defer r.mu.Unlock()
	return r.gone[name].After(since)
}

// refresh reads the list, and reports whether a state has changed.
func (r *runners) refresh(ctx context.Context) (changed bool, err error) {
	beganAt := time.Now()
	listed, err := r.listAll(ctx, beganAt)
	if err != nil {
		return false, err
	}
	r.mu.Lock()
	defer r.mu.Unlock()
	for name, entry := range listed {
		if r.listedAt.IsZero() && r.ours[name].IsZero() {
			r.ours[name] = time.Time{}
		}
		if was := r.byName[name]; was.state == agents.Busy {
			entry.busyAt = was.busyAt
		} else if entry.state == agents.Busy && !r.listedAt.IsZero() {
			entry.busyAt = time.Now()
		}
		if listed[name] = entry; r.gone[name].Before(beganAt) {
			delete(r.gone, name)
		} else {
			delete(listed, name)
		}
	}
	for name, registeredAt := range r.ours {
		switch {
		case listed[name].state != agents.Absent, !r.gone[name].IsZero():
		case !registeredAt.Before(beganAt):
			listed[name] = runner{name: name, state: agents.Offline}
		default:
			r.gone[name] = beganAt
		}
	}
	for name, at := range r.gone {
		if beganAt.Sub(at) > goneMemory {
			delete(r.gone, name)
			delete(r.ours, name)
		}
	}
	changed = !maps.EqualFunc(r.byName, listed, func(a, b runner) bool { return a.state == b.state })
	r.byName, r.listedAt, r.pageCount = listed, beganAt, len(r.pages)
	return changed, nil
}

// listAll returns all runners by name.
//
// A deletion between two pages moves a runner to a page that was read already, and it would then seem to have
// done its job. So each of our runners that is missing without a reason is looked up by name. If that would
// take more requests than the list, or the process knows no names yet, the list is read twice instead.
func (r *runners) listAll(ctx context.Context, beganAt time.Time) (map[string]runner, error) {
	listed := make(map[string]runner)
	add := func(p *pages[runner], name *string) error {
		found, err := r.list(ctx, p, name)
		for _, entry := range found {
			listed[entry.name] = entry
		}
		return err
	}
	if err := add(&r.pages, nil); err != nil || len(r.pages) == 1 {
		return listed, err
	}
	var missing []string
	r.mu.Lock()
	isFirst := r.listedAt.IsZero()
	for name, registeredAt := range r.ours {
		if listed[name].state == agents.Absent && r.gone[name].IsZero() && registeredAt.Before(beganAt) {
			missing = append(missing, name)
		}
	}
	r.mu.Unlock()
	if isFirst || len(missing) > len(r.pages) {
		return listed, add(&r.pages, nil)
	}
	slices.Sort(missing)
	for _, name := range missing {
		if err := add(new(pages[runner]), &name); err != nil {
			return nil, err
		}
	}
	return listed, nil
}

// list returns the runners with a name, or all for nil.
func (r *runners) list(ctx context.Context, p *pages[runner], name *string) ([]runner, error) {
	return p.read(ctx, r.client.do, func(ctx context.Context, page github.ListOptions) (found []runner, response *github.Response, err error) {
		var list *github.Runners
		options, actions := &github.ListRunnersOptions{Name: name, ListOptions: page}, r.client.api.Actions
		if r.scope.isOrg {
			list, response, err = actions.ListOrganizationRunners(ctx, r.scope.owner, options)
		} else {
			list, response, err = actions.ListRunners(ctx, r.scope.owner, r.scope.repos[0], options)
		}
		if err != nil {
			return nil, response, withAdvice(err, "the organization, or the repository that owns the runners")
		}
		if list == nil || list.Runners == nil { // as from a proxy; it must not pass for an empty list
			return nil, response, errors.New("the answer is no list of runners")
		}
		for _, entry := range list.Runners {
			found = append(found, runnerOf(entry))
		}
		return found, response, nil
	})
}

// withAdvice adds to a refusal what the user has to check. GitHub also answers 404 for what a token may not see.
func withAdvice(err error, fields string) error {
	switch statusOf(err) {
	case http.StatusUnauthorized:
		return fmt.Errorf("%w; check the token, which may have expired, or the ID and the key of the App", err)
	case http.StatusForbidden, http.StatusNotFound:
		return fmt.Errorf("%w; check %s, and the permission to write self-hosted runners", err, fields)
	}
	return err
}

func runnerOf(entry *github.Runner) runner {
	r := runner{id: entry.GetID(), name: entry.GetName(), state: agents.Offline}
	switch {
	case entry.GetBusy():
		r.state = agents.Busy
	case entry.GetStatus() == "online":
		r.state = agents.Idle
	}
	for _, label := range entry.GetLabels() {
		r.labels = append(r.labels, strings.ToLower(label.GetName()))
	}
	return r
}

// register makes a runner for one job, and returns its configuration, which is a secret.
func (r *runners) register(ctx context.Context, name string, labels []string) (string, error) {
	if err := r.client.limits.spend(ctx, writePoints, maxPointsWait); err != nil {
		r.mu.Lock()
		defer r.mu.Unlock()
		if r.byName[name].state == agents.Absent { // the Remove that follows then costs no points
			r.setGone(name)
		}
		return "", err
	}
	var jit *github.JITRunnerConfig
	_, err := r.client.do(ctx, "", func(ctx context.Context) (response *github.Response, err error) {
		body, actions := github.CreateJITConfigRequest{Name: name, RunnerGroupID: r.runnerGroup, Labels: labels}, r.client.api.Actions
		if r.scope.isOrg {
			jit, response, err = actions.CreateOrgJITConfig(ctx, r.scope.owner, body)
		} else {
			jit, response, err = actions.CreateRepoJITConfig(ctx, r.scope.owner, r.scope.repos[0], body)
		}
		return response, err
	})
	r.mu.Lock()
	defer r.mu.Unlock()
	delete(r.gone, name) // also after an error, because only the answer may be lost
	switch statusOf(err) {
	case http.StatusUnauthorized, http.StatusForbidden, http.StatusNotFound, http.StatusUnprocessableEntity:
		return "", provisioning.Rejected(withAdvice(err, "the runner group")) // a wrong token, runner group or label
	}
	if err == nil && jit.GetEncodedJITConfig() == "" {
		err = errors.New("the answer has no configuration for the runner")
	}
	if err != nil {
		return "", err
	}
	r.ours[name], r.byName[name] = time.Now(), runner{name: name, state: agents.Offline}
	return jit.GetEncodedJITConfig(), nil
}

// remove deletes a registration, unless GitHub or isWorking says that the runner has a job. A job may arrive
// after that look. Then only GitHub's refusal to delete a busy runner protects it.
func (r *runners) remove(ctx context.Context, name string, isWorking func(name string) bool) error {
	if r.isListedAsBusy(name) { // a drain repeats its call, which must not cost a request each time
		return provisioning.ErrStillWorking
	}
	// Both requests are paid for first, so that no wait comes between the look and the deletion.
	if err := r.client.limits.spend(ctx, readPoints+writePoints, maxPointsWait); err != nil {
		return err
	}
	found, err := r.list(ctx, new(pages[runner]), &name)
	if err != nil {
		return err
	}
	for _, entry := range found {
		if entry.name != name {
			continue
		}
		if entry.state == agents.Busy || isWorking(name) {
			return provisioning.ErrStillWorking
		}
		err := r.delete(ctx, entry.id)
		if answered(err, http.StatusUnprocessableEntity) {
			return provisioning.ErrStillWorking
		}
		if err != nil && !answered(err, http.StatusNotFound) {
			return err
		}
	}
	r.noteGone(name)
	return nil
}

func (r *runners) delete(ctx context.Context, id int64) error {
	_, err := r.client.do(ctx, "", func(ctx context.Context) (*github.Response, error) {
		if r.scope.isOrg {
			return r.client.api.Actions.RemoveOrganizationRunner(ctx, r.scope.owner, id)
		}
		return r.client.api.Actions.RemoveRunner(ctx, r.scope.owner, r.scope.repos[0], id)
	})
	return err
}

// isListedAsBusy reports whether a recent list shows the runner with a job.
func (r *runners) isListedAsBusy(name string) bool {
	r.mu.Lock()
	defer r.mu.Unlock()
	return r.byName[name].state == agents.Busy && time.Since(r.listedAt) < maxListAge
}

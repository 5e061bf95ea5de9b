// This file calls Gitea's API.

package gitea

import (
	"bytes"
	"cmp"
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"maps"
	"net/http"
	"net/url"
	"slices"
	"strconv"
	"time"

	"github.com/swactor/provisioning"
)

const registerPath = "/api/actions/runner.v1.RunnerService/Register"

// The statuses of runners and jobs.
const (
	offline    = "offline"
	queued     = "queued"
	inProgress = "in_progress"
)

type runner struct {
	ID           int64
	Name, Status string
	Labels       []struct{ Name string }
}

type job struct {
	ID     int64
	Status string
	Labels []string
	Runner string `json:"runner_name"`
	Page   string `json:"html_url"`
}

type registration struct {
	Name      string   `json:"name"`
	Token     string   `json:"token"`
	Labels    []string `json:"labels"`
	Ephemeral bool     `json:"ephemeral"`
}

// page is a page of either list.
type page struct {
	Total   *int `json:"total_count"`
	Runners []runner
	Jobs    []job
}

func byID(a, b job) int { return cmp.Compare(a.ID, b.ID) }

const (
	pageSize    = "1000" // Gitea lowers it to its MAX_RESPONSE_ITEMS, by default 50
	maxReadings = 8
	// maxAnswer and maxEntries keep a broken server or proxy from filling the memory. A full page has a few MB.
	maxAnswer  = 32 << 20
	maxEntries = 200_000
)

// page returns one page of a list. The first has the number 1.
func (s *Server) page(ctx context.Context, path string, filter url.Values, number int) (p page, err error) {
	query := url.Values{"limit": {pageSize}, "page": {strconv.Itoa(number)}}
	maps.Copy(query, filter)
	switch err := s.call(ctx, http.MethodGet, path+"?"+query.Encode(), nil, &p); {
	case errors.Is(err, errNotFound):
		return p, fmt.Errorf("%w; check the URL and the scope, whose organization cannot be a user, and that Gitea is 1.25 or later", err)
	case err != nil:
		return p, err
	case p.Total == nil:
		return p, fmt.Errorf("gitea: GET %s: the answer is no list", path)
	}
	return p, nil
}

// reading is one pass over the pages of a list. An entry can slip between two pages, or appear on both.
type reading[T any] struct {
	entries      []T
	pages, total int
}

func readOnce[T any](ctx context.Context, s *Server, path string, filter url.Values, entriesOf func(page) []T) (r reading[T], err error) {
	for more := true; more; {
		r.pages++
		p, err := s.page(ctx, path, filter, r.pages)
		if err != nil {
			return r, err
		}
		entries := entriesOf(p)
		if r.entries, r.total = append(r.entries, entries...), *p.Total; len(r.entries) > maxEntries {
			return r, fmt.Errorf("gitea: GET %s: the list has more than %d entries", path, maxEntries)
		}
		more = len(entries) > 0 && len(r.entries) < r.total
	}
	return r, nil
}

// runningJobs returns all jobs that run, in the order of their IDs. When one ends, another can slip between two
// pages. So a list of several pages is read at least twice, and until as many jobs were seen as Gitea counts.
func (s *Server) runningJobs(ctx context.Context) ([]job, error) {
	seen, path := map[int64]job{}, s.actions+"/jobs"
	for number := 1; number <= maxReadings; number++ {
		r, err := readOnce(ctx, s, path, url.Values{"status": {inProgress}}, func(p page) []job { return p.Jobs })
		if err != nil {
			return nil, err
		}
		for _, j := range r.entries {
			seen[j.ID] = j
		}
		if len(seen) >= r.total && (r.pages == 1 || number > 1) {
			return slices.SortedFunc(maps.Values(seen), byID), nil
		}
	}
	return nil, fmt.Errorf("gitea: GET %s: running jobs are missing after %d readings; raise MAX_RESPONSE_ITEMS in the section [api] of app.ini", path, maxReadings)
}

var errNotFound = errors.New("404 Not Found")

// call sends in and decodes the answer into out. Either may be nil. Errors leave out the body of
// the answer, which could repeat a token.
func (s *Server) call(ctx context.Context, method, path string, in, out any) error {
	var body bytes.Buffer
	if in != nil {
		if err := json.NewEncoder(&body).Encode(in); err != nil {
			return fmt.Errorf("gitea: %w", err)
		}
	}
	req, err := http.NewRequestWithContext(ctx, method, s.config.URL+path, &body)
	if err != nil {
		return fmt.Errorf("gitea: %w", err)
	}
	req.Header.Set("Authorization", "token "+s.config.Token)
	req.Header.Set("Content-Type", "application/json")
	answer, err := s.config.Client.Do(req)
	if err != nil {
		return fmt.Errorf("gitea: %w", err)
	}
	defer answer.Body.Close()
	if err = s.errorOf(answer); err == nil && out != nil {
		err = json.NewDecoder(http.MaxBytesReader(nil, answer.Body, maxAnswer)).Decode(out)
	}
	if _, tooLarge := errors.AsType[*http.MaxBytesError](err); tooLarge {
		err = fmt.Errorf("the answer has more than %d MiB", maxAnswer>>20)
	}
	if err != nil {
		return fmt.Errorf("gitea: %s %s: %w", method, path, err)
	}
	return nil
}

func (s *Server) errorOf(answer *http.Response) error {
	err := errors.New(answer.Status)
	switch answer.StatusCode {
	case http.StatusOK, http.StatusNoContent:
		return nil
	case http.StatusNotFound:
		return errNotFound
	case http.StatusUnauthorized:
		return provisioning.Rejected(fmt.Errorf("%w; Gitea does not know the token", err))
	case http.StatusForbidden:
		return provisioning.Rejected(fmt.Errorf("%w; the token must be that of %s", err, s.holder))
	case http.StatusTooManyRequests: // from a proxy
		err = provisioning.Throttled(err)
		if seconds, invalid := strconv.ParseUint(answer.Header.Get("Retry-After"), 10, 16); invalid == nil {
			return provisioning.RetryAfter(err, time.Duration(seconds)*time.Second)
		}
	}
	return err
}

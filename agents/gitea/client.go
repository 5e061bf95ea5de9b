// This file calls Gitea's API.

package gitea

import (
	"bytes"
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

func (s *Server) runners(ctx context.Context) ([]runner, error) {
	return list(ctx, s, s.actions+"/runners", url.Values{}, func(p page) []runner { return p.Runners }, func(r runner) int64 { return r.ID })
}

func (s *Server) jobs(ctx context.Context, statuses ...string) ([]job, error) {
	return list(ctx, s, s.actions+"/jobs", url.Values{"status": statuses}, func(p page) []job { return p.Jobs }, func(j job) int64 { return j.ID })
}

const (
	pageSize    = "1000" // Gitea lowers it to its MAX_RESPONSE_ITEMS, by default 50
	maxReadings = 8
	// maxAnswer and maxEntries keep a broken server or proxy from filling the memory. A full page has a few MB.
	maxAnswer  = 32 << 20
	maxEntries = 200_000
)

// list returns all entries of a list, in the order of their IDs. An entry can slip between two
// pages: others are deleted meanwhile, and runners are sorted by their last contact. So a list of
// several pages is read at least twice, and until as many entries were seen as Gitea counts.
func list[T any](ctx context.Context, s *Server, path string, query url.Values, entriesOf func(page) []T, idOf func(T) int64) ([]T, error) {
	seen := map[int64]T{}
	query.Set("limit", pageSize)
	for reading := 1; reading <= maxReadings; reading++ {
		pages, total := 0, 0
		for read, more := 0, true; more; {
			pages++
			query.Set("page", strconv.Itoa(pages))
			var p page
			if err := s.call(ctx, http.MethodGet, path+"?"+query.Encode(), nil, &p); errors.Is(err, errNotFound) {
				return nil, fmt.Errorf("%w; check the URL and the scope, whose organization cannot be a user, and that Gitea is 1.25 or later", err)
			} else if err != nil {
				return nil, err
			} else if p.Total == nil {
				return nil, fmt.Errorf("gitea: GET %s: the answer is no list", path)
			}
			entries := entriesOf(p)
			for _, entry := range entries {
				seen[idOf(entry)] = entry
			}
			if read, total = read+len(entries), *p.Total; max(read, len(seen)) > maxEntries {
				return nil, fmt.Errorf("gitea: GET %s: the list has more than %d entries", path, maxEntries)
			}
			more = len(entries) > 0 && read < total
		}
		if len(seen) >= total && (pages == 1 || reading > 1) {
			var all []T
			for _, id := range slices.Sorted(maps.Keys(seen)) {
				all = append(all, seen[id])
			}
			return all, nil
		}
	}
	return nil, fmt.Errorf("gitea: GET %s: entries are missing after %d readings; raise MAX_RESPONSE_ITEMS in the section [api] of app.ini", path, maxReadings)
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

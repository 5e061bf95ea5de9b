// This file keeps track of the runners.
//
// Gitea sorts them by their last contact, so a list of several pages changes while it is read, and each reading misses
// some. A runner that a reading lacks therefore keeps its last state, until a request for its ID shows what has become of it.

package gitea

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"maps"
	"net/http"
	"slices"
	"sync"
	"time"
)

const (
	// freshFor is how long the state of a runner needs no request of its own. A survey may be half a minute old (J1).
	freshFor = 15 * time.Second
	// rosterTime limits the further readings and the single requests of one survey. The next survey goes on with them.
	rosterTime = 15 * time.Second
)

// roster has the runners that exist, as far as this process knows.
type roster struct {
	mu      sync.Mutex
	runners map[int64]sighting
	// readAt is when the last reading of a list with several pages began. It is zero if the list is short, and if a
	// runner may be missing here.
	readAt time.Time
	isWarm bool // once it has had as many runners as Gitea counts

	strangers map[string]bool // had a job in the last survey, although no reading has shown them
}

type sighting struct {
	runner
	at time.Time
}

// surveyRunners returns all runners, in the order of their IDs.
func (s *Server) surveyRunners(ctx context.Context) ([]runner, error) {
	began, missing := time.Now(), []int64(nil)
	for reading := 1; ; reading++ {
		seen, err := readOnce(ctx, s, s.actions+"/runners", nil, func(p page) []runner { return p.Runners })
		if err != nil {
			return nil, err
		}
		enough, missedBefore := s.roster.take(seen, reading, began), len(missing)
		missing = s.roster.seenBefore(began.Add(-freshFor))
		// Another reading is cheaper than a request for each, unless the last has shown that they are really gone.
		pays := len(missing) > seen.pages && (reading == 1 || missedBefore-len(missing) > seen.pages)
		if enough && !pays || reading == maxReadings || time.Since(began) >= rosterTime {
			break
		}
	}
	confirmedFrom := time.Now()
	for _, id := range missing {
		if time.Since(confirmedFrom) >= rosterTime {
			break
		}
		var r runner
		switch err := s.call(ctx, http.MethodGet, fmt.Sprint(s.actions, "/runners/", id), nil, &r); {
		case errors.Is(err, errNotFound):
			s.roster.forget(id)
		case err != nil:
			return nil, err
		case r.ID != id:
			return nil, fmt.Errorf("gitea: GET %s/runners/%d: the answer is not that runner", s.actions, id)
		default:
			s.roster.add(r)
		}
	}
	return s.roster.all(), nil
}

// take adds a reading, and reports whether that was enough. A new process knows no runner that it could ask for, so it
// reads a long list at least twice, and until it has as many runners as Gitea counts.
func (r *roster) take(seen reading[runner], number int, began time.Time) (enough bool) {
	r.mu.Lock()
	defer r.mu.Unlock()
	isShort := seen.pages == 1 && len(seen.entries) >= seen.total
	if isShort || r.runners == nil {
		r.runners = make(map[int64]sighting)
	}
	for _, entry := range seen.entries {
		r.runners[entry.ID] = sighting{entry, began}
	}
	r.isWarm = r.isWarm || isShort || number > 1 && len(r.runners) >= seen.total
	if r.readAt = began; isShort || len(r.runners) < seen.total || !r.isWarm {
		r.readAt = time.Time{}
	}
	return r.isWarm
}

// seenBefore returns the IDs of the runners that no answer has shown since a time, the longest missing first.
func (r *roster) seenBefore(limit time.Time) (ids []int64) {
	r.mu.Lock()
	defer r.mu.Unlock()
	for id, seen := range r.runners {
		if seen.at.Before(limit) {
			ids = append(ids, id)
		}
	}
	slices.SortFunc(ids, func(a, b int64) int { return cmp.Or(r.runners[a].at.Compare(r.runners[b].at), cmp.Compare(a, b)) })
	return ids
}

func (r *roster) add(entry runner) {
	r.mu.Lock()
	defer r.mu.Unlock()
	if r.runners != nil {
		r.runners[entry.ID] = sighting{entry, time.Now()}
	}
}

func (r *roster) forget(id int64) {
	r.mu.Lock()
	defer r.mu.Unlock()
	delete(r.runners, id)
}

// doubt says that a runner may exist whose ID is not known, so that the next call reads the list as a new process would.
func (r *roster) doubt() {
	r.mu.Lock()
	defer r.mu.Unlock()
	r.readAt, r.isWarm = time.Time{}, false
}

func (r *roster) all() (runners []runner) {
	r.mu.Lock()
	defer r.mu.Unlock()
	for _, id := range slices.Sorted(maps.Keys(r.runners)) {
		runners = append(runners, r.runners[id].runner)
	}
	return runners
}

// standsForList reports whether a drain or a removal can do without a reading of its own. Each job ends in both, so
// the requests of a large fleet would otherwise grow with the square of its size.
func (r *roster) standsForList() bool {
	r.mu.Lock()
	defer r.mu.Unlock()
	return time.Since(r.readAt) < time.Minute
}

func (r *roster) setStrangers(names map[string]bool) {
	r.mu.Lock()
	defer r.mu.Unlock()
	r.strangers = names
}

func (r *roster) isStranger(name string) bool {
	r.mu.Lock()
	defer r.mu.Unlock()
	return r.strangers[name]
}

func (r *roster) idsOf(name string) (ids []int64) {
	r.mu.Lock()
	defer r.mu.Unlock()
	for id, entry := range r.runners {
		if entry.Name == name {
			ids = append(ids, id)
		}
	}
	slices.Sort(ids)
	return ids
}

// mayBeRegistered is false if a long list lacks the name, or Gitea has deleted its runners since.
func (s *Server) mayBeRegistered(ctx context.Context, name string) (bool, error) {
	if !s.roster.standsForList() || s.roster.isStranger(name) {
		return true, nil
	}
	for _, id := range s.roster.idsOf(name) {
		if err := s.call(ctx, http.MethodGet, fmt.Sprint(s.actions, "/runners/", id), nil, nil); !errors.Is(err, errNotFound) {
			return true, err
		}
		s.roster.forget(id)
	}
	return false, nil
}

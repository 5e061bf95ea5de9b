// This file tests a Gitea whose lists have many pages, in virtual time.

package gitea_test

import (
	"cmp"
	"context"
	"encoding/json"
	"fmt"
	"net/http"
	"net/http/httptest"
	"path"
	"slices"
	"strconv"
	"sync"
	"testing"
	"testing/synctest"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/swactor/provisioning"
	"github.com/swactor/provisioning/agents"
	"github.com/swactor/provisioning/agents/ci"
	"github.com/swactor/provisioning/agents/gitea"
	"github.com/swactor/provisioning/fakebackend"
	"github.com/swactor/provisioning/internal/test/verify"
)

type listedJob struct {
	ID     int      `json:"id"`
	Status string   `json:"status"`
	Labels []string `json:"labels"`
	Runner string   `json:"runner_name"`
}

type listedRunner struct {
	ID     int    `json:"id"`
	Name   string `json:"name"`
	Status string `json:"status"`
}

// forge answers with pages of 50, as Gitea does by default. Its runners call every two seconds, and the
// list has the latest caller first.
type forge struct {
	pageTime time.Duration

	mu          sync.Mutex
	jobs        []listedJob
	runners     []listedRunner
	requests    int
	losesAnswer bool // to a registration
}

func newForge(queued, runners int, pageTime time.Duration) *forge {
	f := &forge{pageTime: pageTime}
	for id := 1; id <= queued; id++ {
		f.jobs = append(f.jobs, listedJob{ID: id, Status: "queued", Labels: []string{"linux"}})
	}
	for id := 1; id <= runners; id++ {
		f.runners = append(f.runners, listedRunner{id, fmt.Sprint("r", id), "online"})
	}
	return f
}

func pageOf[T any](r *http.Request, name string, all []T) map[string]any {
	number, _ := strconv.Atoi(r.FormValue("page"))
	return map[string]any{"total_count": len(all), name: all[min(len(all), 50*(number-1)):min(len(all), 50*number)]}
}

func (f *forge) RoundTrip(r *http.Request) (*http.Response, error) {
	select {
	case <-r.Context().Done():
		return nil, r.Context().Err()
	case <-time.After(f.pageTime):
	}
	f.mu.Lock()
	defer f.mu.Unlock()
	f.requests++
	var body any
	answer, last := httptest.NewRecorder(), path.Base(r.URL.Path)
	switch at := slices.IndexFunc(f.runners, func(r listedRunner) bool { return strconv.Itoa(r.ID) == last }); {
	case last == "jobs":
		body = pageOf(r, last, slices.DeleteFunc(slices.Clone(f.jobs), func(j listedJob) bool { return !slices.Contains(r.URL.Query()["status"], j.Status) }))
	case last == "runners":
		now := time.Duration(time.Now().UnixNano())
		lastCall := func(r listedRunner) time.Duration { // in whole seconds
			return (now - (now+time.Duration(r.ID*7919)*time.Millisecond)%(2*time.Second)) / time.Second
		}
		body = pageOf(r, last, slices.SortedStableFunc(slices.Values(f.runners), func(a, b listedRunner) int { return cmp.Compare(lastCall(b), lastCall(a)) }))
	case last == "registration-token":
		body = map[string]string{"token": "shared"}
	case last == "Register":
		added := listedRunner{ID: 100_000 + f.requests, Status: "offline"}
		if err := json.NewDecoder(r.Body).Decode(&added); err != nil {
			return nil, err
		}
		if f.runners = append(f.runners, added); f.losesAnswer {
			answer.WriteHeader(http.StatusBadGateway)
		}
		body = map[string]any{"runner": map[string]string{"id": strconv.Itoa(added.ID), "uuid": "u", "token": "own"}}
	case at < 0:
		answer.WriteHeader(http.StatusNotFound)
	case r.Method == http.MethodDelete:
		f.runners = slices.Delete(f.runners, at, at+1)
	default:
		body = f.runners[at]
	}
	err := json.NewEncoder(answer).Encode(body)
	return answer.Result(), err
}

func (f *forge) open(t *testing.T) *gitea.Server {
	server, err := gitea.NewServer(gitea.ServerConfig{URL: "https://git.invalid", Scope: "acme", Token: "t", Client: &http.Client{Transport: f}})
	require.NoError(t, err)
	return server
}

// surveys makes some surveys, ten seconds apart, and returns the last one and its requests.
func (f *forge) surveys(t *testing.T, server *gitea.Server, n int) (survey ci.Survey, requests int) {
	for range n {
		time.Sleep(10 * time.Second)
		before := f.requests
		var err error
		survey, err = server.Survey(t.Context())
		require.NoError(t, err)
		requests = f.requests - before
	}
	return survey, requests
}

// A real Gitea 1.25.5 with SQLite took about 0.4 s for a page of jobs.
func TestLongListsKeepNoJobFromItsMachine(t *testing.T) {
	verify.Slow(t)
	for name, f := range map[string]*forge{
		"a long queue": newForge(4000, 0, 400*time.Millisecond),
		"many runners": newForge(5, 1000, 100*time.Millisecond),
		"both":         newForge(10_000, 1000, 400*time.Millisecond),
		"slow pages":   newForge(4000, 0, 12*time.Second),
	} {
		synctest.Test(t, func(t *testing.T) {
			router, err := ci.New(ci.Config{Server: f.open(t), Groups: []ci.Group{{ID: "linux", Labels: []string{"linux"}}}})
			require.NoError(t, err)
			scaler, err := agents.New(agents.Config{Group: "linux", System: router.System("linux"), Max: 5})
			require.NoError(t, err)
			controller, err := provisioning.NewController(scaler.Configure(provisioning.ControllerConfig{
				Backend: fakebackend.New(fakebackend.Config{}),
				Shape: provisioning.ClusterShape{RunID: "ci", Groups: []provisioning.NodeGroupSpec{
					{GroupID: "linux", Shape: provisioning.NodeShape{Image: "v1"}, Boot: gitea.Boot()}}},
			}))
			require.NoError(t, err)
			ctx, stop := context.WithTimeout(t.Context(), 2*time.Minute)
			defer stop()
			require.NoError(t, controller.Run(ctx))
			billed := controller.Status().Billed
			_, err = controller.Close(t.Context())
			require.NoError(t, err)
			require.Equal(t, 5, billed, name)
		})
	}
}

func TestTheRequestsOfASurveyDoNotGrowWithTheQueue(t *testing.T) {
	verify.Slow(t)
	synctest.Test(t, func(t *testing.T) {
		var counts []int
		for _, queued := range []int{1000, 10_000} {
			f := newForge(queued, 1000, 0)
			_, requests := f.surveys(t, f.open(t), 2)
			counts = append(counts, requests)
		}
		require.Equal(t, []int{35, 35}, counts, "20 pages of runners, the first of all jobs, one of running jobs, ten of the queue, and three at its ends")

		f := newForge(50, 50, 0)
		_, requests := f.surveys(t, f.open(t), 1)
		require.Equal(t, 2, requests)
	})
}

func TestAJobAtTheEndOfALongQueueStaysInTheSurveysUntilItLeaves(t *testing.T) {
	verify.Slow(t)
	synctest.Test(t, func(t *testing.T) {
		f := newForge(2000, 0, 0)
		server := f.open(t)
		survey, _ := f.surveys(t, server, 3)
		require.Len(t, survey.Waiting, 1600, "30 pages, and the last two")
		for range 6 {
			survey, _ = f.surveys(t, server, 1)
			require.Len(t, survey.Waiting, 2000)
		}

		f.jobs[1999].Status, f.jobs[1999].Runner = "in_progress", "a"
		survey, _ = f.surveys(t, server, 1)
		require.Len(t, survey.Waiting, 1999, "a job that has started")
		require.Equal(t, agents.Busy, survey.Agents["a"])

		f.jobs = f.jobs[1000:]
		survey, _ = f.surveys(t, server, 4)
		require.Len(t, survey.Waiting, 999, "two rounds after a cancel")

		f.jobs = f.jobs[:1]
		survey, _ = f.surveys(t, server, 1)
		require.Len(t, survey.Waiting, 1, "a short queue is exact")
	})
}

func TestTheNextSurveySeesAJobComeAndGoAtEitherEndOfALongQueue(t *testing.T) {
	verify.Slow(t)
	synctest.Test(t, func(t *testing.T) {
		f := newForge(10_000, 0, 400*time.Millisecond)
		server := f.open(t)
		f.surveys(t, server, 1)
		f.jobs = append(f.jobs, listedJob{ID: 10_001, Status: "queued"})
		survey, _ := f.surveys(t, server, 1)
		require.Equal(t, "10001", survey.Waiting[len(survey.Waiting)-1].ID)
		survey, _ = f.surveys(t, f.open(t), 1)
		require.Equal(t, "10001", survey.Waiting[len(survey.Waiting)-1].ID, "after a restart")

		f.jobs = f.jobs[1:10_000] // canceled, or so short that no survey saw them run
		survey, _ = f.surveys(t, server, 1)
		require.Equal(t, "2", survey.Waiting[0].ID)
		require.Equal(t, "10000", survey.Waiting[len(survey.Waiting)-1].ID)
	})
}

func TestAJobThatHasLeftIsForgottenWhenItsPageIsRead(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		f := newForge(2000, 0, 0)
		server := f.open(t)
		f.surveys(t, server, 4)
		f.jobs = slices.Delete(f.jobs, 220, 221)
		survey, _ := f.surveys(t, server, 1)
		require.Equal(t, 1999, len(survey.Waiting))
	})
}

func TestALongQueueInAnotherOrderLosesNoJob(t *testing.T) {
	verify.Slow(t)
	for name, reorder := range map[string]func([]listedJob){
		"newest first":    slices.Reverse[[]listedJob],
		"an old job last": func(jobs []listedJob) { copy(jobs, slices.Concat(jobs[1:], jobs[:1])) },
	} {
		synctest.Test(t, func(t *testing.T) {
			f := newForge(2001, 0, 0)
			reorder(f.jobs)
			server := f.open(t)
			f.surveys(t, server, 4)
			for range 10 {
				survey, _ := f.surveys(t, server, 1)
				require.Equal(t, 2001, len(survey.Waiting), name)
			}
		})
	}
}

func TestEachSurveyOfAChangingListHasAllRunners(t *testing.T) {
	verify.Slow(t)
	synctest.Test(t, func(t *testing.T) {
		f := newForge(0, 1000, 130*time.Millisecond)
		server := f.open(t)
		f.surveys(t, server, 3)
		_, err := server.Enroll(t.Context(), "new", []string{"linux"})
		require.NoError(t, err)
		asked := false
		for range 10 {
			survey, requests := f.surveys(t, server, 1)
			require.Len(t, survey.Agents, 1001)
			asked = asked || requests > 22
		}
		require.True(t, asked, "no runner has slipped between the pages")

		f.runners = f.runners[1:]
		f.runners[0].Status = "offline"
		survey, _ := f.surveys(t, server, 2)
		require.Equal(t, agents.Absent, survey.Agents["r1"])
		require.Equal(t, agents.Offline, survey.Agents["r2"])
	})
}

func TestTheEndOfAJobReadsNoLongList(t *testing.T) {
	verify.Slow(t)
	synctest.Test(t, func(t *testing.T) {
		f := newForge(1000, 1000, 0)
		for i := range f.jobs {
			f.jobs[i].Status, f.jobs[i].Runner = "in_progress", f.runners[i].Name
		}
		server := f.open(t)
		f.surveys(t, server, 1)
		f.jobs, f.runners, f.requests = f.jobs[1:], f.runners[1:], 0
		require.NoError(t, server.Drain(t.Context(), "r1"))
		require.NoError(t, server.Remove(t.Context(), "r1"))
		require.Equal(t, 1, f.requests)

		require.ErrorIs(t, server.Drain(t.Context(), "r1000"), provisioning.ErrStillWorking)
		require.ErrorIs(t, server.Remove(t.Context(), "r1000"), provisioning.ErrStillWorking)
		f.jobs[0].Runner = "unlisted"
		f.surveys(t, server, 1)
		require.ErrorIs(t, server.Drain(t.Context(), "unlisted"), provisioning.ErrStillWorking)
		f.jobs = nil
		require.NoError(t, server.Remove(t.Context(), "r1000"))
		require.Len(t, f.runners, 998)
	})
}

func TestRemoveFindsARunnerWhoseRegistrationGotNoAnswer(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		f := newForge(0, 200, 0)
		server := f.open(t)
		f.surveys(t, server, 1)
		f.losesAnswer = true
		_, err := server.Enroll(t.Context(), "new", []string{"linux"})
		require.ErrorContains(t, err, "502")
		require.Len(t, f.runners, 201)
		require.NoError(t, server.Remove(t.Context(), "new"))
		require.Len(t, f.runners, 200)
	})
}

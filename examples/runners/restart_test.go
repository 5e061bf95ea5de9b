package main

import (
	"context"
	"errors"
	"log/slog"
	"net/http"
	"net/http/httptest"
	"testing"
	"testing/synctest"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/swactor/provisioning"
	"github.com/swactor/provisioning/fakebackend"
	"github.com/swactor/provisioning/phonehome"
)

// bubble is a service with the group "ci" in virtual time. Its machines take jobs and never report.
type bubble struct {
	*Service
	t     *testing.T
	fake  *fakebackend.Backend
	store fakebackend.Store
	crash func()
}

var withPool = Group{Image: "v1", Max: 3, JobsPerRunner: 1, Pool: &Pool{MaxJobSeconds: 600}}

func inBubble(t *testing.T, g Group, test func(*testing.T, *bubble)) {
	synctest.Test(t, func(t *testing.T) {
		b := &bubble{t: t, fake: fakebackend.New(fakebackend.Config{}), crash: func() {}}
		b.deploy(g)
		defer func() { b.crash() }()
		test(t, b)
	})
}

// deploy ends the process without a last commit, and starts another one.
func (b *bubble) deploy(g Group) {
	b.crash()
	s, err := NewService(map[provisioning.NodeGroupID]Group{"ci": g}, slog.New(slog.DiscardHandler))
	require.NoError(b.t, err)
	s.backend = new(phonehome.Backend)
	c, err := provisioning.NewController(s.Configure(provisioning.ControllerConfig{
		Backend: fakebackend.Checker{Drainer: fakebackend.Drainer{Backend: b.fake}}, Store: &b.store}))
	require.NoError(b.t, err)
	s.Cluster, s.token = clusterOf(c), testToken
	ctx, stop := context.WithCancel(b.t.Context())
	b.Service, b.crash = s, func() { stop(); synctest.Wait(); c.Close(ctx) }
	go s.Run(ctx)
	require.NoError(b.t, s.Start(ctx))
	time.Sleep(time.Second)
}

// call sends a request about jobs, and gives up after a second, or a minute for a DELETE.
func (b *bubble) call(method, job string) *httptest.ResponseRecorder {
	patience := time.Second
	if method == "DELETE" {
		patience = time.Minute
	}
	ctx, stop := context.WithTimeout(b.t.Context(), patience)
	defer stop()
	w := httptest.NewRecorder()
	b.Handler().ServeHTTP(withDeadline{w}, newRequest(ctx, method, "/groups/ci/jobs"+job, "true"))
	return w
}

type withDeadline struct{ http.ResponseWriter }

func (withDeadline) SetWriteDeadline(time.Time) error { return nil }

func (b *bubble) requireJob(job, part string) {
	b.t.Helper()
	require.Contains(b.t, b.call("GET", job).Body.String(), part)
}

// The service is down for two minutes, and the claims of three jobs expire meanwhile. The
// order of the jobs and the pool at the next start is a race, so the test has many rounds.
func TestAJobWhoseClaimExpiredInAnOutageDoesNotRunAgain(t *testing.T) {
	jobs := []string{"/a", "/b", "/c"}
	for range 20 {
		inBubble(t, withPool, func(t *testing.T, b *bubble) {
			for _, job := range jobs {
				b.call("PUT", job)
				b.requireJob(job, `"state":"running"`)
			}
			time.Sleep(9 * time.Minute)
			b.crash()
			time.Sleep(2 * time.Minute)
			b.deploy(withPool)
			time.Sleep(time.Minute)
			for _, job := range jobs {
				b.requireJob(job, "expired")
			}
		})
	}
}

// The pool stores the end of an expired claim, and the process dies before the job's end is stored.
func TestARunningJobWithoutAClaimFails(t *testing.T) {
	inBubble(t, withPool, func(t *testing.T, b *bubble) {
		memo := provisioning.Record{Key: "jobs/ci/a", Value: []byte(`{"name": "a", "ticket": "A", "command": "true", "progress": {"state": "running"}}`)}
		require.NoError(t, b.queues["ci"].shift.Load().controller.SetMemos(t.Context(), memo))
		b.deploy(withPool)
		b.requireJob("/a", `"state":"failed","error":"pool: the claim has expired"`)
		require.Zero(t, b.fake.Created("ci-0"))
	})
}

// A client that reads "waiting" takes the job for accepted.
func TestAJobIsNotReportedBeforeItIsStored(t *testing.T) {
	inBubble(t, withPool, func(t *testing.T, b *bubble) {
		b.store.Fail(errors.New("no space left on device"))
		for _, method := range []string{"PUT", "GET"} {
			answer := b.call(method, "/a")
			require.Equal(t, http.StatusServiceUnavailable, answer.Code)
			require.Contains(t, answer.Body.String(), "no space left")
		}
		require.JSONEq(t, "[]", b.call("GET", "").Body.String())
		b.store.Fail(nil)
		time.Sleep(time.Minute)
		b.requireJob("/a", `"state":"running"`)
		b.deploy(withPool)
		b.requireJob("/a", `"state":"running"`)
	})
}

func TestAWaitingJobSaysWhyAndCanBeCanceled(t *testing.T) {
	inBubble(t, withPool, func(t *testing.T, b *bubble) {
		b.fake.Script("ci-0", provisioning.CreateLease, fakebackend.Repeat(1000, fakebackend.Quota())...)
		b.call("PUT", "/a")
		time.Sleep(time.Minute)
		b.requireJob("/a", `"state":"waiting","reason":"quota","detail":"`)
		b.requireJob("", `"name":"a","state":"waiting","reason":"quota"`)
		require.Equal(t, "a", b.queues["ci"].Stats().OldestJob)
		require.Contains(t, b.call("DELETE", "/a").Body.String(), `"state":"canceled"`)
		b.fake.ClearScripts()
		b.deploy(withPool)
		time.Sleep(time.Minute)
		b.requireJob("/a", "canceled while waiting (quota)")
		require.Zero(t, b.queues["ci"].Stats().Claims)
	})
}

func TestAMachineThatDoesNotConfirmACancelIsGivenBack(t *testing.T) {
	inBubble(t, withPool, func(t *testing.T, b *bubble) {
		b.call("PUT", "/a")
		require.Len(t, b.queues["ci"].Jobs(), 1)
		for _, names := range b.queues["ci"].Jobs() {
			require.Equal(t, []string{"a"}, names)
		}
		require.Equal(t, 1, b.fake.LiveTotal())
		require.Contains(t, b.call("DELETE", "/a").Body.String(), `"state":"canceled"`)
		time.Sleep(time.Minute)
		require.Zero(t, b.fake.LiveTotal())
	})
}

// No request changes these, so the file has to.
// https://github.com/cattle-ops/terraform-aws-gitlab-runner/issues/19
func TestTheInstanceTypeAndTheLimitsInTheFileTakeEffect(t *testing.T) {
	inBubble(t, Group{Image: "v1", InstanceType: "small", Min: 6, Max: 8, JobsPerRunner: 1}, func(t *testing.T, b *bubble) {
		for _, step := range []struct{ min, max, want int }{{1, 8, 6}, {1, 2, 2}, {4, 8, 4}} {
			b.deploy(Group{Image: "ignored", InstanceType: "medium", Min: step.min, Max: step.max, JobsPerRunner: 1})
			time.Sleep(5 * time.Minute)
			require.Equal(t, []int{step.want, step.want}, []int{b.fake.LiveTotal(), b.Status().Ready})
			require.NoError(t, b.Update(t.Context(), func(shape *provisioning.ClusterShape) {
				require.Equal(t, provisioning.NodeShape{Image: "v1", InstanceType: "medium"}, shape.Group("ci").Shape)
			}))
		}
	})
}

// https://github.com/framna-dk/tartelet/pull/133
func TestASilentRunnerWithoutAPoolIsReplaced(t *testing.T) {
	inBubble(t, Group{Image: "v1", Min: 3, Max: 4, JobsPerRunner: 1}, func(t *testing.T, b *bubble) {
		require.Equal(t, 1, b.fake.KillAgent("ci-1"))
		time.Sleep(time.Hour)
		require.Positive(t, b.fake.Created("ci-1")-1+b.fake.Created("ci-3"), "machines that were rented in its place")
	})
}

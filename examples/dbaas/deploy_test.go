package main

import (
	"cmp"
	"context"
	"net/http"
	"net/http/httptest"
	"testing"
	"testing/fstest"
	"testing/synctest"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/swactor/provisioning/clusters"
	"github.com/swactor/provisioning/fakebackend"
	"github.com/swactor/provisioning/members"
	"github.com/swactor/provisioning/members/memberstest"
)

// release returns scripts with which etcd crashes after some time.
func release(life time.Duration) fstest.MapFS {
	return fstest.MapFS{"life": {Data: []byte(life.String())}}
}

func playRelease(ctx context.Context, p *memberstest.Process) (status int) {
	if p.Args[len(p.Args)-1] != "start" {
		return 0
	}
	life, _ := p.ReadFile(p.Env["SWACTOR_FILES"] + "/life") // the real scripts have no such file
	if p.WriteFile("release", life) != nil {
		return 1
	}
	select {
	case <-ctx.Done():
		return 0
	case <-time.After(must(time.ParseDuration(cmp.Or(string(life), "24h")))):
		return 1
	}
}

func simulateCustomers(t *testing.T, names ...string) *simulation {
	s := simulate(t, t.TempDir(), fakebackend.New(fakebackend.Config{DistinctAddresses: true}), playRelease)
	for _, name := range names {
		require.NoError(t, s.PutDatabase(t.Context(), name, Database{Size: 3}))
	}
	for _, name := range names {
		must(s.Wait(t.Context(), name))
	}
	return s
}

// withRelease returns the name of a database once for each of its machines that has a release.
func (s *simulation) withRelease() (names string) {
	for _, name := range s.Names() {
		for _, m := range members.List(must(s.Get(name)).Controller, "etcd") {
			if string(must(s.machines.ReadFile(m.Key, "release"))) != "" {
				names += name
			}
		}
	}
	return names
}

func TestADeployGoesInGrowingWaves(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		s, done := simulateCustomers(t, "a", "b", "c", "d", "e", "f"), make(chan error, 1)
		go func() { done <- s.Deploy(t.Context(), release(24*time.Hour), s.Names()) }()
		time.Sleep(soakTime)
		require.Equal(t, "aaa", s.withRelease())

		// The requests of customers do not stop it.
		require.NoError(t, s.Delete(t.Context(), "a"))
		require.NoError(t, s.Delete(t.Context(), "b"))
		require.NoError(t, s.PutDatabase(t.Context(), "c", Database{Size: 4}))
		time.Sleep(soakTime)
		require.Equal(t, "ccccdddeee", s.withRelease())
		require.NoError(t, <-done)
		require.Equal(t, "ccccdddeeefff", s.withRelease())
	})
}

func TestABadDeployReachesOneCustomer(t *testing.T) {
	t.Parallel()
	for life, reached := range map[time.Duration]string{0: "a", 5 * time.Minute: "aaa"} {
		t.Run("a crash after "+life.String(), func(t *testing.T) {
			synctest.Test(t, func(t *testing.T) {
				s := simulateCustomers(t, "a", "b")
				founders := members.List(must(s.Get("a")).Controller, "etcd")
				for range 2 { // a second try gets no further
					require.ErrorIs(t, s.Deploy(t.Context(), release(life), s.Names()), clusters.ErrNeedsPerson)
					require.Equal(t, reached, s.withRelease())
					s.restart()
				}

				answer := httptest.NewRecorder() // back to the scripts of this binary
				s.API().ServeHTTP(answer, httptest.NewRequest("POST", "/deploy?skip=b", nil))
				require.Equal(t, http.StatusOK, answer.Code, answer.Body.String())
				require.Empty(t, s.withRelease())
				require.Equal(t, founders, members.List(must(s.Get("a")).Controller, "etcd"))
			})
		})
	}
}

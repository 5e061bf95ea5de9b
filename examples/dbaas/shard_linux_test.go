package main

import (
	"maps"
	"net/http"
	"os"
	"slices"
	"syscall"
	"testing"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/swactor/provisioning"
)

// shard is two processes, and a customer who reaches them through the balancer.
type shard struct {
	customer
	leader, standby *process
}

func (s *site) startShard(postgres, path string, apiPort, homePort int) *shard {
	flags := []string{"-postgres", postgres, "-shard", "https://" + s.address(8443) + path}
	leader := s.startService(apiPort, homePort, flags...)
	await(s.t, "the first process leads", leader.leads)
	return &shard{s.customer(path), leader, s.startService(apiPort+1, homePort+1, flags...)}
}

// failOver ends the leader, and returns it once the standby has heard from all machines.
func (s *shard) failOver(end func(*process)) *process {
	require.True(s.t, s.leader.leads())
	require.False(s.t, s.standby.leads())
	began := time.Now()
	end(s.leader)
	s.leader, s.standby = s.standby, s.leader
	await(s.t, "the standby leads", s.leader.leads)
	s.ask("GET", "acme", "", http.StatusOK)
	s.t.Logf("%s answers again after %.1f s", s.url, time.Since(began).Seconds())
	require.Len(s.t, s.ask("GET", "acme?wait", "", http.StatusOK).Endpoints, 3)
	return s.standby
}

// Two shards run as in the README. No change of a leader replaces a machine or restarts a command.
func TestShardsThroughFailovers(t *testing.T) {
	t.Parallel()
	site := newSite(t)
	postgres := site.startPostgres()
	a, b := site.startShard(postgres, "/a", 8081, 8451), site.startShard(postgres, "/b", 8083, 8453)
	site.startHAProxy()
	await(t, "haproxy hides the routes of the operator", func() bool { return statusAt("http://"+site.address(8080)+"/a/healthz") == http.StatusNotFound })

	a.ask("PUT", "acme", `{"size": 3}`, http.StatusOK)
	b.ask("GET", "acme", "", http.StatusNotFound)
	inUse := []*shard{a}
	if *full {
		inUse = append(inUse, b)
		b.ask("PUT", "acme?wait", `{"size": 3}`, http.StatusOK)
	}
	checkWrites := keepWriting(t, a.ask("GET", "acme?wait", "", http.StatusOK).Endpoints)
	etcds := site.etcds()
	require.Len(t, etcds, 3*len(inUse))
	require.NotContains(t, slices.Collect(maps.Values(etcds)), "")

	a.failOver((*process).kill).start()
	require.Equal(t, etcds, site.etcds(), "after kill -9")
	for _, s := range inUse {
		s.standby.stop()
		s.standby.start()
		s.failOver((*process).stop).start()
	}
	require.Equal(t, etcds, site.etcds(), "after a rolling restart")

	if *full {
		frozen := b.failOver(func(p *process) { require.NoError(t, p.Process.Signal(syscall.SIGSTOP)) })
		require.NoError(t, frozen.Process.Signal(syscall.SIGCONT))
		await(t, "the old leader steps down", func() bool { return frozen.countInLog("no longer leading") > 0 })
		b.failOver((*process).kill).start() // so it leads a second time

		backup := a.ask("PUT", "acme/backups/first?wait", "", http.StatusOK).Backup // an upload through the balancer
		require.Contains(t, string(must(os.ReadFile(backup.Outputs+"/0/snapshot.db"))), "key1")
		time.Sleep(3 * time.Minute) // time for a wrong repair
		require.Equal(t, etcds, site.etcds(), "after a leader was frozen")
	}
	checkWrites(a.ask("GET", "acme?wait", "", http.StatusOK).Endpoints)
	for _, s := range inUse {
		s.ask("DELETE", "acme?wait", "", http.StatusNoContent)
	}
	require.Empty(t, site.etcds())
}

func TestAShardNeedsBothFlags(t *testing.T) {
	postgres := "host=" + t.TempDir()
	for _, f := range []flags{
		{postgresURL: postgres},
		{shardURL: "https://dbaas.test/a"},
		{postgresURL: postgres, shardURL: "a"},
		{postgresURL: postgres, shardURL: "https://dbaas.test/"},
		{postgresURL: postgres, shardURL: "http://dbaas.test/a"},
	} {
		require.ErrorIs(t, runShard(t.Context(), f), provisioning.ErrInvalidConfig, "%+v", f)
	}
}

//go:build unix

package main

import (
	"context"
	"net/http"
	"strconv"
	"strings"
	"testing"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/swactor/provisioning"
	"github.com/swactor/provisioning/contrib/replicas"
	"github.com/swactor/provisioning/contrib/replicas/etcdtest"
)

// Every process answers, whichever of them drives the cluster. When that one ends, another
// one continues with the same machines.
func TestThreeProcesses(t *testing.T) {
	t.Parallel()
	etcd := etcdtest.Start(t, 1)
	client := etcd.Client(t)
	observer, err := replicas.New(replicas.Config{Etcd: client, Prefix: "runners/", Controller: func(provisioning.RunID) (provisioning.ControllerConfig, error) {
		panic("the observer drives nothing")
	}})
	require.NoError(t, err)
	// await returns the address of the process that has brought so many runners up.
	await := func(ready int, except string) string {
		ctx, stop := context.WithTimeout(t.Context(), 2*time.Minute)
		defer stop()
		var last replicas.Status
		for s, err := range observer.Watch(ctx, "runners") {
			require.NoError(t, err)
			if last = s; s.Cluster.Converged && s.Cluster.Ready == ready && s.Owner != "" && s.Owner != except {
				return s.Owner
			}
		}
		require.Fail(t, "the runners did not come up", "%+v", last)
		return ""
	}
	site := newSite(t, `"cpu": {"image": "v1", "min": 2, "max": 10, "jobsPerRunner": 4}`)
	site.etcd = strings.Join(etcd.Endpoints, ",")
	rented := site.machines

	processes := make(map[string]*process)
	for range 3 {
		p := site.start()
		processes[p.address] = p
	}
	owner := await(2, "")
	for address, p := range processes {
		if address != owner {
			p.call(http.StatusAccepted, "PATCH", "/groups/cpu", `{"jobs": 12}`)
			break
		}
	}
	require.Equal(t, owner, await(3, ""))
	before := rented()
	require.Len(t, before, 3)

	processes[owner].stop()
	delete(processes, owner)
	await(3, owner)
	require.Equal(t, before, rented())
	size := 3
	for _, p := range processes {
		size++
		p.call(http.StatusAccepted, "PATCH", "/groups/cpu", `{"size": `+strconv.Itoa(size)+`}`)
	}
	await(size, owner)
	require.Subset(t, rented(), before)
	for _, p := range processes {
		require.Contains(t, p.call(http.StatusOK, "GET", "/metrics", ""), "\nprovisioning_slots_ready 5\n")
		require.Contains(t, p.call(http.StatusOK, "GET", "/fleet/status.json", ""), `"ready":5`)
	}
	require.NoError(t, observer.Teardown(t.Context(), "runners"))
	require.Empty(t, rented())
}

// A job is sent to a process that does not drive the cluster, and outlives the one that does.
func TestAJobOutlivesItsOwner(t *testing.T) {
	t.Parallel()
	site := newSite(t, batch)
	site.etcd = strings.Join(etcdtest.Start(t, 1).Endpoints, ",")
	owner := site.start()
	owner.call(http.StatusNotFound, "GET", "/groups/batch/jobs/a", "")
	other := site.start()
	finish := other.longJob("a")
	owner.stop()
	require.Contains(t, finish(), `"exit":0,"output":"started\n"`)
}

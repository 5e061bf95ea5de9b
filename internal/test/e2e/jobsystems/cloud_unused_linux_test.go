// This file has nodes that are billed and run nothing, because they are closed or their job lacks other nodes.

package jobsystems

import (
	"os"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/stretchr/testify/assert"
	"github.com/stretchr/testify/require"
)

// startWideJob submits a job that needs two common nodes and a rare one, which is sold out. It returns once the
// common nodes are up.
func startWideJob(t *testing.T, idle, rarePatience time.Duration) (*slurmServer, *service) {
	groups := []group{cloudGroup("common", 2, oneJob), cloudGroup("rare", 1, oneJob)}
	groups[0].IdleTime, groups[1].Cloud.Patience = idle, rarePatience
	srv := startCloud(t, groups, "PartitionName=any Nodes=ALL")
	write(t, "sold-out-rare", "")
	srv.sbatch("wide", "job wide", "--partition=any", "--nodes=3")
	svc := startService(t, groups...)
	await(t, "two nodes are up", func() bool { return len(slices.Compact(srv.registered())) == 2 }) // each is in two partitions
	return srv, svc
}

// IdleTime is twice the pause between two tries, as with the defaults.
func TestAJobThatCannotGetAllItsNodesKeepsNoMachinesForGood(t *testing.T) {
	long(t)
	isolated(t, func(t *testing.T) {
		_, svc := startWideJob(t, time.Minute, 4*time.Second)
		first := svc.machines()
		require.Len(t, first, 2)
		await(t, "both machines are gone", func() bool { return !exists(path("machines", first[0])) && !exists(path("machines", first[1])) })
		require.Nil(t, placesOf(t, "wide"))
		require.NoError(t, os.Remove(path("sold-out-rare")))
		awaitBegin(t, "wide")
	})
}

// A drain would not stop the job from starting, but it would end the job after MaxJobTime.
func TestAJobKeepsItsNodesWhileItWaitsForTheLastOne(t *testing.T) {
	long(t)
	isolated(t, func(t *testing.T) {
		srv, svc := startWideJob(t, idleTime, time.Hour)
		time.Sleep(4 * idleTime)
		require.Equal(t, "CONFIGURING", run(t, "squeue", "--noheader", "--format=%T"))
		require.NoError(t, os.Remove(path("sold-out-rare")))
		awaitBegin(t, "wide")
		assert.NotContains(t, stateOf(t, "common0")+stateOf(t, "common1"), "DRAIN")
		finish(t, "wide")
		awaitZero(t, srv, svc)
		assert.Equal(t, map[string]bool{"wide": true}, srv.results())
		assert.Equal(t, 3, svc.rented())
	})
}

// startOneNode starts Slurm and provisiond with the warm node cpu0, which is the only name.
func startOneNode(t *testing.T) (*slurmServer, *daemon) {
	srv, d := startCloud(t, []group{cloudGroup("cpu", 1, oneJob)}), &daemon{t: t, name: "farm"}
	d.write("run: farm", homeKey, providersKey, "systems:", slurmSystem, "groups:",
		`  cpu: {shape: {image: v1}, jobs: {node: "`+oneJob+`", max: 1, warm: 1}}`)
	d.run()
	d.awaitStatus(`cpu0 +idle`)
	return srv, d
}

func TestANodeThatAHealthCheckHasDrainedIsNotShownAsIdle(t *testing.T) {
	long(t)
	withBinary(t, func(t *testing.T) {
		srv, d := startOneNode(t)
		srv.submit("first")
		awaitBegin(t, "first")
		old := billed(t, ".")
		run(t, "scontrol", "update", "nodename=cpu0", "state=drain", "reason=NHC: a GPU is missing")
		srv.submit("second")
		finish(t, "first")
		d.service.awaitOutput(`replaced: cpu0 .*NHC: a GPU is missing`)
		awaitBegin(t, "second")
		assert.Equal(t, "cpu0", placesOf(t, "second")[0].agent)
		assert.NotContains(t, billed(t, "."), old[0])
		assert.Len(t, billed(t, "."), 1)
		assert.True(t, srv.results()["first"])
	})
}

func TestANodeThatAnAdministratorHasDrainedNeedsAttention(t *testing.T) {
	withBinary(t, func(t *testing.T) {
		srv, d := startOneNode(t)
		run(t, "scontrol", "update", "nodename=cpu0", "state=drain", "reason=looking at its disk")
		srv.submit("work")
		d.awaitStatus(`(?s)needs attention.*billed until you open them in the job system: cpu0 \("looking at its disk"\).*` +
			`has closed 1 of the 1: cpu0 \("looking at its disk"\)`)
		t.Log(d.status())
		run(t, "scontrol", "update", "nodename=cpu0", "state=resume")
		awaitBegin(t, "work")
		await(t, "the status is calm", func() bool { status := d.status(); return status != "" && !strings.Contains(status, "its disk") })
	})
}

//go:build unix

package slurm_test

import (
	"context"
	"fmt"
	"os"
	"os/exec"
	"path/filepath"
	"strconv"
	"strings"
	"sync"
	"syscall"
	"testing"
	"time"

	"github.com/stretchr/testify/assert"
	"github.com/stretchr/testify/require"
	"github.com/swactor/provisioning"
	"github.com/swactor/provisioning/agents"
	"github.com/swactor/provisioning/agents/slurm"
)

// These tests have more states and queues than those of make e2e ONLY=agents, which run the real Slurm.

// play replaces scontrol and squeue by the given scripts.
func play(t *testing.T, scontrol, squeue string) {
	dir := t.TempDir()
	for name, script := range map[string]string{"scontrol": scontrol, "squeue": squeue} {
		require.NoError(t, os.WriteFile(filepath.Join(dir, name), []byte("#!/bin/sh\n"+script), 0o700))
	}
	t.Setenv("PATH", dir)
}

// open returns a system with nodes of four CPUs. The script pending answers for the pending jobs, and there are no others.
func open(t *testing.T, scontrol, pending string) *slurm.System {
	play(t, scontrol, `case "$*" in *=PENDING*) ;; *) exit ;; esac`+"\n"+pending)
	system, err := slurm.New(slurm.Config{Partition: "p", CPUs: 4, MaxNodes: 5})
	require.NoError(t, err)
	return system
}

func prints(text string) string { return "printf '" + text + "'" }

func TestStatesOfANode(t *testing.T) {
	const at = "@2026-01-01T00:00:00]"
	for fields, want := range map[string]agents.State{
		"State=IDLE+DYNAMIC_NORM Partitions=q,p":                                     agents.Idle,
		"State=IDLE+PLANNED Partitions=p Comment=was State=DOWN":                     agents.Idle,
		"State=IDLE Partitions=q":                                                    agents.Offline,
		"State=IDLE+NOT_RESPONDING Partitions=p":                                     agents.Offline,
		"State=DOWN Partitions=p Reason=Not responding [slurm" + at:                  agents.Offline,
		"State=IDLE+DRAIN Partitions=p Reason=its machine is given back [x" + at:     agents.Offline,
		"State=IDLE+DRAIN Partitions=p Reason=disk [sda] State=IDLE [root" + at:      agents.Held,
		"State=DOWN Partitions=p Reason=repair [root" + at:                           agents.Held,
		"State=MIXED+DRAIN Partitions=p Reason=repair [root" + at:                    agents.Busy,
		"State=IDLE+DRAIN Partitions=p Reason=SlurmdSpoolDir is full [root" + at:     agents.Offline,
		"State=IDLE+DRAIN Partitions=p Reason=Kill task failed (JobId=7) [root" + at: agents.Offline,
		"State=IDLE+DYNAMIC_NORM+POWERED_DOWN Partitions=p":                          agents.Offline,
		"State=IDLE+DRAIN Partitions=p Reason=NHC: no GPU [root" + at:                agents.Broken,
		"State=IDLE+COMPLETING Partitions=p":                                         agents.Busy,
		"State=ALLOCATED+NOT_RESPONDING Partitions=q":                                agents.Busy,
	} {
		survey, err := open(t, prints("NodeName=n CPUAlloc=0 CPUEfctv=4 "+fields), "").Survey(t.Context())
		require.NoError(t, err, fields)
		assert.Equal(t, want, survey.Agents["n"], fields)
		assert.Equal(t, want == agents.Held || want == agents.Broken, survey.Reasons["n"] != "", fields)
	}
}

func TestWhatAQueueNeeds(t *testing.T) {
	// A line has the nodes, the CPUs, the CPUs on one node, the sharing and the reason of a job.
	for _, c := range []struct {
		why, queue    string
		waiting, free int
	}{
		{"no job", "", 0, 3},
		{"a new job may fit on the busy node", "1 2 2 OK None\n", 2, 3},
		{"also behind a job that cannot run", "1 5 5 OK PartitionConfig\n1 1 1 OK Priority\n", 1, 3},
		{"it did not, for example for lack of memory", "1 2 2 OK Resources\n1 1 1 OK Priority\n", 3, 0},
		{"an exclusive job takes whole nodes", "2 2 1 NO PartitionConfig\n", 8, 0},
		{"three nodes, with room for the other job", "3 3 1 OK PartitionNodeLimit\n1 1 1 OK Priority\n", 9, 0},
		{"all nodes drain", "1 1 1 OK ReqNodeNotAvail, UnavailableNodes:n\n1 1 1 OK Nodes required for job are DOWN\n", 2, 0},
		{"no node would help", "1 1 1 OK Dependency\n1 1 1 OK QOSMaxJobsPerUserLimit\n1 1 1 OK launch failed requeued held\n", 0, 3},
		{"too large for a node or the group", "1 5 5 OK PartitionConfig\n6 6 1 OK PartitionConfig\n1 21 1 OK PartitionConfig\n", 0, 3},
	} {
		survey, err := open(t, prints("NodeName=n CPUAlloc=1 CPUEfctv=4 State=MIXED Partitions=p"), prints(c.queue)).Survey(t.Context())
		require.NoError(t, err, c.why)
		assert.Equal(t, c.waiting, survey.Waiting, c.why)
		assert.Equal(t, c.free, survey.Free["n"], c.why)
	}
}

func TestAFailureIsNoEmptyCluster(t *testing.T) {
	const down = "echo Unable to contact slurm controller >&2; exit 1"
	for _, scripts := range [][2]string{{down, ""}, {"", down}, {prints("NodeName=n"), ""}, {"", prints("one job")}} {
		_, err := open(t, scripts[0], scripts[1]).Survey(t.Context())
		assert.Error(t, err, scripts)
	}
	system := open(t, down, down)
	assert.ErrorContains(t, system.Drain(t.Context(), "n"), "Unable to contact")
	assert.ErrorContains(t, system.Remove(t.Context(), "n"), "Unable to contact")
}

func TestNewRefusesABadConfig(t *testing.T) {
	for _, config := range []slurm.Config{{}, {Partition: "p,q"}, {Partition: "p", CPUs: -1}, {Partition: "p", MaxNodes: -1}} {
		_, err := slurm.New(config)
		assert.ErrorIs(t, err, provisioning.ErrInvalidConfig, config)
	}
}

// A service beside the cluster may have a script in place of scontrol, such as ssh head scontrol "$@".
func TestSurveyEndsWithItsContextBehindAWrapper(t *testing.T) {
	sleep, err := exec.LookPath("sleep")
	require.NoError(t, err)
	file := filepath.Join(t.TempDir(), "pid")
	system := open(t, sleep+" 300 & echo $! >"+file+"; wait", "")
	ctx, cancel := context.WithCancel(t.Context())
	var child int
	go func() {
		defer cancel()
		for ; child == 0; time.Sleep(10 * time.Millisecond) {
			text, _ := os.ReadFile(file) // it is empty until the script has started
			child, _ = strconv.Atoi(strings.TrimSpace(string(text)))
		}
	}()
	_, err = system.Survey(ctx)
	require.ErrorIs(t, err, context.Canceled)
	require.NoError(t, syscall.Kill(child, syscall.SIGKILL), "Survey has waited for the child")
}

// A job that may not use the reservation needs another machine. The reserved one still goes when it is idle.
func TestAReservedNodeIsNoSupply(t *testing.T) {
	survey, err := open(t, prints("NodeName=n CPUAlloc=0 CPUEfctv=4 State=IDLE+DYNAMIC_NORM+RESERVED Partitions=p"), "").Survey(t.Context())
	require.NoError(t, err)
	assert.Equal(t, agents.Idle, survey.Agents["n"])
	assert.Equal(t, map[string]int{"n": 0}, survey.Free)
}

// The controller repeats the drain of each busy node every minute.
func TestDrainsDoNotEachReadTheWholeCluster(t *testing.T) {
	const nodes = 100
	calls := filepath.Join(t.TempDir(), "calls")
	system := open(t, fmt.Sprintf(`
case "$*" in *show*) ;; *) exit ;; esac
i=0
while [ $i -lt %d ]; do
	case "$*" in *" n$i" | *"=n$i" | *node | *nodes | *" n"*[,[]*)
		echo "NodeName=n$i CPUAlloc=4 CPUEfctv=4 State=ALLOCATED+DRAIN+DYNAMIC_NORM Partitions=p"
		printf . >>%s ;;
	esac
	i=$((i + 1))
done`, nodes, calls), "")
	var drains sync.WaitGroup
	for i := range nodes {
		drains.Go(func() { assert.ErrorIs(t, system.Drain(t.Context(), fmt.Sprint("n", i)), provisioning.ErrStillWorking) })
	}
	drains.Wait()
	sent, err := os.ReadFile(calls)
	require.NoError(t, err)
	assert.LessOrEqual(t, len(sent), 20*nodes, "records of nodes that were read for one drain of each")
}

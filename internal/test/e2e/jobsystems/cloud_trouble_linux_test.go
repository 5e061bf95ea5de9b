// This file gives a cluster with Slurm's power saving trouble, which must cost no job.

package jobsystems

import (
	"fmt"
	"os"
	"regexp"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/stretchr/testify/assert"
	"github.com/stretchr/testify/require"
	"github.com/swactor/provisioning"
)

func TestCloudStory(t *testing.T) {
	long(t)
	isolated(t, func(t *testing.T) {
		g := cloudGroup("cpu", maxMachines, oneJob)
		playStory(t, startCloud(t, []group{g}, "JobRequeue=0", "SlurmdTimeout=30"), g)
	})
}

func TestCloudTurnsToAnotherTypeWhenOneIsSoldOut(t *testing.T) {
	isolated(t, func(t *testing.T) {
		groups := []group{cloudGroup("small", 4, oneJob+" Weight=1"), cloudGroup("big", 2, oneJob+" Weight=2")}
		srv := startCloud(t, groups, "PartitionName=any Nodes=ALL")
		write(t, "sold-out-small", "")
		srv.sbatch("moves", "job moves", "--partition=any")
		srv.sbatch("stays", "job stays", "--partition=any", "--no-requeue")
		srv.sbatch("picky", "job picky", "--partition=small")
		svc := startService(t, groups...)
		await(t, "the spare node is closed", func() bool { return strings.Contains(show(t, "small3"), "(sold-out)") })
		awaitBegin(t, "moves")
		assert.Equal(t, "big0", placesOf(t, "moves")[0].agent)
		svc.restart("v0")
		require.NoError(t, os.Remove(path("sold-out-small")))
		awaitBegin(t, "stays", "picky")
		finish(t, "moves", "stays", "picky")
		awaitZero(t, srv, svc)
		assert.Equal(t, map[string]bool{"moves": true, "stays": true, "picky": true}, srv.results())
		for i := range 4 {
			awaitSpare(t, fmt.Sprint("small", i))
		}
		assert.NotContains(t, read(t, "slurmctld.log"), "Unable to resolve")
	})
}

func TestCloudRequeuesTheJobOfAMachineThatWasTaken(t *testing.T) {
	isolated(t, func(t *testing.T) {
		g := cloudGroup("cpu", 2, oneJob)
		srv := startCloud(t, []group{g})
		requeuesALostJob(t, srv, startService(t, g), true)
	})
}

func TestCloudRequeuesTheJobOfAMachineThatHasDied(t *testing.T) {
	isolated(t, func(t *testing.T) {
		g := cloudGroup("cpu", 2, oneJob)
		srv := startCloud(t, []group{g})
		requeuesALostJob(t, srv, startService(t, g), false)
	})
}

func TestCloudKeepsTheMachineOfASuspendedJob(t *testing.T) {
	long(t)
	isolated(t, func(t *testing.T) {
		g := cloudGroup("cpu", 2, oneJob)
		g.Agent = []string{"sh", "-c", "exec slurmd -D -b"}
		srv := startCloud(t, []group{g})
		keepsASuspendedJob(t, srv, startService(t, g))
	})
}

// The job cannot be requeued, so it shows that no failed boot sets its node down.
func TestCloudHaltsABadImageAndRollsOutAGoodOne(t *testing.T) {
	isolated(t, func(t *testing.T) {
		g := cloudGroup("cpu", 3, oneJob)
		srv := startCloud(t, []group{g})
		svc := startService(t, g)
		srv.submit("long")
		awaitBegin(t, "long")
		svc.awaitProof("v0") // or the halt would have no fallback
		svc.restart("bad")
		srv.sbatch("during", "job during", "--no-requeue")
		for n := 1; n <= 3; n++ { // on a busy computer, all three take longer than one wait
			await(t, fmt.Sprint("canary ", n, " has failed"), func() bool { return strings.Count(svc.log(), provisioning.EventAttemptFailed.String()) >= n })
		}
		await(t, "the rollout halts", func() bool { return strings.Contains(svc.log(), provisioning.EventRolloutHalted.String()) })
		awaitBegin(t, "during")
		assert.Equal(t, "v0", placesOf(t, "during")[0].image)
		finish(t, "during", "long")
		awaitZero(t, srv, svc)
		assert.Equal(t, 5, svc.rented(), "three canaries, and a machine for each job")
		assert.NotContains(t, svc.log(), provisioning.EventTenantFailed.String())

		svc.restart("v1")
		srv.submit("after")
		awaitBegin(t, "after")
		assert.Equal(t, "v1", placesOf(t, "after")[0].image)
		finish(t, "after")
		awaitEnd(t, srv, "after")
		assert.Equal(t, map[string]bool{"long": true, "during": true, "after": true}, srv.results())
	})
}

// With all names in use, the stand-in waits without one, so it takes MaxUnavailable to begin.
func TestCloudRollsOutInAFullGroup(t *testing.T) {
	long(t)
	isolated(t, func(t *testing.T) {
		g := cloudGroup("cpu", 2, oneJob)
		g.Rollout = provisioning.Rollout{Surge: 1, MaxUnavailable: 1, HaltAfter: 3}
		srv := startCloud(t, []group{g})
		svc := startService(t, g)
		srv.sbatch("old", "job old", "--array=1-2")
		srv.sbatch("queue", "sleep 3; cat /run/image >>"+path("images"), "--array=1-200")
		awaitStarts(t, "old", 2)
		svc.awaitProof("v0")
		svc.restart("v1")
		draining := func() int { return strings.Count(run(t, "sinfo", "--noheader", "--Node", "--format=%T"), "draining") }
		await(t, "a node drains", func() bool { return draining() > 0 })
		time.Sleep(5 * time.Second)
		assert.Equal(t, 1, draining())
		finish(t, "old")
		await(t, "no old machine is left", func() bool { return len(svc.machinesWith("v0")) == 0 })
		await(t, "a job has had the new image", func() bool { return exists(path("images")) && strings.Contains(read(t, "images"), "v1") })
		assert.NotContains(t, read(t, "slurm/jobs"), "NODE_FAIL")
	})
}

// The machine is cut off, cannot be destroyed, and comes back. Its name is the only one.
func TestCloudLendsANameToOneMachineAtATime(t *testing.T) {
	long(t)
	isolated(t, func(t *testing.T) {
		g := cloudGroup("cpu", 1, oneJob)
		srv := startCloud(t, []group{g}, "SlurmdTimeout=20", "MessageTimeout=5", "ReturnToService=2")
		svc := startService(t, g)
		srv.submit("work")
		awaitBegin(t, "work")
		old := svc.machines()
		write(t, "cannot-destroy", "")
		run(t, "ip", "link", "set", "link1", "down")
		await(t, "the machine is given up", func() bool { return strings.Contains(svc.log(), "the API is down") })
		run(t, "ip", "link", "set", "link1", "up")
		svc.restart("v0")
		time.Sleep(25 * time.Second)
		assert.Len(t, placesOf(t, "work"), 1)
		assert.Equal(t, "PENDING", run(t, "squeue", "--noheader", "--format=%T"))
		require.NoError(t, os.Remove(path("cannot-destroy")))
		awaitStarts(t, "work", 2)
		assert.NotContains(t, svc.machines(), old[0])
	})
}

func TestCloudRespectsAnAdministratorAndReplacesWhatSlurmHasClosed(t *testing.T) {
	long(t)
	isolated(t, func(t *testing.T) {
		g := cloudGroup("cpu", 3, oneJob)
		g.IdleTime = time.Hour
		srv := startCloud(t, []group{g})
		svc := startService(t, g)
		srv.sbatch("three", "job three", "--array=1-3")
		awaitStarts(t, "three", 3)
		time.Sleep(5 * time.Second)
		old := svc.machines()
		left := func() int {
			return len(slices.DeleteFunc(svc.machines(), func(m string) bool { return !slices.Contains(old, m) }))
		}
		run(t, "scontrol", "update", "nodename=cpu0", "state=drain", "reason=looking at its disk")
		run(t, "scontrol", "update", "nodename=cpu1", "state=drain", "reason=SlurmdSpoolDir is full") // as root, like slurmstepd
		run(t, "scontrol", "update", "nodename=cpu2", "state=power_down_asap", "reason=not needed")
		time.Sleep(5 * time.Second)
		assert.Equal(t, 3, left())
		finish(t, "three")
		await(t, "two machines are gone", func() bool { return left() == 1 })
		time.Sleep(15 * time.Second)
		assert.Equal(t, 1, left())
		assert.Contains(t, show(t, "cpu0"), "Reason=looking at its disk")

		svc.restart("v1")
		await(t, "the rollout takes the last one", func() bool { return left() == 0 && strings.Contains(stateOf(t, "cpu0"), "POWERED_DOWN") })
		srv.sbatch("two", "job two", "--array=1-3")
		awaitStarts(t, "two", 2)
		assert.Contains(t, show(t, "cpu0"), "Reason=kept: looking at its disk")
		run(t, "scontrol", "update", "nodename=cpu0", "state=resume")
		awaitStarts(t, "two", 3)
	})
}

var addressPattern = regexp.MustCompile(` NodeAddr=([\d.]+) `)

// The service and slurmctld are killed together while the node is in each of its states.
func TestCloudSurvivesCrashesInEachState(t *testing.T) {
	isolated(t, func(t *testing.T) {
		g := cloudGroup("cpu", 1, oneJob)
		g.Agent = []string{"sh", "-c", "until [ -e " + path("boot") + " ]; do sleep 1; done; exec slurmd -D -b"}
		srv := startCloud(t, []group{g})
		svc := startService(t, g)
		awaitSaved := func(file, text string) {
			await(t, file+" has "+text, func() bool {
				saved, _ := os.ReadFile(path("slurm", file)) // it is missing for a moment in each save
				return strings.Contains(string(saved), text)
			})
		}
		crashAt := func(state string) {
			for began := time.Now(); !regexp.MustCompile(state).MatchString(stateOf(t, "cpu0")); time.Sleep(100 * time.Millisecond) {
				require.Less(t, time.Since(began), patience, state)
			}
			svc.kill()
			// slurmctld saves its jobs within five seconds of a request, but not when it has started one.
			// It would start that job twice, whatever the service does.
			run(t, "scontrol", "update", "jobid=1", "comment="+state)
			awaitSaved("job_state", state)
			before := stateOf(t, "cpu0")
			srv.restart()
			t.Log(before, "has become", stateOf(t, "cpu0"))
			svc.restart("v0")
		}
		srv.sbatch("held", "true", "--hold")
		srv.submit("first")
		crashAt("(ALLOCATED|MIXED).*POWER")
		await(t, "the agent starts", func() bool { return placesOf(t, "agents") != nil })
		require.Len(t, svc.machines(), 1)
		rented := svc.rented() // a kill within the create may have left a dead machine first
		crashAt("POWERING_UP")
		write(t, "boot", "")
		awaitBegin(t, "first")
		awaitSaved("node_state", addressPattern.FindStringSubmatch(show(t, "cpu0"))[1]) // the service asks for that after a survey
		crashAt(`^(ALLOCATED|MIXED)\+CLOUD$`)
		assert.NotContains(t, stateOf(t, "cpu0"), "POWER")
		write(t, "cannot-destroy", "")
		finish(t, "first")
		crashAt("DRAIN|DOWN") // a slow test may miss the drain
		await(t, "the node is set down", func() bool { return strings.HasPrefix(stateOf(t, "cpu0"), "DOWN") })
		require.NoError(t, os.Remove(path("cannot-destroy")))
		crashAt("POWER(ING|ED)_DOWN")
		awaitZero(t, srv, svc)
		awaitSpare(t, "cpu0")
		srv.submit("second")
		awaitBegin(t, "second")
		assert.Equal(t, map[string]bool{"first": true}, srv.results())
		assert.Len(t, placesOf(t, "first"), 1)
		assert.Len(t, placesOf(t, "agents"), 2)
		assert.Equal(t, rented+1, svc.rented())
	})
}

// A node that was resumed while it was powered down would get no job after a restart of slurmctld.
func TestCloudMendsANodeThatWasResumed(t *testing.T) {
	long(t)
	isolated(t, func(t *testing.T) {
		g := cloudGroup("cpu", 1, oneJob)
		srv := startCloud(t, []group{g})
		run(t, "scontrol", "update", "nodename=cpu0", "state=drain", "reason=for a moment")
		run(t, "scontrol", "update", "nodename=cpu0", "state=resume")
		require.Contains(t, stateOf(t, "cpu0"), "NOT_RESPONDING")
		time.Sleep(6 * time.Second)
		srv.restart()
		startService(t, g)
		srv.submit("work")
		awaitBegin(t, "work")
	})
}

// slurmctld dies before it has stored that the node is up, and the service cannot make it do so.
func TestCloudKeepsAJobThatSlurmctldHasForgotten(t *testing.T) {
	long(t)
	isolated(t, func(t *testing.T) {
		g := cloudGroup("cpu", 1, oneJob)
		g.Agent = []string{"sh", "-c", "sleep 10; exec slurmd -D -b"}
		srv := startCloud(t, []group{g})
		svc := startService(t, g)
		srv.submit("work")
		await(t, "the agent starts", func() bool { return placesOf(t, "agents") != nil })
		svc.kill()
		machine := svc.machines()
		awaitBegin(t, "work")
		srv.restart()
		t.Log("slurmctld has the node as", stateOf(t, "cpu0"))
		svc.restart("v0")
		time.Sleep(offlineTime + 20*time.Second)
		require.Equal(t, machine, svc.machines())
		finish(t, "work")
		awaitEnd(t, srv, "work")
		awaitZero(t, srv, svc)
		assert.Equal(t, map[string]bool{"work": true}, srv.results())
	})
}

func TestCloudPausesIfItsMachinesAreSmallerThanDeclared(t *testing.T) {
	long(t)
	isolated(t, func(t *testing.T) {
		g := cloudGroup("cpu", 3, "CPUs=1 RealMemory=9000000")
		g.Cloud.Patience, g.Cloud.Pause = time.Minute, time.Hour
		srv := startCloud(t, []group{g}, "SlurmdParameters=shutdown_on_reboot") // in place of config_overrides
		svc := startService(t, g)
		srv.submit("work")
		closed := func() int {
			return len(regexp.MustCompile(`scaler: no machine until .*Low RealMemory`).FindAllString(run(t, "sinfo", "--noheader", "--Node", "--format=%E"), -1))
		}
		await(t, "all nodes are closed", func() bool { return closed() == 3 })
		await(t, "no machine is left", func() bool { return svc.machines() == nil })
		time.Sleep(20 * time.Second)
		assert.Equal(t, 3, closed())
		assert.LessOrEqual(t, svc.rented(), 2)
		assert.Equal(t, "PENDING", run(t, "squeue", "--noheader", "--format=%T"))
	})
}

// The service is down for longer than ResumeTimeout.
func TestCloudReopensANodeThatHasTimedOut(t *testing.T) {
	long(t)
	isolated(t, func(t *testing.T) {
		g := cloudGroup("cpu", 1, oneJob)
		srv := startCloud(t, []group{g}, "ResumeTimeout=61")
		srv.submit("work")
		await(t, "Slurm has given up", func() bool { return strings.Contains(show(t, "cpu0"), "ResumeTimeout") })
		startService(t, g)
		awaitBegin(t, "work")
	})
}

func TestCloudLeavesNoJobWaitingAfterATeardown(t *testing.T) {
	isolated(t, func(t *testing.T) {
		g := cloudGroup("cpu", 3, oneJob)
		g.Cloud.Patience = time.Hour
		srv := startCloud(t, []group{g})
		svc := startService(t, g)
		srv.submit("runs")
		awaitBegin(t, "runs")
		write(t, "sold-out-cpu", "")
		srv.submit("waits")
		await(t, "a node is wanted", func() bool { return strings.Contains(stateOf(t, "cpu1"), "POWERING_UP") })

		write(t, "tear-down", "")
		await(t, "the job is back in the queue", func() bool { return run(t, "squeue", "--noheader", "--name=waits", "--format=%T") == "PENDING" })
		finish(t, "runs")
		await(t, "the service has ended", func() bool { return strings.Contains(svc.log(), "torn down: <nil>") })
		assert.Empty(t, svc.machines())
		await(t, "all nodes are closed and powered down", func() bool {
			return !slices.ContainsFunc([]string{"cpu0", "cpu1", "cpu2"}, func(node string) bool {
				return !strings.Contains(stateOf(t, node), "POWERED_DOWN") || !strings.Contains(show(t, node), "Reason=scaler: ")
			})
		})
		assert.Equal(t, "waits PENDING", run(t, "squeue", "--noheader", "--format=%j %T"))
		assert.True(t, srv.results()["runs"])

		for _, name := range []string{"tear-down", "sold-out-cpu", "store"} {
			require.NoError(t, os.Remove(path(name)))
		}
		svc.restart("v0")
		awaitBegin(t, "waits")
	})
}

package jobsystems

import (
	"context"
	"crypto/rand"
	"fmt"
	"os"
	"os/exec"
	"regexp"
	"slices"
	"strings"
	"sync"
	"testing"
	"time"

	"github.com/stretchr/testify/assert"
	"github.com/stretchr/testify/require"
	"github.com/swactor/provisioning"
	"github.com/swactor/provisioning/agents"
	"github.com/swactor/provisioning/agents/agentstest"
	"github.com/swactor/provisioning/agents/slurm"
)

type slurmServer struct {
	t    *testing.T
	kill func() // slurmctld
}

// startSlurm starts a cluster for dynamic nodes. The lines come last in slurm.conf.
func startSlurm(t *testing.T, lines ...string) *slurmServer {
	return startSlurmWith(t, append([]string{string(must(os.ReadFile("testdata/dynamic.conf")))}, lines...)...)
}

// startSlurmWith starts a cluster that has only the given nodes and partitions.
func startSlurmWith(t *testing.T, lines ...string) *slurmServer {
	expand(t, "slurm.conf", path("slurm.conf"))
	write(t, "slurm.conf", read(t, "slurm.conf")+strings.Join(lines, "\n")+"\n")
	if !strings.Contains(run(t, "slurmd", "-V"), " 22.") { // a newer slurmd wants cgroups otherwise
		write(t, "cgroup.conf", "CgroupPlugin=disabled\n")
	}
	run(t, "install", "-d", "-o", "slurm", path("slurm"))
	require.NoError(t, os.WriteFile(path("munge.key"), []byte(rand.Text()+rand.Text()), 0o600))
	start(t, "munged", nil, "munged", "--foreground", "--force", "--key-file", path("munge.key"), "--socket", path("munge.sock"),
		"--pid-file", path("munge.pid"), "--seed-file", path("munge.seed"))
	await(t, "munged answers", func() bool { return exec.Command("munge", "-n", "-S", path("munge.sock")).Run() == nil })
	s := &slurmServer{t: t, kill: func() {}}
	s.restart()
	return s
}

// restart kills slurmctld with SIGKILL, and starts it again.
func (s *slurmServer) restart() {
	s.kill()
	s.kill = start(s.t, "slurmctld", nil, "slurmctld", "-D")
	await(s.t, "slurmctld answers", func() bool { return exec.Command("squeue").Run() == nil })
}

func slurmd(partition string, cpus int) []string {
	return []string{"slurmd", "-D", "-Z", "--conf", fmt.Sprintf("CPUs=%d Feature=%s", cpus, partition)}
}

func slurmGroup(partition string, cpus int) group {
	return group{ID: provisioning.NodeGroupID(partition), Agent: slurmd(partition, cpus),
		Slurm: &slurm.Config{Partition: partition, CPUs: cpus, MaxNodes: maxMachines}}
}

func (s *slurmServer) submit(name string) { s.sbatch(name, "job "+name) }

func (s *slurmServer) sbatch(name, command string, options ...string) {
	run(s.t, append([]string{"sbatch", "--job-name", name, "--chdir", path(), "--output", path("job-%x.log"), "--wrap", command}, options...)...)
}

var slurmRecord = regexp.MustCompile(` Name=(\S+) JobState=(\S+) `)

func (s *slurmServer) results() map[string]bool {
	text, err := os.ReadFile(path("slurm", "jobs"))
	require.NoError(s.t, err)
	results := map[string]bool{}
	for _, record := range slurmRecord.FindAllStringSubmatch(string(text), -1) {
		results[record[1]] = record[2] == "COMPLETED"
	}
	return results
}

// registered leaves out the nodes that are powered down, or on their way up or down.
func (s *slurmServer) registered() (names []string) {
	for line := range strings.Lines(run(s.t, "sinfo", "--noheader", "--Node", "--Format=NodeList:0 ,StateComplete:0")) {
		if name, state, _ := strings.Cut(line, " "); !strings.Contains(state, "powered") && !strings.Contains(state, "powering") {
			names = append(names, name)
		}
	}
	return names
}

// startAgent starts an agent without a service, on a machine with a number that no other has.
func startAgent(t *testing.T, number int, name string, vars map[string]string, command ...string) (kill func()) {
	env := []string{"AGENT_NAME=" + name}
	for key, value := range vars {
		env = append(env, key+"="+value)
	}
	return start(t, name, env, append([]string{"machine", fmt.Sprint(number), "v0", "agent"}, command...)...)
}

// check runs agentstest.Check.
func check(t *testing.T, srv server, subject agentstest.Subject, agent ...string) {
	machines, jobs := 0, 0
	subject.Timeout = patience
	subject.Start = func(_ context.Context, name string, vars map[string]string) (func(), error) {
		machines++
		return startAgent(t, machines, name, vars, agent...), nil
	}
	subject.Submit = func(context.Context) (func(), error) {
		jobs++
		name := fmt.Sprint("check-", jobs)
		srv.submit(name)
		return func() {
			if finish(t, name); subject.SingleUse {
				return
			}
			for _, state := range []string{"PENDING", "CONFIGURING"} {
				run(t, "scancel", "--name="+name, "--state="+state)
			}
		}, nil
	}
	require.NoError(t, agentstest.Check(t.Context(), subject))
	assert.Empty(t, srv.registered())
}

func TestSlurmFollowsTheRules(t *testing.T) {
	isolated(t, func(t *testing.T) {
		check(t, startSlurm(t), agentstest.Subject{System: must(slurm.New(slurm.Config{Partition: "small"}))}, slurmd("small", 1)...)
	})
}

func TestSlurmStory(t *testing.T) {
	isolated(t, func(t *testing.T) { playStory(t, startSlurm(t), slurmGroup("small", 1)) })
}

func TestSlurmRentsWhatEachPartitionNeeds(t *testing.T) {
	isolated(t, func(t *testing.T) {
		srv := startSlurm(t)
		srv.sbatch("held", "true", "--hold")
		srv.sbatch("tomorrow", "true", "--begin=now+1day")
		srv.sbatch("elsewhere", "true", "--partition=other")
		srv.sbatch("too-large", "true", "--cpus-per-task=4")
		srv.sbatch("too-wide", "true", fmt.Sprint("--nodes=", maxMachines+1))
		srv.submit("a")
		srv.submit("b")
		srv.sbatch("wide", "srun job wide", "--partition=big", "--nodes=2")
		svc := startService(t, slurmGroup("small", 3), slurmGroup("big", 4))

		awaitBegin(t, "a", "b")
		srv.submit("c") // for the last free CPU
		awaitBegin(t, "c")
		await(t, "the wide job runs twice", func() bool { return len(placesOf(t, "wide")) == 2 })
		shared, wide := placesOf(t, "a")[0].agent, placesOf(t, "wide")
		assert.Equal(t, []string{shared, shared}, []string{placesOf(t, "b")[0].agent, placesOf(t, "c")[0].agent})
		assert.ElementsMatch(t, []string{shared, wide[0].agent, wide[1].agent}, srv.registered())
		assert.Regexp(t, "^small-.* big-.* big-", shared+" "+wide[0].agent+" "+wide[1].agent)
		assert.Len(t, svc.machines(), 3)

		finish(t, "a", "b", "wide")
		await(t, "only the node with a job is left", func() bool { return len(svc.machines()) == 1 && slices.Equal(srv.registered(), []string{shared}) })
		finish(t, "c")
		awaitZero(t, srv, svc)
		assert.Equal(t, map[string]bool{"a": true, "b": true, "c": true, "wide": true}, srv.results())
	})
}

func TestSlurmKeepsANodeThatAnAdministratorHasDrained(t *testing.T) {
	isolated(t, func(t *testing.T) {
		srv := startSlurm(t)
		svc := startService(t, slurmGroup("small", 1))
		srv.submit("before")
		awaitBegin(t, "before")
		node, machine := placesOf(t, "before")[0].agent, svc.machines()
		run(t, "scontrol", "update", "nodename="+node, "state=drain", "reason=looking at its disk")
		finish(t, "before")
		awaitEnd(t, srv, "before")
		emptiedAt := time.Now()

		srv.submit("after")
		awaitBegin(t, "after")
		assert.NotEqual(t, node, placesOf(t, "after")[0].agent)
		finish(t, "after")
		await(t, "the other machine is gone", func() bool { return len(svc.machines()) <= 1 && len(srv.registered()) <= 1 })
		time.Sleep(time.Until(emptiedAt.Add(offlineTime + 5*time.Second))) // it could also be taken for offline
		assert.Equal(t, machine, svc.machines())
		assert.Equal(t, node+" drained looking at its disk", run(t, "sinfo", "--noheader", "--Node", "--format=%N %T %E"))

		run(t, "scontrol", "update", "nodename="+node, "state=resume")
		awaitZero(t, srv, svc)
		assert.Equal(t, map[string]bool{"before": true, "after": true}, srv.results())
	})
}

func TestSlurmNodesThatCannotWorkAreOffline(t *testing.T) {
	isolated(t, func(t *testing.T) {
		srv, system := startSlurm(t, "Prolog=/bin/false"), must(slurm.New(slurm.Config{Partition: "small"}))
		startAgent(t, 1, "astray", nil, slurmd("misspelled", 1)...)
		startAgent(t, 2, "broken", nil, slurmd("small", 1)...)
		states := func() map[string]agents.State { return must(system.Survey(t.Context())).Agents }
		await(t, "both are registered", func() bool { return states()["astray"] == agents.Offline && states()["broken"] == agents.Idle })

		srv.submit("unlucky")
		await(t, "Slurm has drained the node", func() bool {
			return run(t, "sinfo", "--noheader", "--Node", "--format=%N %T %E") == "broken drained Prolog error"
		})
		assert.Equal(t, agents.Offline, states()["broken"])
	})
}

// Slurm lists such a node as idle, and its deletion would crash slurmctld 22.05.
func TestSlurmKeepsTheMachineOfASuspendedJob(t *testing.T) {
	isolated(t, func(t *testing.T) {
		srv := startSlurm(t)
		keepsASuspendedJob(t, srv, startService(t, slurmGroup("small", 1)))
	})
}

func keepsASuspendedJob(t *testing.T, srv *slurmServer, svc *service) {
	srv.submit("work")
	awaitBegin(t, "work")
	node, machine := placesOf(t, "work")[0].agent, svc.machines()[0]
	run(t, "scontrol", "suspend", "1")
	time.Sleep(3 * idleTime)
	require.NotContains(t, stateOf(t, node), "DRAIN")
	svc.restart("v1") // so that it has to leave
	await(t, "the node drains", func() bool { return strings.Contains(stateOf(t, node), "DRAIN") })
	time.Sleep(2 * idleTime)
	require.Contains(t, svc.machines(), machine)
	run(t, "scontrol", "resume", "1")
	finish(t, "work")
	awaitZero(t, srv, svc)
	assert.Equal(t, map[string]bool{"work": true}, srv.results())
}

func TestSlurmRequeuesTheJobOfAMachineThatWasTaken(t *testing.T) {
	isolated(t, func(t *testing.T) {
		srv := startSlurm(t, "SlurmdTimeout=300", "JobRequeue=1")
		requeuesALostJob(t, srv, startService(t, slurmGroup("small", 1)), true)
	})
}

var firstDeletion = regexp.MustCompile(`Deleting node=\S+ attempt=1 .*\n`)

// requeuesALostJob ends a machine under its job. The provider announces that, or only lists it as dead afterwards.
// Slurm would find that out only after five minutes, which is longer than the test waits.
func requeuesALostJob(t *testing.T, srv *slurmServer, svc *service, announced bool) {
	srv.submit("lost")
	awaitBegin(t, "lost")
	machine, why := svc.machines()[0], "the provider lists it as dead"
	if announced {
		why = "the provider (ends the lease soon|has ended the lease, as announced)" // a slow report comes after the end
		end := time.Now().Add(10 * time.Second)
		write(t, "machines/"+machine+"/home/ends", fmt.Sprintln(end.Unix()))
		await(t, "the node drains", func() bool { return firstDeletion.MatchString(svc.log()) })
		time.Sleep(time.Until(end))
	} else {
		run(t, "ip", "link", "set", "link1", "down")
	}
	require.NoError(t, os.RemoveAll(path("machines", machine, "boot"))) // localmachine then switches it off
	await(t, "the job is requeued", func() bool { return strings.Contains(run(t, "scontrol", "show", "job", "1"), "Restarts=1") })
	// A check may suspect the silent machine before the inventory finds it dead. Only the reason shows which has ended it.
	await(t, "the log says why the attempt has ended", func() bool { return firstDeletion.MatchString(svc.log()) })
	assert.Regexp(t, why, firstDeletion.FindString(svc.log()), "the service must not wait for the tolerance")
	awaitStarts(t, "lost", 2)
	finish(t, "lost")
	awaitZero(t, srv, svc)
	assert.True(t, srv.results()["lost"])
}

// The names that Slurm does not know must not keep it from draining the others of the batch.
func TestSlurmDrainsKnownAndUnknownNodesTogether(t *testing.T) {
	isolated(t, func(t *testing.T) {
		srv, system := startSlurm(t), must(slurm.New(slurm.Config{Partition: "small"}))
		startAgent(t, 1, "known", nil, slurmd("small", 1)...)
		await(t, "the node has joined", func() bool { return srv.registered() != nil })
		var drains sync.WaitGroup
		for _, name := range []string{"absent", "known", "unknown"} {
			drains.Go(func() { assert.NoError(t, system.Drain(t.Context(), name)) })
		}
		drains.Wait()
		assert.Contains(t, stateOf(t, "known"), "DRAIN")
	})
}

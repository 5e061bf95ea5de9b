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
	"testing"
	"time"

	"github.com/stretchr/testify/assert"
	"github.com/stretchr/testify/require"
	"github.com/swactor/provisioning"
	"github.com/swactor/provisioning/agents"
	"github.com/swactor/provisioning/agents/agentstest"
	"github.com/swactor/provisioning/agents/slurm"
)

type slurmServer struct{ t *testing.T }

func startSlurm(t *testing.T) slurmServer {
	expand(t, "slurm.conf", path("slurm.conf"))
	run(t, "install", "-d", "-o", "slurm", path("slurm"))
	require.NoError(t, os.WriteFile(path("munge.key"), []byte(rand.Text()+rand.Text()), 0o600))
	start(t, "munged", nil, "munged", "--foreground", "--force", "--key-file", path("munge.key"), "--socket", path("munge.sock"),
		"--pid-file", path("munge.pid"), "--seed-file", path("munge.seed"))
	await(t, "munged answers", func() bool { return exec.Command("munge", "-n", "-S", path("munge.sock")).Run() == nil })
	start(t, "slurmctld", nil, "slurmctld", "-D")
	await(t, "slurmctld answers", func() bool { return exec.Command("squeue").Run() == nil })
	return slurmServer{t}
}

func slurmd(partition string, cpus int) []string {
	return []string{"slurmd", "-D", "-Z", "--conf", fmt.Sprintf("CPUs=%d Feature=%s", cpus, partition)}
}

func slurmGroup(partition string, cpus int) group {
	return group{ID: provisioning.NodeGroupID(partition), Agent: slurmd(partition, cpus),
		Slurm: &slurm.Config{Partition: partition, CPUs: cpus, MaxNodes: maxMachines}}
}

func (s slurmServer) submit(name string) { s.sbatch(name, "job "+name) }

func (s slurmServer) sbatch(name, command string, options ...string) {
	run(s.t, append([]string{"sbatch", "--job-name", name, "--chdir", path(), "--output", path("job-%x.log"), "--wrap", command}, options...)...)
}

var slurmRecord = regexp.MustCompile(` Name=(\S+) JobState=(\S+) `)

func (s slurmServer) results() map[string]bool {
	text, err := os.ReadFile(path("slurm", "jobs"))
	require.NoError(s.t, err)
	results := map[string]bool{}
	for _, record := range slurmRecord.FindAllStringSubmatch(string(text), -1) {
		results[record[1]] = record[2] == "COMPLETED"
	}
	return results
}

func (s slurmServer) registered() []string {
	return strings.Fields(run(s.t, "sinfo", "--noheader", "--Node", "--format=%N"))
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
		return func() { finish(t, name) }, nil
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
		t.Setenv("PROLOG", "Prolog=/bin/false")
		srv, system := startSlurm(t), must(slurm.New(slurm.Config{Partition: "small"}))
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

// This file has the stories of provisiond with Slurm and Gitea.

package jobsystems

import (
	"fmt"
	"regexp"
	"testing"

	"github.com/stretchr/testify/assert"
	"github.com/stretchr/testify/require"
)

// books has the jobs that a story has given to a server.
type books struct {
	server
	want map[string]bool
}

func newBooks(srv server) books { return books{srv, map[string]bool{}} }

func (b books) submit(name string) {
	b.server.submit(name)
	b.want[name] = true
}

// workUntilHalted runs one job after another until the rollout of a group halts, and checks that each gets a good image.
//
// One job is not always enough. A stand-in that is left from the last rollout may take it, and then the service has no
// reason to rent a machine with the new image.
func (b books) workUntilHalted(d *daemon, group string, good []string) {
	d.t.Helper()
	halted := regexp.MustCompile(`RolloutHalted.*group=` + group)
	await(d.t, "the rollout of "+group+" is halted", func() bool {
		if halted.MatchString(d.service.output()) {
			return true
		}
		job := fmt.Sprint(group, "-more", len(b.want))
		b.submit(job)
		awaitBegin(d.t, job)
		assert.Contains(d.t, good, placesOf(d.t, job)[0].image)
		finish(d.t, job)
		return false
	})
}

// audit checks by the server's own records that each job has run once and succeeded, and that no agent is left.
func (b books) audit(t *testing.T) {
	t.Helper()
	for job := range b.want {
		awaitEnd(t, b, job)
		assert.Len(t, placesOf(t, job), 1, "starts of the job %s", job)
	}
	assert.Equal(t, b.want, b.results())
	awaitNoAgent(t, b)
}

// awaitNoAgent is for after the end of the service. Slurm takes a moment to power a closed node down.
func awaitNoAgent(t *testing.T, srv server) {
	t.Helper()
	await(t, "no agent is left", func() bool { return srv.registered() == nil })
}

func TestProvisiondStory(t *testing.T) {
	withBinary(t, func(t *testing.T) {
		cluster, git := newBooks(startSlurmForFile(t)), newBooks(startGiteaForFile(t))
		d := &daemon{t: t, name: "farm"}
		writeImage := func(image string) {
			d.write("run: farm", homeKey, providersKey, "systems:", slurmSystem, giteaKeys, "groups:", cpuGroup(image), ciGroup(image))
		}
		// begin gives each server a job, and returns their images once both run.
		begin := func(name string) []string {
			t.Helper()
			cluster.submit("cpu-" + name)
			git.submit("ci-" + name)
			awaitBegin(t, "cpu-"+name, "ci-"+name)
			return []string{placesOf(t, "cpu-"+name)[0].image, placesOf(t, "ci-"+name)[0].image}
		}
		end := func(names ...string) {
			for _, name := range names {
				finish(t, "cpu-"+name, "ci-"+name)
			}
		}

		t.Log("It scales from zero.")
		writeImage("v0")
		d.do("check")
		d.run()
		require.Empty(t, read(t, "rented"))
		assert.Equal(t, []string{"v0", "v0"}, begin("first"))
		d.awaitStatus(placesOf(t, "cpu-first")[0].agent + " +busy")
		d.awaitStatus(placesOf(t, "ci-first")[0].agent + " +busy")

		t.Log("A reload brings a new image while the jobs run.")
		writeImage("v1")
		d.do("reload")
		good := []string{"v0", "v1"}
		assert.Subset(t, good, begin("during"))
		await(t, "each group has an agent with it", func() bool {
			agents := read(t, "began/agents")
			return regexp.MustCompile(`(?m)^v1 \d+ cpu`).MatchString(agents) && regexp.MustCompile(`(?m)^v1 \d+ ci-`).MatchString(agents)
		})
		end("during")
		if !testing.Short() { // the end of the rollout waits for a check and a drain, each of up to a minute
			d.service.awaitOutput(`node=cpu-.*it is outdated`)
			d.service.awaitOutput(`node=ci-.*it is outdated`)
			end("first")
			await(t, "no machine has the old image", func() bool { return billed(t, "^v0 ") == nil })
			assert.Equal(t, []string{"v1", "v1"}, begin("later"))
		}

		t.Log("A bad image halts its rollout, and new jobs get a good one.") // v1 may be too young to be the fallback
		writeImage("bad")
		d.do("reload")
		end("first")
		assert.Subset(t, good, begin("long"))
		git.workUntilHalted(d, "ci", good)
		if !testing.Short() { // Slurm's job may get an idle node, and the rollout then waits for a check
			cluster.workUntilHalted(d, "cpu", good)
		}

		t.Log("The service is killed under jobs. Its next process knows them, and the halt.")
		d.service.kill()
		d.run()
		d.awaitStatus(`(?i)halted`)
		d.awaitStatus(placesOf(t, "cpu-long")[0].agent + " +busy")
		d.awaitStatus(placesOf(t, "ci-long")[0].agent + " +busy")
		if !testing.Short() {
			assert.Subset(t, good, begin("restarted"))
			end("later", "restarted")
		}

		t.Log("A group and its job system leave the file while a job runs.")
		d.write("run: farm", homeKey, providersKey, "systems:", slurmSystem, "groups:", cpuGroup("bad"))
		d.do("reload")
		d.awaitStatus(placesOf(t, "ci-long")[0].agent + " +busy .*being deleted")
		if !testing.Short() { // the longer a drain lasts, the later it sees the end of its job
			await(t, "only the runner with a job is left", func() bool { return len(billed(t, `-ci-`)) == 1 && len(git.registered()) == 1 })
		}
		finish(t, "ci-long")
		await(t, "the group is gone", func() bool { return billed(t, `-ci-`) == nil && git.registered() == nil })

		t.Log("A teardown waits for the last job.")
		d.tearDown(func(p *process) {
			p.awaitOutput("left, 1 with a job")
			d.awaitStatus(placesOf(t, "cpu-long")[0].agent + " +busy .*being deleted")
			finish(t, "cpu-long")
		})
		assert.Empty(t, billed(t, ""))
		cluster.audit(t)
		git.audit(t)
		for i := range maxMachines { // or Slurm would give it a job for which no machine comes
			assert.Contains(t, show(t, fmt.Sprint("cpu", i)), "Reason=scaler: ", "the node is closed")
		}
	})
}

// A trial leaves nothing behind, whether its agent comes online or fails.
func TestProvisiondRentsOneMachine(t *testing.T) {
	withBinary(t, func(t *testing.T) {
		cluster, git := startSlurmForFile(t), startGiteaForFile(t)
		d := &daemon{t: t, name: "farm"}
		trials := []struct{ group, system, image string }{{"cpu", "cluster", "v0"}, {"ci", "git", "v0"}, {"ci", "git", "bad"}, {"cpu", "cluster", "bad"}}
		for _, trial := range trials {
			d.write("run: farm", homeKey, providersKey, "systems:", slurmSystem, giteaKeys, "groups:", cpuGroup(trial.image), ciGroup(trial.image))
			before := len(read(t, "rented"))
			p := d.start("check", "-rent", trial.group)
			status := p.wait()
			t.Log("\n" + p.output())
			if trial.image == "bad" {
				assert.Equal(t, 1, status)
				assert.Regexp(t, `(?s)the step "start the agent" has failed.*log ends with:.*this image lacks a library`, p.output())
			} else {
				assert.Zero(t, status)
				assert.Regexp(t, "(?s)has made the machine.*has booted.*its agent is online in "+trial.system, p.output())
			}
			assert.Contains(t, p.output(), "no machine is left")
			assert.Regexp(t, "^"+trial.image+` \S+\n$`, read(t, "rented")[before:], "it rents one machine")
			assert.Empty(t, billed(t, ""))
			awaitNoAgent(t, cluster)
			assert.Empty(t, git.registered())
		}
	})
}

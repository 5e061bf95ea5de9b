//go:build linux

package main

import (
	"os"
	"path/filepath"
	"strings"
	"testing"

	"github.com/stretchr/testify/assert"
	"github.com/stretchr/testify/require"
	"github.com/swactor/provisioning/cmd/provisiond/internal/remedies"
)

// headAndQueue has a job system whose commands reach the head through a file that is named after its address. The
// worker exits without that file, and has a job while there is the file "job".
const headAndQueue = `providers: {here: {local: {}}}
systems:
  queue:
    command:
      survey:
        - sh
        - -c
        - |
          test -e "$SWACTOR_HOSTS_HEAD" && echo "{\"waiting\": 0, \"agents\": {$(cat agents)}}"
      drain: [sh, -c, 'test -e "$SWACTOR_HOSTS_HEAD" && if [ -e job ]; then echo "a budget forbids it" >&2; exit 115; fi']
      remove: [sh, -c, 'test -e "$SWACTOR_HOSTS_HEAD" && echo "$AGENT_NAME" >>removed']
groups:
  head:
    count: 1
    command: [sh, -c, 'me=DIR/$SWACTOR_HOST; trap "rm $me; exit" TERM; touch $me; while sleep 1; do :; done']
    healthCommand: [sh, -c, 'test -e DIR/$SWACTOR_HOST']
  w:
    needs: [head]
    command:
      - sh
      - -c
      - |
        echo "\"$AGENT_NAME\": \"idle\"" >DIR/agents
        echo "$AGENT_NAME $SWACTOR_HOSTS_HEAD" >>DIR/starts
        while [ -e DIR/$SWACTOR_HOSTS_HEAD ]; do sleep 1; done
    jobs: {max: 1, warm: 1}
`

func TestScaledWorkersFollowTheirHeadAndGoBeforeIt(t *testing.T) {
	s := newSite(t)
	s.write(strings.ReplaceAll(headAndQueue, "DIR", s.dir))
	s.edit("interval: 200ms", "interval: 1s")
	s.touch("agents")
	assert.Contains(t, s.run("check"), "the job system of w: not asked, because head has no machine up")
	s.start()
	awaitStartAt := func(head string) (name string) {
		s.await("a worker has started with "+head, func() bool {
			for _, start := range s.lines("starts") {
				if agent, given, _ := strings.Cut(start, " "); given == head {
					name = agent
				}
			}
			return name != ""
		})
		return name
	}
	head := s.awaitHosts("head", 1)["head-0"]
	awaitStartAt(head)
	assert.Contains(t, s.run("check"), "the job system of w: it answers")

	s.run("drain", "head-0")
	s.await("there is a new head", func() bool {
		hosts := s.hosts("head")
		require.NotContains(t, hosts, "head-1", "a stand-in would be a second head")
		return hosts["head-0"] != "" && hosts["head-0"] != head
	})
	head = s.awaitHosts("head", 1)["head-0"]
	worker := awaitStartAt(head)

	s.touch("job")
	progress := make(chan string, 1)
	go func() {
		out, err := s.try("teardown", "-yes")
		assert.NoError(t, err, out)
		progress <- out
	}()
	lines := []string{"The group head goes after w, which needs it. It waits for the drain",
		" waits until the job system confirms that it has no job: commandprovisioning: drain: a budget forbids it", remedies.EndDrain}
	for _, line := range lines {
		s.awaitStatus(line)
	}
	assert.True(t, s.has(head), "the head has stopped before the job")
	require.NoError(t, os.Remove(filepath.Join(s.dir, "job")))
	out := <-progress
	assert.Contains(t, out, lines[0])
	assert.Contains(t, s.lines("removed"), worker)
	assert.Empty(t, s.machines())
}

func TestAnOutageOfTheQueueCostsNoMachineAndHoldsNoTeardownUp(t *testing.T) {
	s := newSite(t)
	s.write(strings.ReplaceAll(`providers: {here: {local: {}}}
systems:
  queue: {command: {survey: [cat, length]}}
groups:
  w:
    command: [sh, -c, 'echo start >>DIR/starts; while [ -e DIR/length ]; do sleep 0.5; done; echo exit >>DIR/starts; exit 1']
    jobs: {max: 1, warm: 1}
`, "DIR", s.dir))
	length := filepath.Join(s.dir, "length")
	awaitLines := func(n int) {
		s.await("the worker has started or exited", func() bool { return len(s.lines("starts")) == n })
	}
	goDown := func(lines int) {
		require.NoError(t, os.Remove(length))
		awaitLines(lines)
		s.awaitStatus("cannot survey the job system")
	}
	require.NoError(t, os.WriteFile(length, []byte("0"), 0o600))
	s.start()
	awaitLines(1)
	machines := s.machines()
	goDown(2)
	s.await("the service has heard of the exit", func() bool { return strings.Contains(s.log(), "an agent has exited") })
	require.NoError(t, os.WriteFile(length, []byte("0"), 0o600))
	awaitLines(3)
	assert.Equal(t, machines, s.machines())

	goDown(4)
	s.run("teardown", "-yes")
	assert.Empty(t, s.machines())
}

// The database has no key of a cluster, so only the needs of the app give it a tenant.
func TestAFixedGroupWaitsForItsUsersAndIsLetGoWithoutThem(t *testing.T) {
	s := newSite(t)
	s.writeGroups(`
  db: {count: 1, command: [sh, -c, 'trap ": >DIR/stopped; exit" TERM; while sleep 1; do :; done']}
  app:
    count: 1
    needs: [db]
    command: [sh, -c, 'trap ": >DIR/asked" TERM; : >traps; until [ -e DIR/finish ]; do sleep 1; done']
    healthCommand: [test, -e, traps]
`)
	s.start()
	s.awaitHosts("app", 1)
	s.edit("db: {count: 1", "db: {count: 0")
	s.edit("count: 1", "count: 0")
	s.run("reload")
	s.awaitStatus("- The group db goes after app, which needs it. It waits for the drain of app-0")
	s.awaitStatus("> db: " + remedies.EndDrain)
	s.await("the app is asked to finish", func() bool { return s.has("asked") })
	assert.False(t, s.has("stopped"))

	s.edit("    needs: [db]\n", "")
	s.run("reload")
	s.await("the database is gone", func() bool { return len(s.machines()) == 1 })
	assert.True(t, s.has("stopped"))
}

func TestADeployToAnEmptyGroupIsTriedAtOnce(t *testing.T) {
	s := newSite(t)
	s.write(strings.ReplaceAll(`providers: {here: {local: {}}}
systems:
  queue: {command: {survey: [sh, ./w.sh]}}
groups:
  w:
    command: [sh, -c, 'echo "$VERSION" >>DIR/starts; exec sleep 600']
    env: {VERSION: v1}
    rollout: {haltAfter: 1}
    jobs: {max: 1, idleTime: 1s, probe: "false"}
`, "DIR", s.dir))
	s.setSurvey("w", "echo 1")
	s.start()
	s.awaitMachines(1)
	s.awaitStatus(" idle ")
	s.setSurvey("w", "echo 0")
	s.await("the group is empty", func() bool { return len(s.machines()) == 0 })

	s.edit("v1", "v2")
	s.edit("max: 1", "max: 2")
	s.run("reload")
	s.await("a machine has tried the change", func() bool { return len(s.lines("starts")) == 2 })
	s.setSurvey("w", "echo 2")
	s.await("the jobs have their machines", func() bool { return len(s.lines("starts")) >= 3 })
	assert.NotContains(t, s.lines("starts")[1:], "v1")
}

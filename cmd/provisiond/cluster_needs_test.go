//go:build linux

package main

import (
	"os"
	"path/filepath"
	"strings"
	"testing"

	"github.com/stretchr/testify/assert"
	"github.com/stretchr/testify/require"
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
	lines := []string{"The group head goes after w, which needs it. It waits for the drain of w-0",
		"The drain of w-0 waits until the job system confirms that it has no job: commandprovisioning: drain: a budget forbids it", endDrainRemedy}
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

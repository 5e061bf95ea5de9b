//go:build linux

package main

import (
	"testing"

	"github.com/stretchr/testify/assert"
	"github.com/swactor/provisioning/cmd/provisiond/internal/statedir"
)

func TestAChangeOfTheVersionRestartsNoCommand(t *testing.T) {
	s := newSite(t)
	s.writeGroups(`
  db: {count: 1, membership: quorum, healthCommand: ["true"], command: &work [sh, -c, 'echo started >>DIR/starts; exec sleep 600']}
  gang: {count: 2, membership: gang, needs: [db], command: *work}
  job: {count: 1, task: {}, command: *work}
  plain: {count: 1, command: *work}
version: 2
`)
	s.start()
	s.awaitMachines(5)
	machines := s.machines()
	for _, change := range [][2]string{{"2", "3"}, {"3", "1"}, {"1", "3"}} {
		s.edit("version: "+change[0], "version: "+change[1])
		assert.Contains(t, s.run("reload"), "No machine that exists now is replaced")
		for _, group := range []string{"db", "gang", "job", "plain"} {
			s.run("logs", group) // which waits for the next report
		}
		s.awaitMachines(5)
	}
	assert.Equal(t, machines, s.machines())
	assert.Len(t, s.lines("starts"), 5)
}

func TestVersion1KeepsTheOutputOfACheckFromThePort(t *testing.T) {
	s := newSite(t)
	s.writeGroups(`
  app: {count: 1, command: [sleep, "600"], healthCommand: [sh, -c, 'seq -s, 40; echo private-0815; false']}
version: 1
`)
	s.start()
	s.awaitStatus("private-0815")
	password := s.lines("provisiond.state/" + statedir.Password)[0]
	for _, route := range []string{"/status.json?fresh", "/slots.json", "/slot.json?id=app-0"} {
		_, body := s.get(route, password)
		assert.Contains(t, body, "fails its health check", route)
		assert.NotContains(t, body, "private-0815", route)
	}
	for _, edit := range [][2]string{{"version: 1", "showBootLog: true"}, {"showBootLog: true", "version: 2"}} {
		s.edit(edit[0], edit[1])
		s.run("reload")
		s.awaitStatus("private-0815")
		_, body := s.get("/slots.json", password)
		assert.Contains(t, body, "private-0815", edit[1])
	}
	assert.NotContains(t, s.log(), "private-0815")
}

func TestCheckAndPlanAnnounceANewFormatOfTheStore(t *testing.T) {
	s := newSite(t)
	const quorum, advice = `  db: {count: 1, membership: quorum, command: [sleep, "600"], healthCommand: ["true"]}`, `cannot be undone; run "provisiond backup`
	s.writeGroups(quorum)
	assert.NotContains(t, s.run("check"), advice, "there is no store yet")
	s.writeGroups("  {}")
	s.start()
	assert.NotContains(t, s.run("reload"), advice)
	s.writeGroups(quorum)
	assert.Contains(t, s.run("plan"), advice)
	s.kill()
	assert.Contains(t, s.run("check", "-strict"), advice)
	assert.Contains(t, s.refuses("plan"), advice)
	s.start()
	s.awaitHosts("db", 1)
	assert.NotContains(t, s.run("check")+s.run("plan"), advice)
}

// The worker ends only with its head, which waits for it.
func TestDrainTimeoutLimitsTheWaitOfAHead(t *testing.T) {
	s := newSite(t)
	s.writeGroups(`
  head: {count: 1, command: [sh, -c, 'trap "touch DIR/closed; exit" TERM; while :; do sleep 1; done']}
  worker: {count: 1, needs: [head], drainTimeout: 5s, command: [sh, -c, 'trap : TERM; until [ -e DIR/closed ]; do sleep 1; done']}
`)
	s.start()
	s.awaitMachines(2)
	s.run("teardown", "-yes")
	assert.Contains(t, s.log(), "drainTimeout sets the limit")
	assert.Empty(t, s.machines())
}

func TestWithoutExitsAWorkerGetsAFreshMachineEvenIfASurveyFails(t *testing.T) {
	s := newSite(t)
	s.writeGroups(`
  w:
    command: [sh, -c, 'echo "$PHONEHOME" >>DIR/starts; until rm DIR/quit 2>/dev/null; do sleep 1; done; touch DIR/blip; exit 1']
    jobs: {max: 1, maxExits: 0}
systems: {queue: {command: {survey: [sh, -c, '! mv DIR/blip DIR/failed 2>/dev/null && echo 1']}}}
`)
	s.start()
	s.awaitHosts("w", 1)
	s.touch("quit")
	s.await("a survey has failed, and a second worker runs", func() bool { return s.has("failed") && len(s.lines("starts")) == 2 })
	assert.NotEqual(t, s.lines("starts")[0], s.lines("starts")[1])
}

func TestTheVariablesKeepAMachineThroughOneFailedCheck(t *testing.T) {
	s := newSite(t)
	s.writeGroups(`
  web: {count: 1, command: [sleep, "600"], healthCommand: [sh, -c, '! rm DIR/blip 2>/dev/null && echo passed >>DIR/passes']}
  lb:
    count: 1
    needs: [web]
    command: [sleep, "600"]
    changeCommand: [sh, -c, 'grep -q " up" members || echo "hosts=$SWACTOR_HOSTS_WEB" >>DIR/changes']
`)
	s.start()
	s.awaitHosts("lb", 1)
	web := s.awaitHosts("web", 1)["web-0"]
	s.await("lb has seen a failed check", func() bool { // lb may ask only before and after the failure
		s.touch("blip")
		// The list of hosts lacks web only until its next check, so a slow test could miss that.
		s.await("a check has failed", func() bool { return !s.has("blip") })
		s.awaitLine("passes", len(s.lines("passes"))+1)
		s.awaitHosts("web", 1)
		return len(s.lines("changes")) > 0
	})
	assert.Equal(t, "hosts="+web, s.lines("changes")[0])
}

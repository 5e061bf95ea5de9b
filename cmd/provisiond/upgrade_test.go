//go:build linux

package main

import (
	"bytes"
	"compress/gzip"
	"errors"
	"os"
	"testing"

	"github.com/stretchr/testify/assert"
	"github.com/stretchr/testify/require"
	"github.com/swactor/provisioning"
	"github.com/swactor/provisioning/cmd/provisiond/internal/statedir"
	"github.com/swactor/provisioning/contrib/boltstore"
	"github.com/swactor/provisioning/fakebackend"
)

func TestThePageHasTheOutputOfACheckAndTheLogDoesNot(t *testing.T) {
	s := newSite(t)
	s.writeGroups(`  app: {count: 1, command: [sleep, "600"], healthCommand: [sh, -c, 'seq -s, 40; echo private-0815; false']}`)
	s.start()
	s.awaitStatus("private-0815")
	_, body := s.get("/slots.json", s.lines("provisiond.state/" + statedir.Password)[0])
	assert.Contains(t, body, "private-0815")
	assert.NotContains(t, s.log(), "private-0815")
}

// The store has the text as if a release without the check had admitted it.
func TestTheTextInForceIsNeverRefused(t *testing.T) {
	s := newSite(t)
	s.writeGroups(`  app: {count: 1, command: [sleep, "600"], env: {SWACTOR_HOST: mine}}`)
	const mistake = "groups.app.env.SWACTOR_HOST: is set by the service"
	assert.Contains(t, s.refuses("run"), mistake)
	assert.NoDirExists(t, s.path("provisiond.state"))

	s.storeFile()
	assert.Regexp(t, "WARN.*"+mistake, s.run("check"))
	s.start()
	s.awaitHosts("app", 1)
	machines := s.machines()
	assert.Contains(t, s.refuses("check", "-strict"), mistake)
	s.run("reload")
	s.kill()
	s.start()

	s.edit("count: 1", "count: 2")
	assert.Contains(t, s.refuses("check"), mistake)
	assert.Contains(t, s.refuses("reload"), mistake)
	assert.Equal(t, machines, s.machines())
	s.edit("count: 2", "count: 1")
	s.kill()
	s.run("teardown", "-yes")
	assert.Empty(t, s.machines())
}

// storeFile makes a store that has only the file.
func (s *site) storeFile() {
	text, err := os.ReadFile(s.path(localFile))
	require.NoError(s.t, err)
	var packed bytes.Buffer
	w := gzip.NewWriter(&packed)
	_, err = w.Write(text)
	require.NoError(s.t, errors.Join(err, w.Close()))
	require.NoError(s.t, statedir.Create(s.path("provisiond.state")))
	store, err := boltstore.OpenWait(s.t.Context(), s.path("provisiond.state/"+statedir.Store))
	require.NoError(s.t, err)
	c, err := provisioning.NewController(provisioning.ControllerConfig{Backend: fakebackend.New(fakebackend.Config{}), Store: store,
		Shape: provisioning.ClusterShape{RunID: "lab"}, OnEvent: func(provisioning.Event) {}})
	require.NoError(s.t, err)
	go c.Run(s.t.Context())
	require.NoError(s.t, c.SetMemos(s.t.Context(), provisioning.Record{Key: "provisiond/file/0000000000000001", Value: packed.Bytes()}))
	_, err = c.Close(s.t.Context())
	require.NoError(s.t, errors.Join(err, store.Close()))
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
    changeCommand: [sh, -c, 'grep -q " up" "$PHONEHOME/members" || echo "hosts=$SWACTOR_HOSTS_WEB" >>DIR/changes']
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

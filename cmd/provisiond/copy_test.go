//go:build linux

// This file tests projects that are copied or moved, and services whose machines cannot reach them any more.

package main

import (
	"fmt"
	"os"
	"os/exec"
	"strings"
	"testing"

	"github.com/stretchr/testify/assert"
	"github.com/stretchr/testify/require"
)

// copyProject returns a site with other ports and a copy of the state directory. Like two projects with the credentials
// of one cloud, both see the same machines.
func (s *site) copyProject() *site {
	other := &site{t: s.t, dir: s.t.TempDir()}
	other.chooseAddresses()
	s.t.Cleanup(other.kill)
	require.NoError(s.t, os.Mkdir(other.path("provisiond.state"), 0o700))
	require.NoError(s.t, exec.Command("cp", s.path("provisiond.state/store.db"), s.path("provisiond.state/identity.pem"), other.path("provisiond.state")).Run())
	require.NoError(s.t, os.Symlink(s.path("provisiond.state/machines"), other.path("provisiond.state/machines")))
	other.write(twoWorkers)
	return other
}

// awaitBilled asks the provider, and not the service.
func (s *site) awaitBilled(n int) {
	s.await(fmt.Sprint(n, " machines exist"), func() bool { return len(s.machines()) == n })
}

// stoppedSite has two machines that have worked, and no service.
func stoppedSite(t *testing.T) *site {
	s := newSite(t)
	s.write(twoWorkers)
	s.start()
	s.run("wait")
	s.kill()
	return s
}

func TestACopiedProjectIsRefusedBesideItsOriginal(t *testing.T) {
	s := stoppedSite(t)
	before, copied := s.machines(), s.copyProject()
	for _, name := range []string{"lab", "second"} {
		copied.edit("run: lab", "run: "+name)
		for _, command := range [][]string{{"run"}, {"check"}, {"plan"}, {"status"}, {"teardown", "-yes"}, {"teardown", "-yes", "-force"}} {
			out := copied.refuses(command...)
			assert.Contains(t, out, "Delete the copy", command)
			assert.NotContains(t, out, "tear that run down", command)
		}
		if s.service == nil { // the second round is beside a service that runs
			s.start()
		}
	}
	assert.Equal(t, before, s.machines())
}

func TestAMovedProjectGoesOnByItself(t *testing.T) {
	s := stoppedSite(t)
	before, moved := s.machines(), s.copyProject()
	moved.home, moved.page = s.home, s.page
	moved.write(twoWorkers)
	s.remove("provisiond.state/store.db")
	assert.Contains(t, moved.refuses("teardown", "-yes", "-force"), "provisiond resume -force", "nothing shows yet that it is no copy from another host")
	moved.start()
	moved.run("wait")
	assert.Equal(t, before, s.machines())
	moved.edit("count: 2", "count: 1")
	moved.run("reload")
	s.awaitBilled(1)
}

// moveHome gives a stopped service an address that its machines do not know.
func (s *site) moveHome() {
	for old := s.home; s.home == old || s.page == old; {
		s.chooseAddresses()
	}
	s.write(twoWorkers)
}

func TestATeardownBehindANewAddressNeedsAClaim(t *testing.T) {
	s := stoppedSite(t)
	s.moveHome()
	out := s.refuses("teardown", "-yes")
	assert.Contains(t, out, `run "provisiond resume -force"`)
	assert.NotContains(t, out, "call Claim")
	s.start()
	assert.Contains(t, s.refuses("teardown", "-yes"), `run "provisiond resume -force"`)
	assert.NotContains(t, s.run("status", "-json"), `"tearingDown": true`)
	s.kill()
	require.Len(t, s.machines(), 2)

	assert.Contains(t, s.run("resume", "-force"), "The service does not run")
	s.launch("teardown", "-yes")
	s.await("the teardown has begun", func() bool { return strings.Contains(s.log(), "2 machines are left") })
	for _, slot := range []string{"worker-0", "worker-1"} { // their drains cannot reach them
		s.run("drain", "-force", slot)
	}
	s.awaitBilled(0)
}

func TestResumeByForceEndsTheHoldOfAServiceThatRuns(t *testing.T) {
	s := stoppedSite(t)
	s.moveHome()
	s.edit("count: 2", "count: 3")
	s.start()
	s.awaitStatus("copy or a backup")
	require.Len(t, s.machines(), 2)
	assert.Equal(t, "Resumed.\n", s.run("resume", "-force"))
	s.awaitBilled(3)
}

func TestARestoreRentsNothingAgainUntilAResume(t *testing.T) {
	s := stoppedSite(t)
	s.run("backup", "monday")
	s.run("teardown", "-yes")
	require.NoError(t, os.Rename(s.path("monday/store.db"), s.path("provisiond.state/store.db")))
	s.start()
	s.awaitStatus("copy or a backup")
	assert.Empty(t, s.machines())
	assert.Contains(t, s.run("resume"), "Resumed.")
	assert.NotContains(t, s.run("status"), "copy or a backup")
}

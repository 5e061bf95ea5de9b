//go:build linux

// This file tests projects that are copied or moved, and services whose machines cannot reach them any more.

package main

import (
	"os"
	"os/exec"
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

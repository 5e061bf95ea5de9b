//go:build linux

package main

import (
	"os"
	"path/filepath"
	"strings"
	"syscall"
	"testing"

	"github.com/stretchr/testify/assert"
	"github.com/stretchr/testify/require"
)

// useAccount stands for the credentials of a cloud: the provider then has the machines in that directory.
func (s *site) useAccount(dir string) {
	link := s.path("provisiond.state/machines")
	require.NoError(s.t, os.MkdirAll(dir, 0o700))
	require.NoError(s.t, os.MkdirAll(filepath.Dir(link), 0o700))
	require.NoError(s.t, os.RemoveAll(link))
	require.NoError(s.t, os.Symlink(dir, link))
}

// startInAccount starts two machines. Only their reports show that another account is the wrong one,
// so the interval is long enough that a busy computer does not make them silent.
func (s *site) startInAccount(dir string) {
	s.useAccount(dir)
	s.write(twoWorkers)
	s.edit("interval: 200ms", "interval: 5s")
	s.start()
	s.awaitMachines(2)
}

func TestATeardownInAnotherAccountForgetsNoMachine(t *testing.T) {
	const cause = "the credentials are probably those of another account"
	s := newSite(t)
	s.startInAccount(s.path("work"))
	machines := s.machines()
	s.kill()
	s.useAccount(s.path("private"))
	t.Cleanup(func() { s.useAccount(s.path("work")) })

	// tearDown interrupts the command once it has named the cause.
	tearDown := func() {
		out, err := os.Create(s.path("out"))
		require.NoError(t, err)
		defer out.Close()
		command := s.command(t.Context(), "teardown", "-yes")
		command.Stdout, command.Stderr = out, out
		require.NoError(t, command.Start())
		printed := func() string { return strings.Join(s.lines("out"), "\n") }
		s.await("the teardown names the credentials", func() bool {
			require.NotContains(t, printed(), "All machines are given back")
			return strings.Contains(printed(), cause)
		})
		s.awaitStatus(cause)
		require.NoError(t, command.Process.Signal(syscall.SIGINT))
		assert.Error(t, command.Wait())
		assert.Regexp(t, "2 machines are left .*"+cause+".*stop provisiond.*teardown", printed())
		assert.NotContains(t, printed(), "All machines are given back")
	}
	tearDown() // without a service
	assert.Contains(t, s.refuses("status"), "2 machines are billed")
	s.start()
	tearDown()
	s.kill()
	assert.Contains(t, s.refuses("status"), "2 machines are billed")

	s.useAccount(s.path("work"))
	assert.Equal(t, machines, s.machines())
	assert.Contains(t, s.run("teardown", "-yes"), "All machines are given back")
	assert.Empty(t, s.machines())
}

func TestAForcedTeardownSaysThatItHasFoundNoneOfItsMachines(t *testing.T) {
	const doubt = "the credentials may be those of another account"
	s := newSite(t)
	s.startInAccount(s.path("work"))
	s.kill()
	s.useAccount(s.path("private"))
	assert.Contains(t, s.run("teardown", "-force", "-yes"), doubt)
	s.useAccount(s.path("work"))
	assert.NotContains(t, s.run("teardown", "-force", "-yes"), doubt)
	assert.Empty(t, s.machines())
}

func TestASecondServiceWithTheSameRunSparesTheMachinesOfTheFirst(t *testing.T) {
	first := newSite(t)
	first.useAccount(first.path("work"))
	first.write(first.slowWorker())
	first.start()
	first.awaitMachines(1)
	machines := first.machines()

	for _, hasRun := range []bool{false, true} {
		second := &site{t: t, dir: t.TempDir()}
		second.chooseAddresses()
		t.Cleanup(second.kill)
		second.useAccount(first.path("work"))
		second.write(twoWorkers)
		if hasRun {
			second.start()
			second.awaitStatus("provisiond resume")
		}
		assert.Regexp(t, `another provisiond.*give this run another name.*teardown -force`, second.refuses("teardown", "-yes"))
		second.kill()
		assert.Equal(t, machines, first.machines())
		assert.False(t, first.has("asked"), "its job was drained")

		second.edit("run: lab", "run: other")
		second.start()
		second.await("it has machines of its own", func() bool { return len(first.machines()) == 3 })
		second.run("teardown", "-yes")
		assert.Equal(t, machines, first.machines())
	}
	first.awaitMachines(1)
	assert.NotRegexp(t, "Lister|Drainer|Checker", first.log()+first.run("status", "-json"), "an operator knows no Go interfaces")
}

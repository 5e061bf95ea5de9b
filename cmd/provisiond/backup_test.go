//go:build linux

package main

import (
	"encoding/json"
	"os"
	"testing"

	"github.com/stretchr/testify/assert"
	"github.com/stretchr/testify/require"
	"github.com/swactor/provisioning"
)

func TestABackupOfARunningServiceRestoresItsMachines(t *testing.T) {
	s := newSite(t)
	s.write(twoWorkers)
	assert.Contains(t, s.refuses("backup", "early"), "cannot read the store")
	assert.False(t, s.has("early") || s.has("provisiond.state"))
	s.start()
	s.awaitMachines(2)
	before := s.machines()
	assert.Contains(t, s.run("backup", "saved"), "2 machines are billed")
	assert.Contains(t, s.refuses("backup", "saved"), "is not empty")
	s.kill()
	assert.Contains(t, s.run("backup", "stopped"), "2 machines are billed")

	entries, err := os.ReadDir(s.path("saved"))
	require.NoError(t, err)
	require.Len(t, entries, 4)
	for _, entry := range entries {
		info, err := entry.Info()
		require.NoError(t, err)
		assert.EqualValues(t, 0o600, info.Mode(), entry.Name())
		s.remove("provisiond.state/" + entry.Name())
		require.NoError(t, os.Rename(s.path("saved/"+entry.Name()), s.path("provisiond.state/"+entry.Name())))
	}
	s.start()
	s.awaitMachines(2)
	s.awaitStatus("converged")
	assert.Equal(t, before, s.machines())
}

func TestTheStatusOfAStoppedServiceListsWhatIsBilled(t *testing.T) {
	s := newSite(t)
	s.write(twoWorkers)
	s.start()
	s.awaitMachines(2)
	s.kill()
	assert.Regexp(t, `lab: stopped. 2 machines are billed.*\n +worker-0 .* lease .*\n +worker-1 .*\n.*does not run`, s.refuses("status"))
	out, err := s.command(t.Context(), "status", "-json").Output()
	require.EqualError(t, err, "exit status 1")
	var stored struct{ Billed []provisioning.BilledSlot }
	require.NoError(t, json.Unmarshal(out, &stored))
	assert.Len(t, stored.Billed, 2)

	require.NoError(t, os.Truncate(s.path("provisiond.state/store.db"), 8192))
	for _, command := range []string{"status", "check", "run"} {
		assert.Contains(t, s.refuses(command), "restore a backup", command)
	}
}

func TestMachinesThatAnEmptyStoreLacksAreStillBilled(t *testing.T) {
	s := newSite(t)
	s.write(twoWorkers)
	s.start()
	s.awaitMachines(2)
	s.kill()
	s.remove("provisiond.state/store.db")
	assert.Regexp(t, "FAIL  the provider here\n.*2 machines are billed for this run that the store lacks", s.refuses("check"))
	assert.False(t, s.has("provisiond.state/store.db"))
	s.edit("count: 2", "count: 2, shape: {image: other}") // or the slots would take the machines back
	s.start()
	s.awaitStatus("paused")
	assert.Contains(t, s.refuses("check"), "the run is paused")
	assert.Contains(t, s.run("status"), "0 known and 2 unknown machines are billed")
	s.run("resume")
	s.awaitStatus("2 known and 2 unknown machines are billed")
}

//go:build linux

package main

import (
	"os"
	"path/filepath"
	"testing"

	"github.com/stretchr/testify/assert"
	"github.com/stretchr/testify/require"
)

func TestATrialThatEndsBeforeItsStoreIsOpenLeavesNoMachine(t *testing.T) {
	s := newSite(t)
	s.write(twoWorkers)
	assert.Regexp(t, `(?s)no machine is left.*longer than 1ns`, s.refuses("check", "-rent", "worker", "-timeout", "1ns"))
	assert.Empty(t, s.machines())
}

func TestATeardownGivesBackWhatAKilledTrialHasLeft(t *testing.T) {
	s := newSite(t)
	s.write(s.slowWorker())
	s.service = s.command(t.Context(), "check", "-rent", "worker")
	require.NoError(t, s.service.Start())
	s.await("the job is asked to end", func() bool { return s.has("asked") })
	s.kill()
	require.Len(t, s.machines(), 1)
	require.NoError(t, os.WriteFile(filepath.Join(s.dir, "finish"), nil, 0o600))
	s.write("groups: {}\n")
	s.start()
	assert.Contains(t, s.log(), "a trial was interrupted")
	assert.Regexp(t, `(?s)A trial was interrupted.*All machines are given back`, s.run("teardown", "-yes"))
	assert.Empty(t, s.machines())
	assert.False(t, s.has("provisiond.state/"+trialName))
}

//go:build linux

package main

import (
	"os"
	"regexp"
	"testing"

	"github.com/stretchr/testify/assert"
	"github.com/stretchr/testify/require"
	"github.com/swactor/provisioning/cmd/provisiond/internal/fleettest"
)

// A scheduled job keeps its state in a repository, with the commands that docs/provisiond.md gives for that.
func TestAStateDirectoryCanBeKeptInGit(t *testing.T) {
	page, err := os.ReadFile("../../docs/provisiond.md")
	require.NoError(t, err)
	remedy := regexp.MustCompile("(?s)### Commit the state directory\n.*?```sh\n(.*?)```").FindSubmatch(page)
	require.NotNil(t, remedy)

	const notice = "git ignores the new state directory"
	s := newSite(t)
	s.writeGroups("  job: {task: {}, command: echo ran >>DIR/starts}\nversion: 3")
	fleettest.Shell(t, s.dir, "git init -q")
	_, log := s.exits(0, "run", "-until-done")
	assert.Contains(t, log, notice)
	assert.NotContains(t, fleettest.Shell(t, s.dir, "git add -An"), "provisiond.state")

	fleettest.Shell(t, s.dir, string(remedy[1])+"git commit -qm state; rm -r provisiond.state; git checkout -q .; chmod -R go= provisiond.state")
	_, log = s.exits(0, "run", "-until-done")
	assert.Len(t, s.starts(), 1, "the finished task has run again")

	// The directory is now like one that an earlier release has created.
	assert.NotContains(t, log, notice)
	assert.NoFileExists(t, s.path("provisiond.state/.gitignore"))
	fleettest.Shell(t, s.dir, "git rm -qr --cached provisiond.state; git clean -qfdX")
	assert.FileExists(t, s.path("provisiond.state/store.db"))
	assert.FileExists(t, s.path("provisiond.state/identity.pem"))
}

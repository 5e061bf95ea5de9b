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

	s := newSite(t)
	s.writeGroups("  job: {task: {}, command: echo ran >>DIR/starts}\nstate: provisiond.state")
	fleettest.Shell(t, s.dir, "git init -q")
	_, log := s.exits(0, "run", "-until-done")
	assert.Contains(t, log, gitNotice)
	assert.NotContains(t, fleettest.Shell(t, s.dir, "git add -An"), "provisiond.state")

	fleettest.Shell(t, s.dir, string(remedy[1])+"git commit -qm state; rm -r provisiond.state; git checkout -q .; chmod -R go= provisiond.state")
	_, log = s.exits(0, "run", "-until-done")
	assert.Len(t, s.starts(), 1, "the finished task has run again")
	assert.NotContains(t, log, gitNotice)
}

const gitNotice = "git ignores the files of the service"

func TestInARepositoryTheStateIsOutOfTheReachOfGit(t *testing.T) {
	s := newSite(t)
	s.writeGroups("  job: {task: {}, files: ., command: 'ls -A >>DIR/.git/shipped; git reset --hard || echo ran >>DIR/.git/starts'}")
	fleettest.Shell(t, s.dir, "git init -q; echo key >.gitignore; touch key paper; git add -A; git commit -qm first; echo edited >paper")
	_, log := s.exits(0, "run", "-until-done")
	assert.Contains(t, log, "key (ignored by git)")
	assert.NotContains(t, log, gitNotice)
	assert.NotContains(t, s.lines(".git/shipped"), "key")
	assert.Equal(t, []string{"edited"}, s.lines("paper"))

	s.run("backup", "saved")
	assert.NotContains(t, fleettest.Shell(t, s.dir, "git add -An"), "saved")
	fleettest.Shell(t, s.dir, "mv saved .git; git clean -qffdx -e '/"+localFile+"'; git gc -q")
	assert.FileExists(t, s.path(".git/provisiond/provisiond.state/identity.pem"))
	s.exits(0, "run", "-until-done")
	assert.Len(t, s.lines(".git/starts"), 1, "the finished task has run again")

	// The backup is restored beside the file, where somebody also keeps a note.
	fleettest.Shell(t, s.dir, "mkdir -m 700 provisiond.state; cp .git/saved/* provisiond.state; touch provisiond.state/README")
	assert.Contains(t, s.refuses("check", "-strict"), "second state directory")
	fleettest.Shell(t, s.dir, "rm -r .git/provisiond")
	s.run("resume", "-force")
	s.exits(0, "run", "-until-done")
	assert.Equal(t, "add 'provisiond.state/README'\n", fleettest.Shell(t, s.dir, "git add -An provisiond.state"))
	assert.Len(t, s.lines(".git/starts"), 1, "the finished task has run again")
}

func TestAProjectThatMovesWithinItsRepositoryIsToldWhereItsStateIs(t *testing.T) {
	s := newSite(t)
	s.writeGroups("  job: {task: {}, command: echo ran >>DIR/starts}")
	fleettest.Shell(t, s.dir, "git init -q; mkdir old; mv "+localFile+" old")
	s.exits(0, "run", "-until-done", "-config", "old/"+localFile)
	fleettest.Shell(t, s.dir, "mv old new")
	for _, command := range []string{"check", "run"} {
		assert.Regexp(t, "has its state in .*/old/provisiond.state.* to .*/new/provisiond.state", s.refuses(command, "-config", "new/"+localFile))
	}
	fleettest.Shell(t, s.dir, "cd .git/provisiond; mv old new")
	s.exits(0, "run", "-until-done", "-config", "new/"+localFile)
	assert.Len(t, s.starts(), 1)
}

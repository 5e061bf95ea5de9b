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

// awaitRed waits until "status -check" fails and says something, and returns what it prints.
func (s *site) awaitRed(text string) (out string) {
	s.t.Helper()
	s.await("the status is red, and says: "+text, func() bool {
		var err error
		out, err = s.try("status", "-check")
		return err != nil && strings.Contains(out, text) && strings.Contains(out, "somebody has to act")
	})
	return out
}

// The edit loses the group, its provider and its secret together.
func TestAQuorumThatTheFileLacksGoesOnServing(t *testing.T) {
	s := newSite(t)
	require.NoError(t, os.WriteFile(filepath.Join(s.dir, "token"), []byte("the-token\n"), 0o600))
	const quorum = `
  db:
    count: 3
    membership: quorum
    secretFiles: {TOKEN: token}
    command: [sh, -c, 'echo "$SWACTOR_INDEX $TOKEN" >>DIR/starts; until rm DIR/crash-$SWACTOR_INDEX 2>/dev/null; do sleep 1; done']
    healthCommand: ["true"]
`
	s.writeGroups(quorum)
	s.start()
	hosts, machines := s.awaitHosts("db", 3), s.machines()

	s.writeGroups("  {}")
	s.edit("here:", "there:")
	plan := s.run("reload")
	assert.Contains(t, plan, "db: the file lacks this quorum, so its machines keep running with their data")
	assert.Contains(t, plan, "No machine that exists now is replaced")
	assert.NotRegexp(t, "ERASES|db leaves", plan)
	s.awaitRed("db was removed")
	s.run("reload") // now the last two files lack it
	s.kill()
	assert.Regexp(t, "(?s)db: .*ERASES THE DATA.*Type its name", s.refuses("teardown"))
	s.start()
	s.awaitRed("db was removed")
	s.touch("crash-1")
	s.await("a member starts again", func() bool { return len(s.lines("starts")) == 4 })
	assert.Equal(t, "1 the-token", s.lines("starts")[3])
	assert.Equal(t, hosts, s.awaitHosts("db", 3))
	assert.Contains(t, s.refuses("drain", "db-0"), "the file lacks the quorum db")
	assert.Regexp(t, "(?s)db: .*ERASES THE DATA.*Type its name", s.refuses("teardown"))

	s.writeGroups(strings.Replace(quorum, "count: 3", "count: 0", 1))
	assert.Contains(t, s.run("plan"), "a count of 0 erases no quorum")
	s.writeGroups(quorum)
	plan = s.run("reload")
	assert.Contains(t, plan, "db: it is back in the file")
	assert.NotRegexp(t, "new group|to insert", plan)
	s.awaitStatus(": converged")
	assert.Equal(t, hosts, s.awaitHosts("db", 3))
	assert.Equal(t, machines, s.machines())

	s.kill() // a start is no different from a reload
	s.writeGroups("  {}")
	s.start()
	s.awaitRed("db was removed")
	assert.Contains(t, s.log(), "lacks the quorum db, so its machines stay")
	s.run("drain", "-force", "db-2")
	s.await("one machine is given up", func() bool { return len(s.machines()) == 2 })
	s.run("teardown", "-yes")
	assert.Empty(t, s.machines())
}

func TestASingleDatabaseWaitsForAPerson(t *testing.T) {
	s := newSite(t)
	s.writeGroups(`
  db:
    count: 1
    command: [sh, -c, 'echo "$SWACTOR_FOUNDING" >>DIR/starts; exec sleep 600']
    healthCommand: [sh, -c, '! cat DIR/trouble 2>/dev/null']
`)
	s.start()
	s.awaitHosts("db", 1)
	first := s.machines()
	s.edit("count: 1", "count: 1\n    membership: quorum\n    leaveCommand: [\"true\"]\n    bootTimeout: 3h")
	assert.Regexp(t, "(?s)bootTimeout changes.*it becomes a quorum.*leaveCommand changes.*No machine that exists now is replaced", s.run("reload"))
	assert.Contains(t, s.refuses("drain", "db-0"), "provisiond drain -force db-0")

	require.NoError(t, os.WriteFile(filepath.Join(s.dir, "trouble"), []byte("the disk is full\n"), 0o600))
	s.awaitRed("the disk is full")
	lines := strings.Split(s.awaitRed("has no majority"), "\n") // this line may come one look later than that of the member
	assert.Regexp(t, "^! .*db-0", lines[1])
	assert.NotContains(t, lines[1], "drain -force", "the harmless remedy comes first")
	if strings.Contains(s.run("status", "-json"), `"Recovering"`) { // on a slow computer, the minute may be over
		assert.NotContains(t, strings.Join(lines, "\n"), "> db: provisiond drain -force")
	}
	assert.Empty(t, s.hosts("db"))
	if !testing.Short() { // the quorum gets a minute
		s.exits(1, "wait")
		s.awaitRed("> db: provisiond drain -force SLOT gives a machine up")
	}
	s.remove("trouble")
	s.awaitStatus(": converged")

	s.edit("count: 1", "count: 1\n    shape: {image: v2}")
	assert.Regexp(t, "can spare no member.*waits for you.*drain -force.*\n.*1 to replace, 0 to delete; differs", s.run("reload"))
	assert.Regexp(t, "(?s)Take the change back, or give it up.*\n> db: provisiond drain -force db-0 ", s.awaitRed("It serves on"))
	s.exits(1, "wait", "db")
	assert.Equal(t, first, s.machines())
	s.awaitHosts("db", 1)
	s.run("drain", "-force", "db-0")
	s.await("the successor starts", func() bool { return len(s.lines("starts")) == 2 })
	assert.Equal(t, []string{"1", "0"}, s.lines("starts"))
	assert.NotContains(t, s.machines(), first[0])
}

func TestDrainWithForceDoesNotWaitForAJob(t *testing.T) {
	s := newSite(t)
	s.write(s.slowWorker())
	s.start()
	s.awaitMachines(1)
	first := s.machines()[0]
	assert.Contains(t, s.run("drain", "-force", "worker-0"), "given up")
	s.await("the machine is gone", func() bool { return !s.has("provisiond.state/machines/" + first) })
	assert.False(t, s.has("finished"))
	s.awaitMachines(1)
}

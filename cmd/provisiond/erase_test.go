//go:build linux

package main

import (
	"strings"
	"testing"

	"github.com/stretchr/testify/assert"
	"github.com/stretchr/testify/require"
	"github.com/swactor/provisioning/cmd/provisiond/internal/statedir"
)

const database = `
  db:
    count: 1
    membership: quorum
    command: [sh, -c, 'echo "$SWACTOR_FOUNDING $SWACTOR_HOSTS_DB" >>DIR/starts; until rm DIR/crash 2>/dev/null; do sleep 1; done']
    healthCommand: ["true"]
`

// This follows the recipes of docs/members.md.
func TestOnlyEraseEndsAQuorum(t *testing.T) {
	s := newSite(t)
	s.writeGroups(database + "version: 3")
	s.start()
	hosts := s.awaitHosts("db", 1)
	s.awaitStarts(1)
	assert.Contains(t, s.refuses("erase", "-yes", "db"), "gives db a count of 1")
	assert.Contains(t, s.refuses("erase", "-yes", "bd"), `no machine of "bd"`)

	s.edit("count: 1", "count: 0")
	assert.Contains(t, s.refuses("check", "-strict"), "provisiond erase db")
	assert.NotContains(t, s.run("plan", "-json"), `"erases": true`)
	assert.Contains(t, s.run("reload"), "a count of 0 erases no quorum")
	s.awaitRed("provisiond erase db destroys its machines")
	s.exits(1, "wait")
	assert.Regexp(t, "(?s)ERASES THE DATA of db.*db-0.*nothing is erased", s.refuses("erase", "db"))
	assert.Equal(t, hosts, s.awaitHosts("db", 1))
	s.edit("count: 0", "count: 1")
	assert.Contains(t, s.run("reload"), "goes on with the machines")
	s.awaitStatus(": converged")
	assert.Len(t, s.lines("starts"), 1)

	for _, without := range []string{strings.Replace(database, "count: 1", "count: 0", 1), "  {}\n"} {
		s.writeGroups(without + "version: 3")
		s.run("reload")
		erase := s.command(t.Context(), "erase", "db")
		erase.Stdin = strings.NewReader("db\n")
		out, err := erase.CombinedOutput()
		require.NoError(t, err, "%s", out)
		assert.Empty(t, s.machines())
		before := len(s.lines("starts"))
		s.writeGroups(database + "version: 3")
		s.run("reload")
		founder := s.awaitHosts("db", 1)["db-0"]
		assert.Equal(t, "1 "+founder, s.awaitLine("starts", before+1)) // the check may pass before the command has written
	}
}

func TestAQuorumThatLosesItsMembershipStaysOne(t *testing.T) {
	s := newSite(t)
	s.writeGroups(database)
	s.start()
	s.awaitHosts("db", 1)
	first := s.machines()
	s.edit("membership: quorum", "shape: {image: v2}")
	assert.Regexp(t, "WARN .*stays a quorum", s.refuses("check", "-strict"))
	assert.Regexp(t, "(?s)stays a quorum.*can spare no member", s.run("reload"))
	s.kill()
	s.start()
	s.awaitRed("can spare no member")
	assert.NotContains(t, s.run("plan"), "it becomes a quorum")
	s.touch("crash")
	s.await("the member starts again", func() bool { return len(s.lines("starts")) == 2 })
	assert.Contains(t, s.lines("starts")[1], s.awaitHosts("db", 1)["db-0"])
	assert.Equal(t, first, s.machines())
}

func TestAQuorumIsTakenBackWithoutTheStore(t *testing.T) {
	s := newSite(t)
	s.writeGroups(database + "version: 3")
	s.start()
	hosts, machines := s.awaitHosts("db", 1), s.machines()
	s.kill()
	s.remove("provisiond.state/" + statedir.Store)
	s.start()
	s.awaitRed("The cluster is paused")
	assert.Contains(t, s.refuses("erase", "-yes", "db"), "put the latest store back")
	s.run("resume")
	s.awaitStatus(": converged")
	assert.Contains(t, s.run("status", "-check"), "only presumed: db-0")
	assert.Equal(t, hosts, s.awaitHosts("db", 1))
	assert.Equal(t, machines, s.machines())
	assert.Len(t, s.lines("starts"), 1)
}

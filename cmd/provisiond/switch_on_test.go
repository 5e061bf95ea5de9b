//go:build linux

package main

import (
	"testing"

	"github.com/stretchr/testify/assert"
)

func TestALocalMemberThatIsOffCanBeSwitchedOn(t *testing.T) {
	s := newSite(t)
	s.writeGroups(`  db: {count: 1, membership: quorum, command: [sh, -c, 'echo started >>DIR/starts; exec sleep 600'], healthCommand: ["true"]}`)
	s.start()
	hosts := s.awaitHosts("db", 1)
	machines := s.machines()
	s.run("switch-on", "db-0")
	assert.Contains(t, s.refuses("switch-on", "db-1"), `no slot "db-1"`)

	s.switchOff("db-0")
	s.run("switch-on", "db-0")
	s.awaitStarts(2)
	assert.Equal(t, hosts, s.awaitHosts("db", 1))
	assert.Equal(t, machines, s.machines())
}

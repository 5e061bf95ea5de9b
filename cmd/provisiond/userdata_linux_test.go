package main

import (
	"strings"
	"testing"

	"github.com/stretchr/testify/assert"
)

func TestAHaltBringsTheOldUserDataBackAfterARestart(t *testing.T) {
	s := newSite(t)
	s.put("setup.sh", "#!/bin/sh\necho good >>"+s.path("setups")+"\n")
	s.write(`providers: {here: {local: {}}}
groups:
  app: {count: 1, userDataFile: setup.sh, rollout: {haltAfter: 1}, command: [sleep, "600"]}
`)
	s.start()
	s.awaitMachines(1)

	s.put("setup.sh", "#!/bin/sh\necho bad >>"+s.path("setups")+"\nexit 1\n")
	assert.Regexp(t, "(?s)app: its user data changes, and is rolled out.*1 to replace", s.run("plan"))
	s.run("reload")
	s.awaitStatus("halted")
	s.kill()
	s.start()
	first := s.awaitHosts("app", 1)
	s.run("drain", "-force", "app-0")
	s.await("a successor is up", func() bool { now := s.hosts("app"); return len(now) == 1 && now["app-0"] != first["app-0"] })
	assert.Regexp(t, "^good( bad)+( good)+$", strings.Join(s.lines("setups"), " "))
}

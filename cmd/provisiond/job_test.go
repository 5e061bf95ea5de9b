//go:build linux

package main

import (
	"testing"

	"github.com/stretchr/testify/assert"
)

func TestARunWithoutMachinesMayChangeItsName(t *testing.T) {
	s := newSite(t)
	s.writeTask("count: 0, task: {}", "")
	s.start()
	s.run("pause")
	s.edit("count: 0, ", "")
	s.run("reload")
	assert.Contains(t, s.refuses("wait"), "held back by the pause", "it has a slot, and no machine")
	s.kill()
	s.touch("finish")
	for i, names := range [][2]string{{"run: lab", "run: second"}, {"run: second", "run: lab"}} {
		s.edit(names[0], names[1])
		s.run("check", "-strict")
		assert.NotContains(t, s.refuses("status"), "cannot be read")
		stdout, _ := s.exits(0, "run", "-until-done")
		assert.Len(t, trainedIn(t, stdout), 1)
		assert.Len(t, s.starts(), i+1)
		assert.Empty(t, s.machines())
	}
}

//go:build linux

package main

import (
	"fmt"
	"net/http"
	"net/http/httptest"
	"strings"
	"testing"

	"github.com/stretchr/testify/assert"
)

func TestCheckCountsTheTimerAtVastAI(t *testing.T) {
	s := newSite(t)
	api := httptest.NewServer(http.HandlerFunc(func(w http.ResponseWriter, _ *http.Request) { fmt.Fprint(w, `{"success": true, "instances": []}`) }))
	defer api.Close()
	s.save(fmt.Appendf(nil, `version: 3
run: lab
home: {via: ssh}
providers: {vast: {vastai: {tokenFile: token, url: %q}}}
groups: {train: {shape: {image: a, maxPricePerHour: 1}, userDataFile: install, command: train, task: {maxDuration: 6h}}}`, api.URL))
	for size, fits := range map[int]bool{700: true, 900: false} {
		s.putAll("token", "test", "install", "#!/bin/sh\n"+strings.Repeat("#", size))
		out := s.run("check", "-strict")
		assert.Equal(t, fits, !strings.Contains(out, "train will get no machine at vast"), out)
	}
}

func TestOutputsAboveTheirLimitNameTheWayOut(t *testing.T) {
	s := newSite(t)
	s.writeGroups(`
  job: {task: {outputs: results}, command: '! mkdir DIR/once || truncate -s 11G "$SWACTOR_OUTPUTS/big"'} # the drain may overtake the cancel
version: 3`)
	s.launch("run", "-until-done")
	s.await("the log names the key", func() bool { return strings.Contains(s.log(), "raise task.maxOutputsGB") })
	canceled := s.inBackground("cancel", "job")
	s.run("drain", "-force", "job-0")
	status, out := canceled()
	assert.Zero(t, status, out)
	s.awaitExit()
	assert.Empty(t, s.machines())
	assert.Equal(t, 1, strings.Count(s.log(), "raise task.maxOutputsGB"))
}

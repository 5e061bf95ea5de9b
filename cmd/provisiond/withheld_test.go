//go:build linux

package main

import (
	"testing"

	"github.com/stretchr/testify/assert"
)

func TestAFormerSecretStaysAtHome(t *testing.T) {
	s := newSite(t)
	s.putAll("app/token", "a-secret", "app/code", "")
	s.writeGroups("  first: {count: 0, command: serve, files: app, secretFiles: {TOKEN: app/token}}\nversion: 3")
	s.start()
	s.edit(", secretFiles: {TOKEN: app/token}", "")
	s.run("reload")
	s.edit("first:", "second:")
	assert.Contains(t, s.run("reload"), "left out of its files: token", "the group has a new name")

	s.run("teardown", "-yes")
	s.awaitExit()
	s.edit("run: lab", "run: next")
	s.start()
	assert.Contains(t, s.run("reload", "second"), "left out of its files: token", "the store has a new run")
	s.edit("files: app", `files: app, ignore: ["!token"]`)
	assert.Contains(t, s.run("reload"), "with changes in token")
}

// The test writes the log as "sudo tee" would: the service cannot see who does that.
func TestALogStaysAtHomeWhoeverHasWrittenIt(t *testing.T) {
	for _, format := range []string{"text", "logfmt", "json"} {
		t.Run(format, func(t *testing.T) {
			s := newSite(t)
			s.putAll("app/code", `log.info("starting version=1 revision=2 providers=3")`)
			s.writeGroups("  web: {count: 0, command: serve, files: app}\nversion: 3")
			s.launch("run", "-log-format", format)
			s.await("it answers", func() bool { _, err := s.try("status"); return err == nil })
			s.put("app/output", "nohup: ignoring input\n"+s.log())
			assert.Contains(t, s.run("reload", "web"), "left out of its files: output")
		})
	}
}

//go:build linux

// These tests have ordinary programs that a well-meant guess would break, such as repeating a setup or following a link.

package main

import (
	"fmt"
	"os"
	"path/filepath"
	"regexp"
	"strings"
	"testing"

	"github.com/stretchr/testify/assert"
	"github.com/stretchr/testify/require"
)

// awaitLine returns the nth line of a file that the machines write.
func (s *site) awaitLine(name string, n int) string {
	s.t.Helper()
	s.await(fmt.Sprintf("%s has %d lines", name, n), func() bool { return len(s.lines(name)) >= n })
	return s.lines(name)[n-1]
}

// The setups of db and web name a script that uses the variable. It is no input of a quorum, and web says so itself. Like git clone, mkdir fails the second time.
func TestASetupThatWorksOnlyOnceSurvivesAVariableAndAnUndo(t *testing.T) {
	s := newSite(t)
	s.writeGroups(`
  db:
    count: 1
    membership: quorum
    files: app
    env: {LOG_LEVEL: info}
    setup: sh "$SWACTOR_FILES/ctl.sh" init
    command: sh "$SWACTOR_FILES/ctl.sh" serve DIR/db
    healthCommand: "true"
  web: {count: 1, files: app, env: {LOG_LEVEL: info}, setup: mkdir src && chmod +x ctl.sh, setupInputs: [], command: sh ctl.sh serve DIR/web}
  undone: {count: 1, setup: mkdir data, command: echo up >>DIR/undone; exec sleep 600}
version: 3`)
	s.putAll("app/ctl.sh", `case $1 in
init) echo schema >table ;;
serve) echo row >>table; echo "$LOG_LEVEL" $(cat table) >>"$2"; exec sleep 600 ;;
esac`)
	s.start()
	s.run("wait")
	first, typo := s.machines(), "touch "+s.path("tried")+" && no-such-tool && "
	s.edit("LOG_LEVEL: info", "LOG_LEVEL: debug")
	s.edit("mkdir data", typo+"mkdir data")
	s.run("reload")
	s.await("the new setup has run", func() bool { return s.has("tried") })
	s.edit(typo, "")
	s.run("reload")
	assert.Equal(t, "debug schema row row", s.awaitLine("db", 2))
	assert.Equal(t, "debug row row", s.awaitLine("web", 2))
	s.awaitLine("undone", 2)
	s.await("the status warns", func() bool { return strings.Contains(s.run("status"), "The setup of undone-0 has failed") })
	assert.Contains(t, s.run("restart", "web"), "its setup does not run again")
	assert.Equal(t, first, s.machines())
}

func TestACheckFindsTheFilesThatTheSetupHasMoved(t *testing.T) {
	s := newSite(t)
	s.writeGroups(`
  web:
    count: 1
    files: app
    setup: mkdir DIR/opt && mv bin/* DIR/opt
    command: sh DIR/opt/server.sh
    healthCommand: sh "$SWACTOR_FILES/bin/check.sh"
version: 3`)
	s.putAll("app/bin/check.sh", "exit 0", "app/bin/server.sh", "exec sleep 600")
	s.start()
	s.run("wait")
	assert.True(t, s.has("opt/check.sh"))
}

// It would run on all members at once. The check changes with it, to show when a member has the new hooks.
func TestAnEditedChangeCommandWaitsForANewList(t *testing.T) {
	s := newSite(t)
	s.writeGroups(`
  db:
    count: 3
    membership: quorum
    command: exec sleep 600
    healthCommand: echo check >>DIR/before-$SWACTOR_NODE
    changeCommand: |
      if cmp -s "$PHONEHOME/members" DIR/list-$SWACTOR_NODE; then echo same list >>DIR/before-$SWACTOR_NODE; fi
      cp "$PHONEHOME/members" DIR/list-$SWACTOR_NODE
version: 3`)
	nodes := []string{"db-0", "db-1", "db-2"}
	s.start()
	s.run("wait")
	for _, node := range nodes {
		s.await(node+" has applied the whole list", func() bool {
			return strings.Count(strings.Join(s.lines("list-"+node), " "), " up") == 3
		})
	}
	s.edit("/before-", "/after-")
	s.run("reload")
	for _, node := range nodes {
		s.awaitLine("after-"+node, 3)
		assert.NotContains(t, s.lines("after-"+node), "same list", node)
	}
}

// The sparse file is above the limit for outputs, so sending it would keep its machine.
func TestNoTaskBothSucceedsAndLosesItsOutputs(t *testing.T) {
	s := newSite(t)
	s.writeGroups(`
  plain:
    task: {}
    command: echo plain >"$SWACTOR_OUTPUTS/model"
  booted:
    task: {}
    inPlace: false
    command: echo booted >"$SWACTOR_OUTPUTS/model"
  idle: {task: {}, command: "true"}
  linked:
    task: {outputs: results}
    command: echo linked >DIR/shared; ln -s DIR/shared "$SWACTOR_OUTPUTS/model"
  collected:
    task: {collect: [results, "*.pt"]}
    command: mkdir results; echo collected >results/model
  cached:
    task: {outputs: results}
    secretFiles: {TOKEN: token}
    command: mkdir cache; echo "$TOKEN" >cache/token; ln -s "$PWD/cache" "$SWACTOR_OUTPUTS"; echo weights >"$SWACTOR_OUTPUTS/model"
  silent:
    task: {outputs: reports/data, maxOutputsGB: 1}
    setup: mkdir data && truncate -s 2G data/corpus
    command: test -s data/corpus
  mistyped:
    task: {collect: [checkpoint]}
    command: mkdir checkpoints; echo weights >checkpoints/model
version: 3`)
	s.put("token", "a-secret")
	s.start()
	stdout, stderr := s.exits(1, "wait", "cached")
	assert.Regexp(t, `not all outputs of cached-0 have arrived.*stay billed until.*"cache": the link`, stdout+stderr)
	for _, task := range []string{"silent", "mistyped"} {
		stdout, stderr = s.exits(1, "wait", task)
		assert.Regexp(t, `have delivered no file.*stay billed until`, stdout+stderr, task)
	}
	assert.NotContains(t, s.run("wait", "idle"), "outputs")
	for task, file := range map[string]string{"plain": "model", "booted": "model", "linked": "model", "collected": "results/model"} {
		dir := regexp.MustCompile(`its outputs are in ([^;\s]*Z)`).FindStringSubmatch(s.run("wait", task))
		require.NotNil(t, dir, task)
		content, err := os.ReadFile(filepath.Join(dir[1], "0", file))
		require.NoError(t, err)
		assert.Equal(t, task+"\n", string(content))
	}
	assert.Equal(t, []string{"weights"}, s.lines("results/cached/latest/0/model"))
	assert.NoFileExists(t, filepath.Join(s.dir, "results/cached/latest/0/cache/token"))
	assert.Len(t, s.machines(), 3)
	for _, task := range []string{"cached", "silent", "mistyped"} {
		s.run("cancel", task)
	}
	assert.Empty(t, s.machines())
}

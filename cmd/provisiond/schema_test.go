//go:build linux

package main

import (
	"os"
	"path/filepath"
	"regexp"
	"strings"
	"testing"

	"github.com/stretchr/testify/assert"
	"github.com/stretchr/testify/require"

	"github.com/swactor/provisioning/cmd/provisiond/internal/config"
	"github.com/swactor/provisioning/cmd/provisiond/internal/schematest"
)

const schemaFile = ".provisiond.schema.json"

var validate = schematest.Validator(config.Schema)

// save writes the configuration. If the service accepts it, an editor has to accept it too.
func (s *site) save(text []byte) {
	path := filepath.Join(s.dir, localFile)
	if _, err := config.Parse(text, path); err == nil {
		assert.NoError(s.t, validate(text))
	}
	require.NoError(s.t, os.WriteFile(path, text, 0o600))
}

func TestInitConnectsTheFileToItsSchema(t *testing.T) {
	s := newSite(t)
	printed := s.run("schema")
	require.NoError(t, os.Mkdir(filepath.Join(s.dir, "below"), 0o700))
	s.run("init", "-config", "below/lab.yaml")
	text := textOfExample(t, s.dir, "below/lab.yaml")
	link := regexp.MustCompile(`^# yaml-language-server: \$schema=(\S+)\n`).FindStringSubmatch(text)
	require.NotNil(t, link)
	require.Equal(t, printed, textOfExample(t, s.dir, "below", link[1]))

	editor := schematest.Validator(func() ([]byte, error) { return []byte(printed), nil })
	assert.NoError(t, editor([]byte(text)))
	assert.ErrorContains(t, editor([]byte(strings.Replace(text, "count:", "cuont:", 1))), "cuont")
}

func TestInitKeepsTheSchemaOfAnotherRelease(t *testing.T) {
	s := newSite(t)
	s.put(schemaFile, "{}")
	s.run("init", "task")
	assert.Equal(t, "{}", textOfExample(t, s.dir, schemaFile))
}

func TestAJobThatSkipsItsUploadGetsAWarning(t *testing.T) {
	s := newSite(t)
	s.write("version: 3\nproviders: {here: {local: {}}}\n" +
		"groups: {job: {task: {}, env: {RATE: 1.10}, command: [sh, -ec, echo trained at $RATE, echo uploaded]}}\n")
	const warning = "groups.job.command: has words after the script"
	assert.Contains(t, s.refuses("check", "-strict"), warning)
	stdout, stderr := s.exits(0, "run", "-until-done")
	assert.Contains(t, stdout, "trained at 1.10")
	assert.Contains(t, stderr, warning)
}

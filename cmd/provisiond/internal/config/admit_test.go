package config

import (
	"errors"
	"fmt"
	"os"
	"path/filepath"
	"regexp"
	"strings"
	"testing"

	"github.com/stretchr/testify/assert"
	"github.com/stretchr/testify/require"

	"github.com/swactor/provisioning"
)

const taskWithoutLimit = head + "groups: {g: {command: [train], task: {}}}"

func TestTheFilesOfEachReleaseAreRead(t *testing.T) {
	paths, err := filepath.Glob("testdata/released/*.yaml")
	require.NoError(t, err)
	require.NotEmpty(t, paths)
	for _, path := range paths {
		text, err := os.ReadFile(path)
		require.NoError(t, err)
		f, err := ParseStored(regexp.MustCompile(`(?m)^.*noSuchKey.*$`).ReplaceAll(text, nil), path)
		require.NoError(t, err, path)
		assert.GreaterOrEqual(t, len(f.Warnings()), len(f.mistakes), path)
	}
}

func TestAMistakeOfAStoredFileIsAWarning(t *testing.T) {
	for want, text := range map[string]string{
		"maxDuration: is missing":        taskWithoutLimit,
		"SWACTOR_HOST: is set by":        head + "groups: {g: {count: 1, command: [a], env: {SWACTOR_HOST: mine}}}",
		"API_TOKEN: looks like a secret": head + "groups: {g: {count: 1, command: [a], env: {API_TOKEN: a}}}",
		"run: is not a valid name":       strings.Replace(oneWorker, "test", "a.test", 1),
		"the line has a no-break space":  head + "groups: {g: {count: 1, command: a\u00a0b}}",
		"has an unknown encoding":        head + "groups: {g: {count: 1, command: a\ufffdb}}",
	} {
		_, err := Parse([]byte(text), "p.yaml")
		assert.ErrorContains(t, err, want)
		f, err := ParseStored([]byte(text), "p.yaml")
		require.NoError(t, err, want)
		assert.Len(t, f.Groups, 1, want)
		assert.Regexp(t, want+".*its next edit has to correct this", fmt.Sprint(f.Warnings()))
	}
}

func TestAStoredFileOfUnknownMeaningIsRefused(t *testing.T) {
	for _, keys := range []string{"future: true", "membership: ring", "shell: zsh", "task: {maxDuration: 1h, successPolicy: any}", "needs: 7", "{"} {
		_, err := ParseStored([]byte(head+"groups: {g: {count: 1, command: a, "+keys+"}}"), "p.yaml")
		assert.ErrorIs(t, err, provisioning.ErrInvalidConfig, keys)
	}
}

func TestAProgramThatTheKeeperRefusesRunsFromTheBoot(t *testing.T) {
	f, err := ParseStored([]byte(head+"groups: {g: {count: 1, command: [a], env: {SWACTOR_INDEX: mine}}}"), "p.yaml")
	require.NoError(t, err)
	assert.False(t, f.Groups[0].Program.IsDelivered())
	assert.Equal(t, "mine", f.Groups[0].Spec.Boot.Env["SWACTOR_INDEX"])
}

func TestOnlyTheTextInForceMayHaveMistakes(t *testing.T) {
	load := func(text, inForce string, unreadable error) error {
		_, err := Load(write(t, t.TempDir(), "p.yaml", text), func(*File) ([]byte, error) { return []byte(inForce), unreadable })
		return err
	}
	down := errors.New("the database is down")
	assert.NoError(t, load(taskWithoutLimit, taskWithoutLimit, nil))
	assert.NoError(t, load(oneWorker, "", down), "a file without mistakes needs no look at the store")
	for _, inForce := range []string{"", taskWithoutLimit + "\n"} {
		assert.ErrorContains(t, load(taskWithoutLimit, inForce, nil), "maxDuration: is missing")
	}
	err := load(taskWithoutLimit, "", down)
	assert.ErrorIs(t, err, provisioning.ErrInvalidConfig)
	assert.ErrorIs(t, err, down)
}

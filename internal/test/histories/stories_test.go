package main

import (
	"os"
	"path/filepath"
	"strings"
	"testing"

	"github.com/stretchr/testify/require"

	"github.com/swactor/provisioning/internal/test/verify"
)

// None of these changes is an offence for the judge.
func TestPlantedChangesShowInTheStories(t *testing.T) {
	if !verify.Full() {
		t.Skip("it builds the judge four times, so it runs with -verify")
	}
	const count = 48
	program, err := findSource("./play")
	require.NoError(t, err)
	stories := judge{program.moduleDir}
	base, err := stories.buildWorkingTree(t.TempDir())
	require.NoError(t, err)
	found, err := compare(base, base, count)
	require.NoError(t, err)
	require.Nil(t, found)
	verify.Note(t, "stories that repeat without a change", count)

	for name, change := range map[string]struct{ file, old, new string }{
		"a time limit of members": {"members/internal/group/steady.go", "SickTime = 2 * time.Minute", "SickTime = 130 * time.Second"},
		"the text of a condition": {"internal/conditions/assess/derive.go", `subject + " " + v.Phrase`, `subject + "  " + v.Phrase`},
		"the script of a machine": {"members/scripts/program.sh", "state_file=./.swactor-program ", "state_file=./.swactor-state "},
	} {
		t.Run(name, func(t *testing.T) {
			file := filepath.Join(program.moduleDir, change.file)
			text, err := os.ReadFile(file)
			require.NoError(t, err)
			require.Contains(t, string(text), change.old)
			changed, err := stories.buildWorkingTree(t.TempDir(), overlay(t, file, strings.Replace(string(text), change.old, change.new, 1))...)
			require.NoError(t, err)
			found, err := compare(base, changed, count)
			require.NoError(t, err)
			require.NotNil(t, found)
			t.Log(found)
		})
	}
}

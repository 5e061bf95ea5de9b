// This file compares the start scripts of the job systems and their probes. They are part of a group's spec, so
// an upgrade that changes one replaces all machines that use it.

package compat

import (
	"crypto/sha256"
	_ "embed"
	"encoding/json"
	"fmt"
	"maps"
	"slices"
	"strings"
	"testing"

	p "github.com/swactor/provisioning"
	"github.com/swactor/provisioning/agents/gitea"
	"github.com/swactor/provisioning/agents/slurm"
	github "github.com/swactor/provisioning/contrib/github"
)

//go:embed changed-scripts.txt
var changedScripts string

var startScripts = map[string]p.BootSpec{"gitea": gitea.Boot(), "github": github.Boot(""), "slurm": slurm.Boot()}

// scriptLines returns a line for each job system, with its name and the digest of its BootSpec.
func scriptLines(t *testing.T) (lines []string) {
	for _, system := range slices.Sorted(maps.Keys(startScripts)) {
		text, err := json.Marshal(startScripts[system])
		must(t, err)
		lines = append(lines, fmt.Sprintf("%s %.6x", system, sha256.Sum256(text)))
	}
	return lines
}

func TestWriteScripts(t *testing.T) { save(t, "scripts.json", scriptLines(t)) }

func TestReadScripts(t *testing.T) {
	var released []string
	load(t, "scripts.json", &released)
	for _, line := range scriptLines(t) {
		switch system, _, _ := strings.Cut(line, " "); {
		case slices.Contains(released, line):
		case slices.Contains(strings.Split(changedScripts, "\n"), line):
			t.Logf("note: the start script of %s has changed on purpose, so an upgrade replaces its machines", system)
		default:
			t.Errorf("the start script of %s has changed, so an upgrade replaces its machines. If that is worth it, "+
				"say so in the changelog, and add the line %q to testdata/program/19ca36e9/changed-scripts.txt", system, line)
		}
	}
}

package config_test

import (
	"fmt"
	"path/filepath"
	"regexp"
	"testing"

	"github.com/stretchr/testify/assert"
	"github.com/stretchr/testify/require"
	"github.com/swactor/provisioning"
	"github.com/swactor/provisioning/cmd/provisiond/internal/config"
	"github.com/swactor/provisioning/cmd/provisiond/internal/fleettest"
	"github.com/swactor/provisioning/cmd/provisiond/internal/packing"
)

const jobFile = `version: 3
run: lab
home: {via: ssh}
providers: {here: {local: {}}}
groups: {job: {count: 1, files: ., %s}}
`

func parseJob(t *testing.T, dir, keys string) *config.File {
	f, err := config.Parse(fmt.Appendf(nil, jobFile, keys), filepath.Join(dir, "p.yaml"))
	require.NoError(t, err)
	return f
}

// projectNotes also returns the digest of the archive.
func projectNotes(t *testing.T, dir, keys string) (notes, digest string) {
	f := parseJob(t, dir, keys)
	assert.Empty(t, f.Warnings(), "check -strict has to pass for %s", keys)
	packed, err := packing.Pack(t.Context(), f.Groups[0].Source(f))
	require.NoError(t, err)
	for _, note := range f.ProjectNotes(map[provisioning.NodeGroupID]packing.Packed{"job": packed}) {
		notes += note.Problem + "\n"
	}
	return notes, packed.Digest()
}

func assertProjectNotes(t *testing.T, script string, patterns map[string][]string) {
	dir := t.TempDir()
	fleettest.Shell(t, dir, script)
	for want, groups := range patterns {
		for _, keys := range groups {
			notes, _ := projectNotes(t, dir, keys)
			assert.Regexp(t, want, notes, keys)
		}
	}
}

func TestACommandThatCannotStartGetsANote(t *testing.T) {
	assertProjectNotes(t, `mkdir .ci sub; printf '#!/bin/sh\r\n' >crlf.sh; echo 'source a' >bash.sh; touch .ci/t.sh good.sh sub/in.sh
		chmod +x *.sh .ci/t.sh; touch plain.sh; ln -s /bin/sh out.sh; ln -s .ci/t.sh hidden.sh; ln -s sub linked`, map[string][]string{
		"is not executable":         {"command: ./plain.sh", "command: [./plain.sh]", `command: a, healthCommand: 'cd /; "$SWACTOR_FILES/plain.sh"'`},
		`left out .*\(hidden`:       {"command: .ci/t.sh", "command: ./hidden.sh", "setup: pip install ., command: bash .ci/t.sh"},
		`left out .*\(a link`:       {"command: ./out.sh"},
		`left out .*\(matched`:      {"command: ./good.sh, ignore: ['*.sh']"},
		"is not among the files":    {"command: ./typo", "setup: pip install ., command: python -u typo.py"},
		"line ends of Windows":      {"command: date; ./crlf.sh"},
		"bash's source, but is":     {"command: sh bash.sh, shell: bash"},
		"bash's &>, .*shell: bash":  {"command: train &>log", "command: a, setup: [sh, -c, 'a &>log']"},
		"syntax error in line 1":    {`command: echo "a`},
		"that has not loaded conda": {"command: conda activate a; train, shell: bash"},
		"^$": {
			"command: ./good.sh", "command: sh plain.sh", "command: sh linked/in.sh", "command: cd sub; sh in.sh", "command: python -m a.b",
			"setup: chmod +x *.sh, command: ./plain.sh", "setup: uv sync, command: .venv/bin/python", "setup: npm run build, command: node dist/a.js",
			"setup: git clone host/app, command: python app/a.py", "command: train &>log, shell: bash", "command: $HOME/a.sh; ~/b.sh; /opt/c.sh",
			"command: [docker, run, image, sh, -c, ./typo]",
		},
	})
}

func TestTheNoteAboutAnotherJobKeepsThatOutOfTheArchive(t *testing.T) {
	dir := t.TempDir()
	fleettest.Shell(t, dir, "touch token main compose.yaml")
	fleettest.Put(t, filepath.Join(dir, "train.yaml"), fmt.Sprintf(jobFile, "command: a, secretFiles: {KEY: token}, task: {outputs: out/all}"))
	notes, _ := projectNotes(t, dir, "command: a, ignore: ['*.log']")
	advice := regexp.MustCompile(`ignore: .*`).FindString(notes)
	require.Equal(t, `ignore: ["*.log", "out", "token", "train.yaml"]`, advice)
	_, before := projectNotes(t, dir, "command: a, "+advice)
	fleettest.Shell(t, dir, "mkdir -p out/all/job/latest; echo >>train.yaml")
	notes, after := projectNotes(t, dir, "command: a, "+advice)
	assert.Empty(t, notes)
	assert.Equal(t, before, after)
}

func TestShellAndGitignoreChangeAProgramOnlyIfTheyAreOn(t *testing.T) {
	program := func(keys string) config.Program {
		return parseJob(t, "/project", "setup: a; b, command: train &>log, healthCommand: [sh, -ec, probe], "+keys).Groups[0].Program
	}
	assert.Equal(t, program(""), program("shell: sh"))
	assert.Equal(t, program("").Keys, program("gitignore: false").Keys, "an upgrade must not read the directory")
	assert.NotEqual(t, program("").Keys, program("gitignore: true").Keys, "a reload has to read the directory")
	bash := program("shell: bash")
	assert.Equal(t, [][]string{{"bash", "-ec", "a; b"}, {"bash", "-ec", "exec train &>log"}, {"sh", "-ec", "probe"}}, [][]string{bash.Setup, bash.Command, bash.Health})

	_, err := config.Parse(fmt.Appendf(nil, jobFile, "command: a, shell: zsh"), "p.yaml")
	assert.ErrorContains(t, err, "groups.job.shell: is not known; write bash or sh")
}

//go:build linux

// This file gives provisiond the files of the docs.

package documented

import (
	"crypto/rand"
	"crypto/rsa"
	"crypto/x509"
	"encoding/pem"
	"fmt"
	"io/fs"
	"os"
	"os/exec"
	"path/filepath"
	"regexp"
	"strings"
	"testing"
	"testing/fstest"

	"github.com/stretchr/testify/require"
)

const examplesDir = "cmd/provisiond/examples"

// plainHead completes an excerpt on a page that has no whole file.
const plainHead = `version: 3
run: manual
home: {url: "https://10.0.0.5:8443"}
providers: {here: {local: {}}}
`

// plainGroup completes an excerpt that has only keys of a group.
const plainGroup = "groups:\n  web:\n    count: 1\n    command: serve\n    "

// fileSubjects returns the files of provisiond init, and those of the pages. An excerpt replaces the groups of the last
// whole file on its page.
func fileSubjects(release docs, provisiond string) (subjects []subject) {
	for _, name := range release.names(`^cmd/provisiond/(examples/[^/]+|internal/cli/init)\.yaml$`) {
		subjects = append(subjects, subject{"file/" + name, []string{name}, func(t *testing.T) error {
			return checkFile(t, provisiond, projectWith(t, release, release.text(name)), fileIsAccepted)
		}})
	}
	heads := map[string]string{}
	for _, b := range release.blocks("yaml") {
		text := b.text
		if !strings.Contains("\n"+text, "\ngroups:") {
			text = plainGroup + strings.ReplaceAll(strings.TrimSpace(text), "\n", "\n    ") + "\n"
		}
		if strings.Contains("\n"+text, "\nrun:") {
			heads[b.page], _, _ = strings.Cut(text, "\ngroups:")
		} else if head, ok := heads[b.page]; ok {
			text = head + "\n" + text
		} else {
			text = plainHead + text
		}
		subjects = append(subjects, subject{"file/" + b.String(), []string{b.page}, func(t *testing.T) error {
			return checkFile(t, provisiond, projectWith(t, release, text), fileIsAccepted)
		}})
	}
	for _, b := range release.blocks("json") { // the answer of a survey
		subjects = append(subjects, subject{"file/" + b.String(), []string{b.page}, func(t *testing.T) error {
			dir := projectWith(t, release, plainHead+"systems: {queue: {command: {survey: [cat, survey.json]}}}\ngroups: {cpu: {command: [work], jobs: {max: 9}}}\n")
			writeFile(t, filepath.Join(dir, "survey.json"), b.text)
			return checkFile(t, provisiond, dir, surveyIsAccepted)
		}})
	}
	return subjects
}

var (
	fileIsAccepted   = regexp.MustCompile(`(?m)^ok +the file and its secrets`)
	surveyIsAccepted = regexp.MustCompile(`(?m)^ok +the job system`)
)

// checkFile looks for one finding of provisiond check. The command as a whole fails for most files, because it cannot
// reach their providers and job systems. It gets only a few tools, since a client such as scontrol would find a local
// server without a network.
func checkFile(t *testing.T, provisiond, dir string, finding *regexp.Regexp) error {
	tools := t.TempDir()
	for name, program := range map[string]string{"sh": "sh", "cat": "cat", "curl": "curl", "git": "git", "redis-cli": "false"} {
		path, err := exec.LookPath(program)
		require.NoError(t, err)
		require.NoError(t, os.Symlink(path, filepath.Join(tools, name)))
	}
	printed, err := runIsolated(t, dir, "env", "PATH="+tools, provisiond, "check")
	if !finding.MatchString(printed) {
		return fmt.Errorf("provisiond check exits with %d, and does not print %q:\n%s", exitStatus(t, err), finding, printed)
	}
	return nil
}

var (
	namedFile      = regexp.MustCompile(`\b\w+File: ([\w.-]+)`)
	secretFiles    = regexp.MustCompile(`\bsecretFiles: \{(.*)\}`)
	secretFile     = regexp.MustCompile(`: ([\w.-]+)`)
	namedDirectory = regexp.MustCompile(`\bfiles: (\w[\w-]*)`)
)

// projectWith returns a directory with the text as provisiond.yaml, the scripts of the examples, and a stand-in for each
// other file that the text names.
func projectWith(t *testing.T, release docs, text string) (dir string) {
	dir = shortTempDir(t)
	examples, err := fs.Sub(fstest.MapFS(release), examplesDir)
	require.NoError(t, err)
	require.NoError(t, os.CopyFS(dir, examples))
	writeFile(t, filepath.Join(dir, "provisiond.yaml"), text)

	names := submatches(namedFile, text)
	for _, entries := range submatches(secretFiles, text) {
		names = append(names, submatches(secretFile, entries)...)
	}
	for _, name := range submatches(namedDirectory, text) {
		names = append(names, name+"/notes.txt")
	}
	for _, name := range names {
		if release[examplesDir+"/"+name] == nil {
			writeFile(t, filepath.Join(dir, name), standIn(t, name))
		}
	}
	return dir
}

func standIn(t *testing.T, name string) string {
	if filepath.Ext(name) != ".pem" {
		return rand.Text() + rand.Text()
	}
	key, err := rsa.GenerateKey(rand.Reader, 2048)
	require.NoError(t, err)
	return string(pem.EncodeToMemory(&pem.Block{Type: "RSA PRIVATE KEY", Bytes: x509.MarshalPKCS1PrivateKey(key)}))
}

// submatches returns the first group of each match.
func submatches(pattern *regexp.Regexp, text string) (groups []string) {
	for _, match := range pattern.FindAllStringSubmatch(text, -1) {
		groups = append(groups, match[1])
	}
	return groups
}

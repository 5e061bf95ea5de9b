// This file builds the program that plays the histories, against the working tree or against a commit.

package main

import (
	"bytes"
	"encoding/json"
	"fmt"
	"os"
	"os/exec"
	"path/filepath"
	"slices"
	"strings"
)

// hooksFile is the one file of the program that imports internal packages. Those may move or change from one commit
// to the next, so each commit is built with its own version of this file, and with the working tree's other files.
const hooksFile = "hooks.go"

// source is the program in the working tree.
type source struct {
	dir       string
	files     []string
	moduleDir string
}

// findSource takes the import path or the directory of the program.
func findSource(pattern string) (source, error) {
	text, err := output(".", "go", "list", "-json=Dir,GoFiles,Module", pattern)
	if err != nil {
		return source{}, err
	}
	var listed struct {
		Dir     string
		GoFiles []string
		Module  struct{ Dir string }
	}
	err = json.Unmarshal(text, &listed)
	return source{dir: listed.Dir, files: listed.GoFiles, moduleDir: listed.Module.Dir}, err
}

// buildWorkingTree builds the program into dir, with further flags for go build.
func (s source) buildWorkingTree(dir string, flags ...string) (player, error) {
	p := playerIn(dir)
	return p, build(s.dir, p.binary, flags...)
}

// buildCommit builds the program against a commit, unless the cache has it.
func (s source) buildCommit(revision, cache string) (player, error) {
	commit, err := findCommit(s.moduleDir, revision)
	if err != nil {
		return player{}, err
	}
	files, err := s.filesFor(commit.hash)
	if err != nil {
		return player{}, err
	}
	dir, err := commit.dirIn(cache, files)
	if err != nil {
		return player{}, err
	}
	p := playerIn(dir)
	return p, commit.buildOnce(p.binary, func(tree, binary string) error { return buildWith(files, tree, binary) })
}

// filesFor returns the files of the program for a commit, by their names.
func (s source) filesFor(commit string) (map[string][]byte, error) {
	files := make(map[string][]byte)
	for _, name := range s.files {
		text, err := os.ReadFile(filepath.Join(s.dir, name))
		if err != nil {
			return nil, err
		}
		files[name] = text
	}
	paths, err := output(s.moduleDir, "git", "ls-tree", "-r", "--name-only", commit)
	if err != nil {
		return nil, err
	}
	for path := range strings.SplitSeq(string(paths), "\n") {
		if strings.HasSuffix(path, "/play/"+hooksFile) {
			files[hooksFile], err = output(s.moduleDir, "git", "show", commit+":"+path)
			return files, err
		}
	}
	return nil, fmt.Errorf("the commit %s has no %s, so it is too old to compare with", commit, hooksFile)
}

// buildWith adds the files to a copy of the repository, and builds them there.
func buildWith(files map[string][]byte, tree, binary string) error {
	dir := filepath.Join(tree, "internal", "play")
	if err := os.Mkdir(dir, 0o755); err != nil {
		return err
	}
	for name, text := range files {
		if err := os.WriteFile(filepath.Join(dir, name), text, 0o644); err != nil {
			return err
		}
	}
	return build(dir, binary)
}

// build compiles the program in dir. With -trimpath, copies of the repository share Go's build cache.
func build(dir, binary string, flags ...string) error {
	_, err := output(dir, "go", slices.Concat([]string{"build", "-trimpath", "-buildvcs=false", "-o", binary}, flags)...)
	return err
}

// writeAtomically writes a file of the cache, which the runs in other working trees may be reading.
func writeAtomically(path string, data []byte, mode os.FileMode) error {
	if err := os.MkdirAll(filepath.Dir(path), 0o755); err != nil {
		return err
	}
	temporary := fmt.Sprintf("%s.%d", path, os.Getpid())
	if err := os.WriteFile(temporary, data, mode); err != nil {
		return err
	}
	return os.Rename(temporary, path)
}

// output runs a command in dir and returns what it has printed. An error includes its standard error.
func output(dir, name string, args ...string) ([]byte, error) {
	var stderr bytes.Buffer
	cmd := exec.Command(name, args...)
	cmd.Dir = dir
	cmd.Stderr = &stderr
	text, err := cmd.Output()
	if err != nil {
		return nil, fmt.Errorf("%s: %w\n%s", cmd, err, &stderr)
	}
	return text, nil
}

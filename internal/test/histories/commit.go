// This file builds a program in a copy of a commit, and keeps the result in a cache.

package main

import (
	"bytes"
	"crypto/sha256"
	"fmt"
	"maps"
	"os"
	"path/filepath"
	"slices"
)

// commit is a commit of the repository in moduleDir.
type commit struct {
	moduleDir string
	hash      string
}

func findCommit(moduleDir, revision string) (commit, error) {
	text, err := output(moduleDir, "git", "rev-parse", "--verify", revision+"^{commit}")
	return commit{moduleDir: moduleDir, hash: string(bytes.TrimSpace(text))}, err
}

// dirIn returns the directory of a build in the cache. It is named after everything that determines a transcript: the commit,
// the files that are added to it, and the version of Go.
func (c commit) dirIn(cache string, files map[string][]byte) (string, error) {
	toolchain, err := output(c.moduleDir, "go", "version")
	if err != nil {
		return "", err
	}
	hash := sha256.New()
	hash.Write(toolchain)
	for _, name := range slices.Sorted(maps.Keys(files)) {
		fmt.Fprintf(hash, "%s %q\n", name, files[name])
	}
	return filepath.Join(cache, fmt.Sprintf("%.12s-%x", c.hash, hash.Sum(nil)[:8])), nil
}

// buildOnce calls build with a temporary copy of the commit, unless binary exists.
func (c commit) buildOnce(binary string, build func(tree, binary string) error) error {
	if _, err := os.Stat(binary); err == nil {
		return nil
	}
	tree, err := os.MkdirTemp("", "histories")
	if err != nil {
		return err
	}
	defer os.RemoveAll(tree)
	if _, err := output(c.moduleDir, "git", "archive", "-o", filepath.Join(tree, "commit.tar"), c.hash); err != nil {
		return err
	}
	if _, err := output(tree, "tar", "-xf", "commit.tar"); err != nil {
		return err
	}
	built := filepath.Join(tree, filepath.Base(binary))
	if err := build(tree, built); err != nil {
		return err
	}
	program, err := os.ReadFile(built)
	if err != nil {
		return err
	}
	return writeAtomically(binary, program, 0o755)
}

// This file finds out what the result of a step depends on.

package main

import (
	"bytes"
	"crypto/sha256"
	"encoding/json"
	"fmt"
	"io"
	"io/fs"
	"os"
	"os/exec"
	"path/filepath"
	"regexp"
	"slices"
	"strings"
)

// A digest is the hash of the inputs of a step.
type digest string

// testVariable matches the entries of the environment that change what tests do.
var testVariable = regexp.MustCompile(`^(RAPID_\w+|COMPAT_\w+|SHORT|GO|GODEBUG)=`)

// digestOf hashes the step itself, the seed, the version and settings of Go, and the files that the step may read.
// It does not cover the servers that are installed.
func digestOf(root string, s step, seed uint64) (digest, error) {
	root, err := filepath.Abs(root)
	if err != nil {
		return "", err
	}
	toolchain, err := goOutput(root, "env", "GOVERSION", "GOOS", "GOARCH", "GOFLAGS", "GOEXPERIMENT", "CGO_ENABLED")
	if err != nil {
		return "", err
	}
	isInput, err := inputsOf(root, s)
	if err != nil {
		return "", err
	}
	variables := slices.DeleteFunc(os.Environ(), func(entry string) bool {
		isOverridden := strings.HasPrefix(entry, "RAPID_SEED=") // make exports one, but each step gets our seed
		return isOverridden || !testVariable.MatchString(entry)
	})
	slices.Sort(variables)

	hash := sha256.New()
	fmt.Fprintf(hash, "%#v %q %q %q\n", s, arguments(s, seed), toolchain, variables)
	files := os.DirFS(root)
	err = fs.WalkDir(files, ".", func(name string, entry fs.DirEntry, err error) error {
		switch {
		case err != nil:
			return err
		case entry.IsDir() && (name == ".git" || name == "bin"):
			return fs.SkipDir
		case entry.IsDir() || name == ".git" || !isInput(name): // in a linked worktree, .git is a file
			return nil
		}
		return describeFile(hash, files, name)
	})
	return digest(fmt.Sprintf("%x", hash.Sum(nil))), err
}

// describeFile writes a line that changes with the name, the mode and the content of a file.
func describeFile(out io.Writer, files fs.FS, name string) error {
	info, err := fs.Lstat(files, name)
	if err != nil {
		return err
	}
	var content []byte
	var target string
	switch info.Mode().Type() {
	case 0:
		content, err = fs.ReadFile(files, name)
	case fs.ModeSymlink:
		target, err = fs.ReadLink(files, name)
	}
	fmt.Fprintf(out, "%q %v %q %x\n", name, info.Mode(), target, sha256.Sum256(content))
	return err
}

// isSelfContained reports whether a step needs only its test binary and test data. The other steps build
// programs or follow the manual, so any file may change their result.
func (s step) isSelfContained() bool { return s.dir == "" && s.make == nil && !s.builds }

// inputsOf returns a function that reports whether a step may read a file, given its path from the root.
func inputsOf(root string, s step) (func(name string) bool, error) {
	if !s.isSelfContained() {
		return func(string) bool { return true }, nil
	}
	listed, err := goOutput(root, "list", "-deps", "-test", "-tags", s.tags(), fmt.Sprint("-race=", s.race), "-json=Dir,GoFiles,EmbedFiles", s.pkg)
	if err != nil {
		return nil, err
	}
	// A path stands for a file, or for all that a directory has.
	paths := map[string]bool{filepath.Join(root, "go.mod"): true, filepath.Join(root, "go.sum"): true}
	for packages := json.NewDecoder(bytes.NewReader(listed)); packages.More(); {
		var p struct {
			Dir                 string
			GoFiles, EmbedFiles []string
		}
		if err := packages.Decode(&p); err != nil {
			return nil, fmt.Errorf("reading the output of go list: %w", err)
		}
		for _, name := range slices.Concat(p.GoFiles, p.EmbedFiles, []string{"testdata"}) {
			paths[filepath.Join(p.Dir, name)] = true
		}
	}
	return func(name string) bool {
		for ; name != "."; name = filepath.Dir(name) {
			if paths[filepath.Join(root, name)] {
				return true
			}
		}
		return false
	}, nil
}

func goOutput(dir string, args ...string) ([]byte, error) {
	var stderr strings.Builder
	c := exec.Command("go", args...)
	c.Dir, c.Stderr = dir, &stderr
	out, err := c.Output()
	if err != nil {
		return nil, fmt.Errorf("go %s: %w: %s", args[0], err, &stderr)
	}
	return out, nil
}

// This file puts the tests of the release and the code of the checkout into one tree.

package main

import (
	"archive/tar"
	"bytes"
	"context"
	"errors"
	"fmt"
	"io"
	"io/fs"
	"os"
	"os/exec"
	"path/filepath"
	"regexp"
	"strings"
)

type file struct {
	data []byte
	mode fs.FileMode
}

// files is a tree, by the paths that git uses.
type files map[string]file

// belongsToTests matches tests, their private kits and what they read. The manual is among that, because tests run its recipes.
// So are the examples of provisiond, whose old text users still have.
var belongsToTests = regexp.MustCompile(`_test\.go$|\.md$|(^|/)(testdata|internal/\w*test|provisiond/examples)/`)

func mix(release, code files) files {
	mixed := files{}
	for name, f := range release {
		if belongsToTests.MatchString(name) {
			mixed[name] = f
		}
	}
	for name, f := range code {
		if bridge, ok := strings.CutPrefix(name, bridgesDir+"/"); ok {
			if _, taken := release[bridge]; !taken { // a bridge cannot replace a test
				mixed[bridge] = f
			}
		} else if !belongsToTests.MatchString(name) {
			mixed[name] = f
		}
	}
	return mixed
}

func (all files) write(dir string) error {
	for name, f := range all {
		path := filepath.Join(dir, name)
		if err := errors.Join(os.MkdirAll(filepath.Dir(path), 0o777), os.WriteFile(path, f.data, f.mode)); err != nil {
			return err
		}
	}
	return nil
}

func filesOfCommit(ctx context.Context, root, commit string) (files, error) {
	archive, err := output(ctx, root, "git", "archive", commit)
	if err != nil {
		return nil, err
	}
	all := files{}
	for reader := tar.NewReader(bytes.NewReader(archive)); ; {
		header, err := reader.Next()
		if err == io.EOF {
			return all, nil
		} else if err != nil {
			return nil, err
		}
		if header.Typeflag == tar.TypeReg {
			data, err := io.ReadAll(reader)
			if err != nil {
				return nil, err
			}
			all[header.Name] = file{data, header.FileInfo().Mode()}
		}
	}
}

// filesOfCode returns the files of a commit or, without one, those of the working tree that git does not ignore.
func filesOfCode(ctx context.Context, root, commit string) (files, error) {
	if commit != "" {
		return filesOfCommit(ctx, root, commit)
	}
	list, err := output(ctx, root, "git", "ls-files", "-z", "--cached", "--others", "--exclude-standard")
	if err != nil {
		return nil, err
	}
	all := files{}
	for name := range strings.SplitSeq(string(list), "\x00") {
		path := filepath.Join(root, name)
		info, err := os.Lstat(path)
		if errors.Is(err, fs.ErrNotExist) { // its deletion is not yet staged
			continue
		} else if err != nil {
			return nil, err
		}
		if info.Mode().IsRegular() {
			data, err := os.ReadFile(path)
			if err != nil {
				return nil, err
			}
			all[name] = file{data, info.Mode()}
		}
	}
	return all, nil
}

// output returns the standard output of a command. The error has its standard error.
func output(ctx context.Context, dir, program string, args ...string) ([]byte, error) {
	var stderr bytes.Buffer
	cmd := exec.CommandContext(ctx, program, args...)
	cmd.Dir, cmd.Stderr = dir, &stderr
	cmd.Env = append(cmd.Environ(), "GOWORK=", "RAPID_SEED=1", "AWS_EC2_METADATA_DISABLED=true") // provisiond needs its go.work
	out, err := cmd.Output()
	if err != nil {
		err = fmt.Errorf("%s %s: %w\n%s", program, args[0], err, &stderr)
	}
	return out, err
}

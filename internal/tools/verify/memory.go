// This file remembers the steps that have passed, so that a second run does only what is left.

package main

import (
	"errors"
	"io"
	"io/fs"
	"os"
	"path/filepath"
	"strings"
)

// memoryDir has the output of each step that has passed, in a file that is named after the digest of its inputs.
const memoryDir = "bin/verified"

// remembering returns a runner that repeats the output of a step if that has passed with the same inputs, and
// calls run otherwise. It stores each step as it passes, so an interrupted run loses only those in progress.
func remembering(run runner) runner {
	return func(out io.Writer, root string, s step, seed uint64) error {
		before, err := digestOf(root, s, seed)
		if err != nil {
			return err
		}
		file := filepath.Join(root, memoryDir, string(before))
		switch stored, err := os.ReadFile(file); {
		case err == nil:
			_, err = io.WriteString(out, string(stored)+remark("not run: it has passed with the same inputs"))
			return err
		case !errors.Is(err, fs.ErrNotExist):
			return err
		}

		var output strings.Builder
		err = run(io.MultiWriter(out, &output), root, s, seed)
		if _, problem := validate(s, output.String(), 0, err); problem != nil {
			return err // the caller finds the same problem
		}
		after, err := digestOf(root, s, seed)
		if err != nil {
			return err
		}
		if after != before {
			_, err = io.WriteString(out, remark("not remembered: its inputs changed while it ran"))
			return err
		}
		return writeAtomically(file, output.String())
	}
}

// remark returns a line for the table that has no number.
func remark(text string) string { return "\nfigure\t\t" + text + "\t\t\tok\n" }

func writeAtomically(file, text string) error {
	if err := os.MkdirAll(filepath.Dir(file), 0o755); err != nil {
		return err
	}
	if err := os.WriteFile(file+".new", []byte(text), 0o644); err != nil {
		return err
	}
	return os.Rename(file+".new", file)
}

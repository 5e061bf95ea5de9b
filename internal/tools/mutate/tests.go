// This file compiles the tests, finds out which mutants each of them reaches, and runs one.

package main

import (
	"cmp"
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"os"
	"os/exec"
	"path/filepath"
	"regexp"
	"slices"
	"strconv"
	"strings"
	"time"
)

// test is a top-level test, example or fuzz target in a binary that contains all mutants.
type test struct {
	binary, dir string
	pkg, name   string

	// These are from its run without a mutant.
	took    time.Duration
	reached []byte // 1 at the number of each mutant that could have changed that run
}

func (t *test) String() string { return t.name + " in " + t.pkg }

func (t *test) reaches(m mutant) bool { return m.number < len(t.reached) && t.reached[m.number] != 0 }

// build compiles the tests, and checks that they pass without a mutant.
func build(o options, s *source, work string) ([]*test, error) {
	root, err := filepath.Abs(o.root)
	if err != nil {
		return nil, err
	}
	overlay, err := writeOverlay(root, s, work)
	if err != nil {
		return nil, err
	}
	packages := append(strings.Fields(o.also), s.dir)
	slices.Sort(packages)
	var tests []*test
	for i, pkg := range slices.Compact(packages) {
		suite := test{binary: filepath.Join(work, fmt.Sprint("tests", i)), dir: filepath.Join(root, pkg), pkg: pkg}
		tags := "proof"
		if o.audit && pkg != "." { // the root has the exhaustive search and the tests of allocations
			tags += ",audit"
		}
		c := exec.Command("go", "test", "-tags", tags, "-vet=off", "-c", "-overlay", overlay, "-o", suite.binary, "./"+pkg)
		c.Dir, c.Stderr = root, os.Stderr
		if err := c.Run(); err != nil {
			return nil, fmt.Errorf("compiling the mutants: %w", err)
		}
		found, err := suite.list(cmp.Or(o.run, "."))
		if err != nil {
			return nil, err
		}
		tests = append(tests, found...)
	}
	return tests, inParallel(o.jobs, tests, (*test).survey)
}

// writeOverlay returns the file that makes the go command compile the mutants in place of the code.
func writeOverlay(root string, s *source, work string) (string, error) {
	overlay := struct{ Replace map[string]string }{make(map[string]string)}
	for name, text := range s.changed {
		file := filepath.Join(work, filepath.Base(name))
		overlay.Replace[filepath.Join(root, name)] = file
		if err := os.WriteFile(file, text, 0o644); err != nil {
			return "", err
		}
	}
	text, err := json.Marshal(overlay)
	if err != nil {
		return "", err
	}
	file := filepath.Join(work, "overlay.json")
	return file, os.WriteFile(file, text, 0o644)
}

var testName = regexp.MustCompile(`(?m)^(Test|Example|Fuzz)\S*$`)

// list returns the tests of the same binary that match a pattern.
func (t test) list(pattern string) (tests []*test, err error) {
	if _, err := os.Stat(t.binary); errors.Is(err, os.ErrNotExist) { // the package has no tests
		return nil, nil
	}
	c := exec.Command(t.binary, "-test.list", pattern)
	c.Dir, c.Stderr = t.dir, os.Stderr
	out, err := c.Output()
	if err != nil {
		return nil, fmt.Errorf("listing the tests of %s: %w", t.pkg, err)
	}
	for _, t.name = range testName.FindAllString(string(out), -1) {
		tests = append(tests, new(t))
	}
	return tests, nil
}

// survey runs the test without a mutant.
func (t *test) survey() error {
	file, began := t.binary+"."+t.name, time.Now()
	if err := os.WriteFile(file, nil, 0o644); err != nil {
		return err
	}
	f, out, err := t.run(10*time.Minute, "MUTANTS_REACHED="+file)
	if err != nil {
		return err
	}
	if f != survived {
		return fmt.Errorf("%v fails without a mutant:\n%s", t, out)
	}
	t.took = time.Since(began)
	t.reached, err = os.ReadFile(file)
	return err
}

// try runs the test with a mutant.
func (t *test) try(m mutant) (fate, error) {
	f, _, err := t.run(10*time.Second+5*t.took, "MUTANT="+strconv.Itoa(m.number))
	return f, err
}

// mostMemory is the memory limit of a run in KiB, because a mutant may allocate
// without end.
const mostMemory = 6 << 20

// run runs the test with a variable for the switchboard.
func (t *test) run(limit time.Duration, variable string) (fate, []byte, error) {
	ctx, stop := context.WithTimeout(context.Background(), limit)
	defer stop()
	c := exec.CommandContext(ctx, "sh", "-c", fmt.Sprintf(`ulimit -v %d; exec "$0" "$@"`, mostMemory), t.binary,
		"-test.short", "-test.failfast", "-test.run", "^"+t.name+"$")
	c.Dir, c.WaitDelay = t.dir, time.Second
	c.Env = append(os.Environ(), variable, "RAPID_SEED=1", "RAPID_SHRINKTIME=1ns", "RAPID_NOFAILFILE=true")
	out, err := c.CombinedOutput()
	var failed *exec.ExitError
	switch {
	case err == nil:
		return survived, out, nil
	case ctx.Err() != nil:
		return timedOut, out, nil
	case errors.As(err, &failed), errors.Is(err, exec.ErrWaitDelay):
		return noticed, out, nil
	}
	return "", out, fmt.Errorf("running %v: %w", t, err)
}

package main

import (
	"errors"
	"io"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"testing"
)

const passingOutput = "figure\tTestX\tworlds\t12\t>= 10\tok\n--- PASS: TestX (0.00s)\n"

// A project is a small module whose steps are only played. Its package a imports lib, and b imports nothing.
type project struct {
	t     *testing.T
	root  string
	steps []step
	seed  uint64
	play  func(step) (output string, err error)
}

func pass(step) (string, error) { return passingOutput, nil }

func newProject(t *testing.T) *project {
	p := &project{t: t, root: filepath.Join(t.TempDir(), "link"), seed: 1, play: pass, steps: []step{
		{name: "a", pkg: "./a"},
		{name: "b", pkg: "./b"},
		target("make", "all"),
	}}
	p.must(os.Symlink(t.TempDir(), p.root)) // go list has to spell the paths as we do
	p.add("go.mod", "module example.com/m\n\ngo 1.27.0\n")
	p.add("a/a_test.go", "//go:build proof\n\npackage a_test\n\nimport _ \"example.com/m/lib\"\n")
	p.add("b/b_test.go", "package b\n")
	p.add("lib/lib.go", "package lib\n\nimport _ \"embed\"\n\n//go:embed boot.sh\nvar script string\n")
	p.add("lib/lib_test.go", "package lib\n")
	p.add("lib/boot.sh", "true\n")
	return p
}

func (p *project) must(err error) {
	p.t.Helper()
	if err != nil {
		p.t.Error(err)
	}
}

// add appends text to a file, which need not exist.
func (p *project) add(name, text string) {
	name = filepath.Join(p.root, name)
	p.must(os.MkdirAll(filepath.Dir(name), 0o755))
	file, err := os.OpenFile(name, os.O_APPEND|os.O_CREATE|os.O_WRONLY, 0o644)
	p.must(err)
	_, err = file.WriteString(text)
	p.must(errors.Join(err, file.Close()))
}

// expect verifies the project, checks which steps have run, and returns the table followed by any error.
func (p *project) expect(after, want string) string {
	p.t.Helper()
	var ran []string
	var out strings.Builder
	err := verify(&out, p.root, "bin/log", p.steps, p.seed, 1, remembering(func(w io.Writer, _ string, s step, _ uint64) error {
		ran = append(ran, s.name)
		output, failure := p.play(s)
		_, err := io.WriteString(w, output)
		return errors.Join(failure, err)
	}))
	if err != nil {
		out.WriteString(err.Error())
	}
	if !slices.Equal(ran, strings.Fields(want)) {
		p.t.Errorf("after %s, the steps %q ran, wanted %q\n%s", after, ran, want, &out)
	}
	return out.String()
}

func (p *project) count(table, text string, want int) {
	p.t.Helper()
	if got := strings.Count(table, text); got != want {
		p.t.Errorf("%q is there %d times, wanted %d:\n%s", text, got, want, table)
	}
}

func TestASecondRunDoesOnlyWhatIsLeft(t *testing.T) {
	p := newProject(t)
	all := p.steps
	p.steps = all[:1]
	p.expect("nothing", "a")
	p.steps = all
	table := p.expect("a part", "b make")
	p.count(table, "worlds", 3)
	p.count(table, "not run", 1)
	p.count(p.expect("a whole run", ""), "... ok", 3)
}

func TestAFailureIsNotRemembered(t *testing.T) {
	p := newProject(t)
	p.steps = p.steps[:1]
	for output, err := range map[string]error{
		passingOutput: errors.New("signal: interrupt"),
		strings.Replace(passingOutput, "ok", "MISSED", 1): nil,
		strings.Replace(passingOutput, "PASS", "SKIP", 1): nil,
	} {
		p.play = func(step) (string, error) { return output, err }
		p.count(p.expect("a failure", "a"), "FAILED", 1)
	}
	p.play = pass
	p.expect("all failures", "a")
}

func TestAChangedFileRepeatsTheStepsThatMayReadIt(t *testing.T) {
	p := newProject(t)
	p.expect("nothing", "a b make")
	for _, c := range []struct{ file, want string }{
		{"a/a_test.go", "a make"},
		{"b/b_test.go", "b make"},
		{"b/testdata/new/trace.txt", "b make"},
		{"lib/lib.go", "a make"},
		{"lib/boot.sh", "a make"},
		{"lib/lib_test.go", "make"},
		{"go.mod", "a b make"},
		{"README.md", "make"},
		{"bin/program", ""},
		{".git", ""},
	} {
		p.add(c.file, "// changed\n")
		p.expect("a change of "+c.file, c.want)
	}
	p.must(os.RemoveAll(filepath.Join(p.root, "b/testdata")))
	p.expect("a removal", "b make")
}

func TestAChangedSettingRepeatsAStep(t *testing.T) {
	p := newProject(t)
	p.steps = p.steps[:1]
	p.expect("nothing", "a")
	p.seed++
	p.expect("a new seed", "a")
	t.Setenv("RAPID_SEED", "77")
	p.expect("a seed that no step gets", "")
	t.Setenv("RAPID_STEPS", "3")
	p.expect("a new setting of rapid", "a")
	t.Setenv("GOFLAGS", "-short")
	p.expect("a new setting of Go", "a")
	p.steps[0].builds = true
	p.expect("a change of the step", "a")
	p.add("b/b_test.go", "// changed\n")
	p.expect("a change of what it may build", "a")
}

func TestAStepIsNotRememberedIfItsInputsChangeWhileItRuns(t *testing.T) {
	p := newProject(t)
	p.steps = p.steps[:1]
	p.play = func(s step) (string, error) {
		p.add("lib/fix.go", "package lib\n")
		return pass(s)
	}
	p.count(p.expect("nothing", "a"), "not remembered", 1)
	p.play = pass
	p.expect("the edit", "a")
	p.must(os.Remove(filepath.Join(p.root, "lib/fix.go")))
	p.expect("the edit was undone", "a")
}

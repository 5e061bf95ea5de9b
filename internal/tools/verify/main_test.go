package main

import (
	"errors"
	"fmt"
	"io"
	"io/fs"
	"os"
	"path/filepath"
	"regexp"
	"slices"
	"strings"
	"sync"
	"testing"
)

// TestFailsOnAnyMiss checks that the table shows every figure. The run must
// fail if a step fails, misses a target, reports nothing or skips a test.
func TestFailsOnAnyMiss(t *testing.T) {
	const passed = "--- PASS: TestX (0.00s)\n"
	const figure = "=== RUN   TestX\n\nfigure\tTestX\tworlds\t12\t>= 10\tok\n"
	const bad = "\nfigure\tTestX\tworlds\t9\t>= 10\tMISSED\n"
	good := figure + passed
	for _, c := range []struct {
		name, output string
		err          error
		want         string // part of the error; empty: no error
	}{
		{"all is well", good, nil, ""},
		{"a figure misses its target", good + bad, nil, "1 figures missed"},
		{"a test fails", good, errors.New("exit status 1"), "exit status 1"},
		{"nothing is reported", passed, nil, "no figure was reported"},
		{"no test runs", "PASS\n", nil, "no figure was reported"},
		{"tests are skipped", good + "--- SKIP: TestY (0.00s)\n--- SKIP: TestZ (0.00s)\n", nil, "skipped: TestY, TestZ"},
		{"a subtest is skipped", good + "    --- SKIP: TestX/fish (0.00s)\n", nil, ""},
	} {
		t.Run(c.name, func(t *testing.T) {
			var out strings.Builder
			err := verify(&out, t.TempDir(), "bin/log", steps[:1], 7, 1, func(w io.Writer, _ string, _ step, seed uint64) error {
				if seed != 7 {
					t.Errorf("the seed is %d", seed)
				}
				fmt.Fprint(w, c.output)
				return c.err
			})
			if (err == nil) != (c.want == "") || err != nil && !strings.Contains(err.Error(), c.want) {
				t.Errorf("the error is %v, wanted %q", err, c.want)
			}
			if strings.Contains(c.output, "12") && !strings.Contains(out.String(), "worlds  12  >= 10  ok") {
				t.Errorf("the figure is not in the table:\n%s", &out)
			}
			if !strings.Contains(out.String(), "seed 7") {
				t.Errorf("the table does not name the seed:\n%s", &out)
			}
		})
	}
}

// TestStepsKeepTheirOrder checks that results keep the order of the steps,
// whichever ends first, and that the limit of concurrent steps is kept.
func TestStepsKeepTheirOrder(t *testing.T) {
	const jobs = 3
	ended, together, most := map[string]chan struct{}{}, 0, 0
	for _, s := range steps {
		ended[s.name] = make(chan struct{})
	}
	full := make(chan struct{})
	var mu sync.Mutex
	var filled sync.Once
	var out, log strings.Builder
	rows, problems := runSteps(&out, &log, t.TempDir(), steps, 1, jobs, func(w io.Writer, _ string, s step, _ uint64) error {
		mu.Lock()
		together++
		if s.runsAlone() && together > 1 {
			t.Errorf("%s does not run alone", s.name)
		}
		if most = max(most, together); most == jobs {
			filled.Do(func() { close(full) })
		}
		mu.Unlock()
		<-full
		if s.name == steps[0].name {
			<-ended[steps[4].name] // steps[4] may start before this one ends
		}
		fmt.Fprintf(w, "figure\tX\tof %s\t1\t\tok\n", s.name)
		mu.Lock()
		defer mu.Unlock()
		together--
		close(ended[s.name])
		return nil
	})
	if err := errors.Join(problems...); err != nil {
		t.Error(err)
	}
	if most != jobs {
		t.Errorf("%d at a time", most)
	}
	at := 0
	for _, s := range steps {
		if rows[at].step != s.name || rows[at].what != "of "+s.name {
			t.Fatalf("%v where %s was expected", rows[at], s.name)
		}
		for at < len(rows) && rows[at].step == s.name {
			at++
		}
		if !strings.Contains(log.String(), "=== "+s.name+"\nfigure\tX\tof "+s.name+"\t") {
			t.Errorf("the log of %s is not in one piece", s.name)
		}
	}
}

func TestEachStepCanRunAlone(t *testing.T) {
	for _, s := range steps {
		if got := named(steps, s.name); len(got) != 1 || got[0].name != s.name {
			t.Errorf("%q selects %d steps", s.name, len(got))
		}
	}
	if got := named(steps, "real"); len(got) < 2 {
		t.Errorf("a part of several names selects %d steps", len(got))
	}
}

func TestUnknownStepFails(t *testing.T) {
	err := verify(io.Discard, t.TempDir(), "log", named(steps, "no such step"), 1, 1, nil)
	if err == nil {
		t.Error("a name that no step has is accepted")
	}
}

// TestFuzzStepCountsInputs checks that the figure of a fuzz step is the last
// number in the output of go test.
func TestFuzzStepCountsInputs(t *testing.T) {
	for output, want := range map[string]string{
		"fuzz: elapsed: 3s, execs: 900 (300/sec), new interesting: 1 (total: 9)\nfuzz: elapsed: 6s, execs: 4000 (500/sec), new interesting: 1 (total: 9)\n": "4000",
		"fuzz: elapsed: 6s, execs: 0 (0/sec), new interesting: 1 (total: 9)\n":                                                                              "1 figures missed",
		"PASS\n": "1 figures missed",
	} {
		var out strings.Builder
		err := verify(&out, t.TempDir(), "log", named(huntSteps(), "FuzzTrace"), 7, 1, func(w io.Writer, _ string, _ step, _ uint64) error {
			_, err := io.WriteString(w, output)
			return err
		})
		if got := fmt.Sprint(out.String(), err); !strings.Contains(got, want) {
			t.Errorf("after %q there is no %q in\n%s", output, want, got)
		}
	}
}

// TestVerifyDrawsNothingNew checks that no step of make verify depends on a fuzzer or on a
// sample of the source, which every edit changes.
func TestVerifyDrawsNothingNew(t *testing.T) {
	for _, s := range steps {
		if s.fuzz > 0 || s.program != nil {
			t.Errorf("%s belongs to make hunt", s.name)
		}
	}
}

const root = "../../.."

// testFiles returns the text of the test files in each directory of the root module, without its examples.
func testFiles(t *testing.T) map[string]string {
	texts := map[string]string{}
	err := filepath.WalkDir(root, func(path string, entry fs.DirEntry, err error) error {
		if err != nil {
			return err
		}
		if entry.IsDir() && path != root {
			_, err := os.Stat(filepath.Join(path, "go.mod"))
			if err == nil || strings.HasPrefix(entry.Name(), ".") || entry.Name() == "examples" || entry.Name() == "bin" {
				return fs.SkipDir
			}
		}
		if !strings.HasSuffix(path, "_test.go") {
			return nil
		}
		text, err := os.ReadFile(path)
		texts[filepath.Dir(path)] += string(text)
		return err
	})
	if err != nil {
		t.Fatal(err)
	}
	return texts
}

func TestEveryPackageWithAFullFormIsAStep(t *testing.T) {
	hasFullForm := regexp.MustCompile(`verify\.(Full|Target)\(`)
	for dir, text := range testFiles(t) {
		isStep := slices.ContainsFunc(steps, func(s step) bool { return s.isFullForm() && s.run == "" && filepath.Join(root, s.dir, s.pkg) == dir })
		if hasFullForm.MatchString(text) && !isStep {
			t.Errorf("no step runs the tests of %s", dir)
		}
	}
}

// A step whose package has moved, or whose pattern names a test that is gone, would fail only after hours.
func TestStepsNameTests(t *testing.T) {
	for _, s := range slices.Concat(steps, searches) {
		if !s.isFullForm() && s.fuzz == 0 {
			continue
		}
		files, err := filepath.Glob(filepath.Join(root, s.dir, s.pkg, "*_test.go"))
		if err != nil || len(files) == 0 {
			t.Errorf("%s: there are no tests: %v", s.name, err)
		}
		var source strings.Builder
		for _, file := range files {
			text, err := os.ReadFile(file)
			if err != nil {
				t.Fatal(err)
			}
			source.Write(text)
		}
		for _, prefix := range regexp.MustCompile(`(Test|Fuzz)\w+`).FindAllString(s.run+" "+s.skip, -1) {
			if !strings.Contains(source.String(), "\nfunc "+prefix) {
				t.Errorf("%s: there is no %s", s.name, prefix)
			}
		}
	}
}

func TestMutantsNameFiles(t *testing.T) {
	for _, s := range searches {
		if s.program == nil {
			continue
		}
		packages, files := s.program[slices.Index(s.program, "-also")+1], s.program[slices.Index(s.program, "-known")+2:]
		for _, name := range append(strings.Fields(packages), files...) {
			if _, err := os.Stat(filepath.Join(root, name)); err != nil {
				t.Errorf("%s: %v", s.name, err)
			}
		}
	}
}

func TestStepsNameTargets(t *testing.T) {
	for _, s := range steps {
		if s.make == nil {
			continue
		}
		s.make = append([]string{"--dry-run"}, s.make...)
		var out strings.Builder
		err := goTest(&out, root, s, 1)
		if err != nil || !strings.Contains(out.String(), " test ") {
			t.Errorf("%s runs no tests: %v\n%s", s.name, err, &out)
		}
	}
}

// TestEveryFuzzTargetIsAStep checks the fuzz targets of the root module. Those
// of the examples run with their tests.
func TestEveryFuzzTargetIsAStep(t *testing.T) {
	want := map[string]bool{}
	for _, text := range testFiles(t) {
		for _, found := range regexp.MustCompile(`(?m)^func (Fuzz\w*)\(`).FindAllStringSubmatch(text, -1) {
			want[found[1]] = true
		}
	}
	for _, s := range huntSteps() {
		if s.fuzz > 0 {
			delete(want, s.run)
		}
	}
	for name := range want {
		t.Errorf("no step fuzzes %s", name)
	}
}

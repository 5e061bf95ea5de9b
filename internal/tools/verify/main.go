// Verify runs the tests that have a full form and prints what they covered as a
// table. It fails if a test fails or a figure misses its target.
//
//	verify -root DIR [-hunt] [-seed N] [-only TEXT] [-log FILE] [-jobs N]
//
// A step that has passed does not run again until its inputs change, so a second call
// goes on where the first has stopped. Remove bin/verified to run all steps again.
//
// With -hunt it looks for bugs instead: it draws a new seed, and adds fuzzing, sampled
// mutants and the longest search. It then remembers nothing.
//
// The seed, which the output names, determines everything that the tests draw. It
// does not determine the schedule of goroutines in the histories, or the inputs of
// fuzz targets.
package main

import (
	"bufio"
	"cmp"
	"context"
	"errors"
	"flag"
	"fmt"
	"io"
	"os"
	"os/exec"
	"path/filepath"
	"regexp"
	"slices"
	"strconv"
	"strings"
	"sync"
	"syscall"
	"text/tabwriter"
	"time"
)

func main() {
	root := flag.String("root", ".", "root of the repository")
	seed := flag.Uint64("seed", 0, "seed of everything random; 0 is 1, or with -hunt a new one")
	hunt := flag.Bool("hunt", false, "look for bugs that nobody knows yet")
	only := flag.String("only", "", "run only the step of this name, or else those whose name contains it")
	log := flag.String("log", "bin/verify.log", "file for the output of the tests, relative to the root")
	jobs := flag.Int("jobs", 2, "how many steps run at a time; most of them use one core")
	flag.Parse()
	all, usualSeed, run := steps, uint64(1), remembering(goTest)
	if *hunt {
		all, usualSeed, run = huntSteps(), uint64(time.Now().UnixNano()), goTest
	}
	if err := verify(os.Stdout, *root, *log, named(all, *only), cmp.Or(*seed, usualSeed), *jobs, run); err != nil {
		fmt.Fprintln(os.Stderr, "verify:", err)
		os.Exit(1)
	}
}

// row is a line of the table.
type row struct {
	step, test, what, got, target, verdict string
}

// runner runs one step and writes its output.
type runner func(out io.Writer, root string, s step, seed uint64) error

// named returns the steps whose name contains a text. A whole name selects only its own step, because otherwise
// "long tests" could not run without "long tests of other modules".
func named(all []step, text string) []step {
	if i := slices.IndexFunc(all, func(s step) bool { return s.name == text }); i >= 0 {
		return []step{all[i]}
	}
	return slices.DeleteFunc(slices.Clone(all), func(s step) bool { return !strings.Contains(s.name, text) })
}

func verify(out io.Writer, root, logName string, chosen []step, seed uint64, jobs int, run runner) error {
	if len(chosen) == 0 {
		return errors.New("no step has such a name")
	}
	logName = filepath.Join(root, filepath.FromSlash(logName))
	if err := os.MkdirAll(filepath.Dir(logName), 0o755); err != nil {
		return err
	}
	log, err := os.Create(logName)
	if err != nil {
		return err
	}
	fmt.Fprintf(out, "seed %d, output in %s\n", seed, logName)
	rows, problems := runSteps(out, log, root, chosen, seed, jobs, run)
	printTable(out, rows)
	return errors.Join(append(problems, log.Close())...)
}

// runSteps runs the steps, up to jobs at a time. It returns their results in
// the order of the steps. The output of a step is written to the log at its
// end.
func runSteps(out io.Writer, log io.Writer, root string, chosen []step, seed uint64, jobs int, run runner) (rows []row, problems []error) {
	var (
		writing sync.Mutex
		running sync.WaitGroup
		places  = make(chan struct{}, max(jobs, 1))
		rowsOf  = make([][]row, len(chosen))
	)
	problems = make([]error, len(chosen))
	for i, s := range chosen {
		if s.runsAlone() {
			running.Wait()
		}
		places <- struct{}{}
		running.Go(func() {
			defer func() { <-places }()
			var output strings.Builder
			start := time.Now()
			err := run(&output, root, s, seed)
			took := time.Since(start).Round(100 * time.Millisecond)
			rowsOf[i], problems[i] = validate(s, output.String(), took, err)

			writing.Lock()
			defer writing.Unlock()
			verdict := "ok"
			if problems[i] != nil {
				verdict = "FAILED"
			}
			fmt.Fprintf(out, "%s ... %s after %v\n", s.name, verdict, took)
			fmt.Fprintf(log, "=== %s\n%s", s.name, &output)
		})
		if s.runsAlone() {
			running.Wait()
		}
	}
	running.Wait()
	return slices.Concat(rowsOf...), problems
}

// validate reads the figures in the output of a step.
func validate(s step, output string, took time.Duration, err error) ([]row, error) {
	if s.fuzz > 0 && err == nil {
		output += fuzzFigure(s, output)
	}
	if s.suite && err == nil {
		output += figure("all", "properties", strings.Count(output, "[rapid] OK"), 1)
	}
	found, missed := figures(s, output)
	skipped := skippedTests(output)
	rows := append(found, row{s.name, "", "time", took.String(), "", ""})
	switch {
	case err != nil:
		return rows, fmt.Errorf("%s: %w", s.name, err)
	case missed > 0:
		return rows, fmt.Errorf("%s: %d figures missed", s.name, missed)
	case len(skipped) > 0 && s.isFullForm():
		return rows, fmt.Errorf("%s: skipped: %s", s.name, strings.Join(skipped, ", "))
	case len(found) == 0 && s.make == nil:
		return rows, fmt.Errorf("%s: no figure was reported", s.name)
	}
	return rows, nil
}

// figures finds the lines of internal/test/verify in the output of go test.
func figures(s step, output string) (rows []row, missed int) {
	lines := bufio.NewScanner(strings.NewReader(output))
	lines.Buffer(nil, 16<<20)
	for lines.Scan() {
		fields := strings.Split(lines.Text(), "\t")
		if len(fields) != 6 || fields[0] != "figure" {
			continue
		}
		rows = append(rows, row{s.name, fields[1], fields[2], fields[3], fields[4], fields[5]})
		if fields[5] != "ok" {
			missed++
		}
	}
	return rows, missed
}

// skipLine matches what go test -v prints for a test that has skipped itself. The lines of subtests are indented.
var skipLine = regexp.MustCompile(`(?m)^--- SKIP: (\S+) `)

func skippedTests(output string) (names []string) {
	for _, line := range skipLine.FindAllStringSubmatch(output, -1) {
		names = append(names, line[1])
	}
	return names
}

// fuzzed matches the progress lines of a fuzz run, with the number of inputs so
// far.
var fuzzed = regexp.MustCompile(`(?m)^fuzz: elapsed: .*, execs: ([0-9]+) `)

// fewestInputs is the minimum number of inputs of a working fuzz target per
// minute, on any machine.
const fewestInputs = 1000

// fuzzFigure returns a figure with the number of inputs of a fuzz run. The
// number depends on the speed and load of the machine.
func fuzzFigure(s step, output string) string {
	inputs := 0
	for _, line := range fuzzed.FindAllStringSubmatch(output, -1) {
		if n, err := strconv.Atoi(line[1]); err == nil {
			inputs = max(inputs, n)
		}
	}
	return figure(s.run, fmt.Sprintf("inputs in %v", s.fuzz), inputs, fewestInputs)
}

// figure returns a line as internal/test/verify writes it.
func figure(test, what string, got, target int) string {
	verdict := "ok"
	if got < target {
		verdict = "MISSED"
	}
	return fmt.Sprintf("\nfigure\t%s\t%s\t%d\t>= %d\t%s\n", test, what, got, target, verdict)
}

func printTable(out io.Writer, rows []row) {
	table := tabwriter.NewWriter(out, 0, 0, 2, ' ', 0)
	last := ""
	for _, r := range rows {
		if r.step != last {
			fmt.Fprintf(table, "\n%s\n", r.step)
			last = r.step
		}
		fmt.Fprintf(table, "  %s\t%s\t%s\t%s\n", r.what, r.got, r.target, r.verdict)
	}
	table.Flush()
}

// goTest runs a step with the go command, or with make.
func goTest(out io.Writer, root string, s step, seed uint64) error {
	ctx, stop := context.WithTimeout(context.Background(), s.timeout+time.Minute) // longer than the timeout of go test, which reports more
	defer stop()
	c := exec.CommandContext(ctx, "go", arguments(s, seed)...)
	if s.make != nil {
		c = exec.CommandContext(ctx, "make", s.make...)
	}
	c.Dir = filepath.Join(root, filepath.FromSlash(s.dir))
	c.Env = append(c.Environ(), "RAPID_SEED="+strconv.FormatUint(seed, 10))
	c.Stdout, c.Stderr = out, out
	// make passes SIGTERM on. After SIGKILL its recipe would go on, and Run would wait for the end of its output.
	c.Cancel, c.WaitDelay = func() error { return c.Process.Signal(syscall.SIGTERM) }, time.Minute
	err := c.Run()
	if err != nil && ctx.Err() != nil {
		return fmt.Errorf("not done after %v: %w", s.timeout, ctx.Err())
	}
	return err
}

func arguments(s step, seed uint64) []string {
	if s.suite {
		return append([]string{"test", "-tags", "proof,scripts", "-v", "-count=1", "-timeout", s.timeout.String()}, s.pkg)
	}
	if s.program != nil {
		return append([]string{"run", s.program[0], "-seed", strconv.FormatUint(seed, 10)}, s.program[1:]...)
	}
	if s.fuzz > 0 { // new inputs that fail are written to testdata/fuzz
		return []string{"test", "-tags", "proof", "-v", "-run", "^$", "-fuzz", "^" + s.run + "$", "-fuzztime", s.fuzz.String(), "-fuzzminimizetime", "2s",
			"-timeout", s.timeout.String(), s.pkg}
	}
	args := []string{"test", "-tags", s.tags(), "-v", "-count=1", "-timeout", s.timeout.String(), "-run", s.run, "-skip", s.skip}
	if s.parallel > 0 {
		args = append(args, "-parallel", strconv.Itoa(s.parallel))
	}
	if s.race {
		args = append(args, "-race")
	}
	return append(args, s.pkg, "-args", "-verify", "-verify.seed", strconv.FormatUint(seed, 10))
}

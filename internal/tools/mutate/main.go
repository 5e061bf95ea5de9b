// Mutate makes small changes to the code and checks that the tests notice them.
//
//	mutate -root DIR [flags] FILE...
//	mutate -root DIR [flags] PACKAGE
//
// Files and packages are paths from DIR, the root of a module. All files belong to
// one package, whose tests run together with those of the packages in -also.
//
// It compiles all mutants into the test binaries. An environment variable selects
// one, so a mutant needs a run of the tests but no build. The tests run in their
// short form with fixed seeds, so the result is the same in every run.
//
// Each test first runs without a mutant, which shows how long it takes and which
// mutants it reaches. A mutant then meets only the tests that reach it, until one
// fails. Quick tests come first, and those that have noticed other mutants of the
// same function. So most of the time goes to the mutants that pass all tests. For a
// first look, -patience gives up on those early.
//
// A mutant that no test notices is a survivor. The -known file lists survivors
// that make no difference, with the reason. Any other survivor is a failure, and
// so is a listed mutant that a test notices.
package main

import (
	"flag"
	"fmt"
	"io"
	"math/rand/v2"
	"os"
	"path"
	"slices"
	"strings"
	"time"
)

func main() {
	var o options
	flag.StringVar(&o.root, "root", ".", "root directory of the module")
	flag.Uint64Var(&o.seed, "seed", 1, "seed of the draw")
	flag.IntVar(&o.draw, "draw", 0, "how many mutants to draw; 0: all of them")
	flag.StringVar(&o.match, "match", "", "test only mutants whose name contains this")
	flag.StringVar(&o.known, "known", "", "file that lists the survivors that make no difference")
	flag.StringVar(&o.also, "also", "", "packages, relative to the root, whose tests also run, separated by spaces")
	flag.StringVar(&o.run, "run", "", "run only the top-level tests that match this pattern")
	flag.BoolVar(&o.audit, "audit", true, "build all tests but those of the root package with the tag audit")
	flag.DurationVar(&o.patience, "patience", 0, "call a mutant a survivor once it has passed tests for this long; 0: no limit")
	flag.IntVar(&o.jobs, "jobs", 2, "how many tests run at a time")
	flag.IntVar(&o.floor, "floor", 90, "minimum efficacy in percent")
	list := flag.Bool("list", false, "print the mutants and do nothing")
	flag.Parse()
	for _, name := range flag.Args() {
		o.files = append(o.files, path.Clean(name))
	}
	err := run(os.Stdout, o, *list)
	if err != nil {
		fmt.Fprintln(os.Stderr, "mutate:", err)
		os.Exit(1)
	}
}

type options struct {
	root, match, known, also, run string
	audit                         bool
	patience                      time.Duration
	seed                          uint64
	draw, floor, jobs             int
	files                         []string
}

func run(out io.Writer, o options, list bool) error {
	source, err := load(o.root, o.files)
	if err != nil {
		return err
	}
	if list {
		for _, m := range source.mutants {
			fmt.Fprintln(out, m.name)
		}
		return nil
	}
	known, err := readKnown(o.known)
	if err != nil {
		return err
	}
	drawn := drawFrom(source.mutants, o)
	if len(drawn) == 0 {
		return fmt.Errorf("no mutant is named %q", o.match)
	}
	fmt.Fprintf(out, "seed %d: %d of %d mutants of %s\n", o.seed, len(drawn), len(source.mutants), strings.Join(o.files, " "))

	work, err := os.MkdirTemp("", "mutate")
	if err != nil {
		return err
	}
	defer os.RemoveAll(work) // best effort
	began := time.Now()
	tests, err := build(o, source, work)
	if err != nil {
		return err
	}
	fmt.Fprintf(out, "%d tests pass without a mutant, after %.0f s\n", len(tests), time.Since(began).Seconds())
	survivors, late, err := tryAll(out, o, tests, drawn)
	if err != nil {
		return err
	}
	return validate(out, o, source.mutants, drawn, survivors, late, known)
}

func drawFrom(mutants []mutant, o options) []mutant {
	var drawn []mutant
	for _, m := range mutants {
		if strings.Contains(m.name, o.match) {
			drawn = append(drawn, m)
		}
	}
	if o.draw > 0 && o.draw < len(drawn) {
		random := rand.New(rand.NewPCG(o.seed, 0))
		random.Shuffle(len(drawn), func(i, j int) { drawn[i], drawn[j] = drawn[j], drawn[i] })
		drawn = drawn[:o.draw]
		slices.SortFunc(drawn, func(a, b mutant) int { return a.number - b.number })
	}
	return drawn
}

// readKnown reads the names of mutants. The indented lines below a name are its
// reason.
func readKnown(file string) (map[string]string, error) {
	known := make(map[string]string)
	if file == "" {
		return known, nil
	}
	text, err := os.ReadFile(file)
	if err != nil {
		return nil, err
	}
	name := ""
	for line := range strings.Lines(string(text)) {
		line = strings.TrimRight(line, "\n")
		switch {
		case line == "" || line[0] == '#':
		case line[0] != '\t':
			if name = line; known[name] != "" {
				return nil, fmt.Errorf("%s: %q is listed twice", file, name)
			}
			known[name] = " "
		default:
			known[name] = strings.TrimSpace(known[name] + " " + strings.TrimSpace(line))
		}
	}
	for name, reason := range known {
		if strings.TrimSpace(reason) == "" {
			return nil, fmt.Errorf("%s: %q has no reason", file, name)
		}
	}
	return known, nil
}

// validate prints the results as figures in the format of internal/test/verify.
func validate(out io.Writer, o options, all, drawn, survivors []mutant, late int, known map[string]string) error {
	var problems []string
	equivalent := 0
	for _, m := range survivors {
		if known[m.name] != "" {
			equivalent++
			continue
		}
		problems = append(problems, "no test notices "+m.name)
	}
	for name := range known {
		if file, _, _ := strings.Cut(name, " "); !slices.Contains(o.files, file) && !slices.Contains(o.files, path.Dir(file)) {
			continue
		}
		named := func(m mutant) bool { return m.name == name }
		switch {
		case !slices.ContainsFunc(all, named):
			problems = append(problems, "listed, but does not exist: "+name)
		case slices.ContainsFunc(drawn, named) && !slices.ContainsFunc(survivors, named):
			problems = append(problems, "listed, but a test notices it: "+name)
		}
	}
	slices.Sort(problems)
	for _, p := range problems {
		fmt.Fprintln(out, p)
	}
	able := len(drawn) - equivalent
	efficacy := 100.0
	if able > 0 {
		efficacy = float64(100*(len(drawn)-len(survivors))) / float64(able)
	}
	figure := func(what string, got any, target string, ok bool) {
		verdict := "ok"
		if !ok {
			verdict = "MISSED"
		}
		fmt.Fprintf(out, "\nfigure\tmutate\t%s\t%v\t%s\t%s\n", what, got, target, verdict)
	}
	figure("mutants", fmt.Sprintf("%d of %d", len(drawn), len(all)), "", true)
	figure("of which make no difference", equivalent, "", true)
	figure("of which end in a timeout", late, "", true)
	figure("efficacy in percent", fmt.Sprintf("%.1f", efficacy), fmt.Sprintf(">= %d", o.floor), efficacy >= float64(o.floor))
	figure("wrong or missing entries in the list", len(problems), "= 0", len(problems) == 0)
	if len(problems) > 0 || efficacy < float64(o.floor) {
		return fmt.Errorf("%d problems, efficacy %.1f %%", len(problems), efficacy)
	}
	return nil
}

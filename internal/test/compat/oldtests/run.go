// This file runs the tests of a package.

package main

import (
	"bytes"
	"cmp"
	"context"
	"encoding/json"
	"fmt"
	"maps"
	"path/filepath"
	"slices"
	"strings"
)

// verdict is the action with which test2json ends a test. It is empty for a test that has not ended.
type verdict string

const (
	passed  verdict = "pass"
	failed  verdict = "fail"
	skipped verdict = "skip"
)

type outcome struct {
	verdict verdict
	output  string
}

// outcomes has tests and subtests by their full names.
type outcomes map[string]outcome

// result is what has become of a suite.
type result struct {
	suite
	omitted  omissions
	compiled []string // the top-level tests
	outcomes outcomes
	flaky    outcomes // the first try of the tests that have passed only the second
}

func (s suite) run(ctx context.Context, tree string, accepted []acceptance) (r result, err error) {
	r.suite = s
	p := program{dir: filepath.Join(tree, s.dir), path: filepath.Join(tree, filepath.Base(s.dir)+".test")}
	if r.omitted, err = compile(ctx, p.dir, p.path); err != nil {
		return r, err
	}
	if r.compiled, err = p.list(ctx, "."); err != nil {
		return r, err
	}
	chosen, err := p.list(ctx, cmp.Or(s.only, "."))
	if err != nil {
		return r, err
	}
	if len(chosen) == 0 && len(r.omitted.tests) == 0 {
		return r, fmt.Errorf("no test matches %q", s.only)
	}
	if r.outcomes, err = p.run(ctx, chosen); err != nil {
		return r, err
	}

	// Nobody can mend a released test that depends on the load of the computer, so a new failure has to repeat.
	suspects := r.outcomes.unaccepted(accepted)
	again, err := p.run(ctx, suspects)
	if err != nil {
		return r, err
	}
	confirmed := again.unaccepted(accepted)
	r.flaky = maps.Clone(r.outcomes)
	maps.DeleteFunc(r.flaky, func(name string, _ outcome) bool {
		return !slices.Contains(suspects, topLevel(name)) || slices.Contains(confirmed, topLevel(name))
	})
	maps.DeleteFunc(r.outcomes, func(name string, _ outcome) bool { return slices.Contains(suspects, topLevel(name)) })
	maps.Copy(r.outcomes, again)
	return r, nil
}

func topLevel(name string) string {
	top, _, _ := strings.Cut(name, "/")
	return top
}

// failures returns the innermost tests that have failed.
func (all outcomes) failures() []string {
	var names []string
	for name, o := range all {
		if o.verdict == failed {
			names = append(names, name)
		}
	}
	return slices.DeleteFunc(slices.Sorted(slices.Values(names)), func(parent string) bool {
		return slices.ContainsFunc(names, func(name string) bool { return strings.HasPrefix(name, parent+"/") })
	})
}

// unaccepted returns the top-level tests with a failure that no line accepts.
func (all outcomes) unaccepted(accepted []acceptance) (tests []string) {
	for _, name := range all.failures() {
		if !accepts(accepted, name) {
			tests = append(tests, topLevel(name))
		}
	}
	return slices.Compact(tests)
}

// program is a test binary and the directory of its package.
type program struct{ dir, path string }

func (p program) list(ctx context.Context, pattern string) ([]string, error) {
	out, err := output(ctx, p.dir, p.path, "-test.list", pattern)
	return slices.DeleteFunc(strings.Split(string(out), "\n"), func(line string) bool { return !testName.MatchString(line) }), err
}

// run gives each of the tests a verdict. A panic ends the program, so the tests without one run again in two halves,
// until the one that panics is alone.
func (p program) run(ctx context.Context, tests []string) (outcomes, error) {
	if len(tests) == 0 {
		return outcomes{}, nil
	}
	events, exit := output(ctx, p.dir, "go", "tool", "test2json", p.path, "-test.v=test2json", "-test.timeout=20m", "-test.parallel=8",
		"-test.run=^("+strings.Join(tests, "|")+")$")
	all, err := parseEvents(events)
	if err = cmp.Or(ctx.Err(), err); err != nil {
		return nil, err
	}
	rest := all[""].output
	delete(all, "")
	open := slices.DeleteFunc(slices.Clone(tests), func(name string) bool { return all[name].verdict != "" })
	if len(open) == 0 {
		if exit != nil && len(all.failures()) == 0 {
			return nil, fmt.Errorf("%w%s", exit, rest)
		}
		return all, nil
	}
	if len(tests) == 1 {
		for _, name := range slices.Sorted(maps.Keys(all)) {
			rest += all[name].output
		}
		return outcomes{tests[0]: {failed, rest}}, nil
	}
	for half := range slices.Chunk(open, (len(open)+1)/2) {
		more, err := p.run(ctx, half)
		if err != nil {
			return nil, err
		}
		maps.Copy(all, more)
	}
	return all, nil
}

// parseEvents reads the output of test2json. What belongs to no test has the name "".
func parseEvents(events []byte) (outcomes, error) {
	verdicts, texts := map[string]verdict{}, map[string][]byte{}
	for line := range bytes.Lines(events) {
		var event struct{ Action, Test, Output string }
		if err := json.Unmarshal(line, &event); err != nil {
			return nil, err
		}
		texts[event.Test] = append(texts[event.Test], event.Output...)
		if v := verdict(event.Action); v == passed || v == failed || v == skipped {
			verdicts[event.Test] = v
		}
	}
	all := outcomes{}
	for name, text := range texts {
		all[name] = outcome{verdicts[name], string(text)}
	}
	return all, nil
}

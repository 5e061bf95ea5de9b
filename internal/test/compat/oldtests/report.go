// This file compares the result of a suite with the accepted failures.

package main

import (
	"fmt"
	"io"
	"maps"
	"slices"
	"strings"
)

// maxOmittedPercent is how many of its tests a package may lose. Without a limit, one renamed field in a shared
// helper would end the whole check.
const maxOmittedPercent = 25

// tally counts top-level tests.
type tally struct{ passed, failed, skipped, omitted, omittedFiles, problems int }

func (t *tally) add(u tally) {
	*t = tally{t.passed + u.passed, t.failed + u.failed, t.skipped + u.skipped, t.omitted + u.omitted, t.omittedFiles + u.omittedFiles, t.problems + u.problems}
}

func (t tally) String() string {
	return fmt.Sprintf("%d pass, %d fail, %d skip, %d left out in %d files; %d problems", t.passed, t.failed, t.skipped, t.omitted, t.omittedFiles, t.problems)
}

func (r result) report(out io.Writer, accepted []acceptance) tally {
	problems := r.problems(accepted)
	for _, problem := range problems {
		fmt.Fprintln(out, problem)
	}
	for _, name := range r.flaky.failures() {
		if accepts(accepted, name) { // it fails each time, beside a subtest that has failed once
			continue
		}
		fmt.Fprintf(out, "note: %s %s has failed once, and then passed\n%s\n", r.dir, name, excerpt(r.flaky[name].output))
	}
	count := map[verdict]int{}
	for _, name := range r.compiled {
		count[r.outcomes[name].verdict]++
	}
	t := tally{count[passed], count[failed], count[skipped], len(r.omitted.tests), len(r.omitted.files), len(problems)}
	fmt.Fprintf(out, "%s: %v\n", r.dir, t)
	return t
}

func (r result) problems(accepted []acceptance) (problems []string) {
	found := map[string]string{}
	maps.Copy(found, r.omitted.causes)
	limit := maxOmittedPercent
	for _, a := range accepted {
		if percent, ok := a.omittedPercent(); ok {
			limit = percent
			clear(found)
		}
	}
	for _, name := range r.outcomes.failures() {
		found[name] = r.outcomes[name].output
	}
	names := slices.Sorted(maps.Keys(found))
	for _, name := range names {
		if !accepts(accepted, name) {
			problems = append(problems, fmt.Sprintf("not accepted: %s %s\n%s", r.dir, name, excerpt(found[name])))
		}
	}
	for _, a := range accepted {
		isNeeded := slices.ContainsFunc(names, a.covers) || r.hasPassedOver(a)
		if _, ok := a.omittedPercent(); ok {
			isNeeded = r.hasLostMoreThan(maxOmittedPercent)
		}
		if !isNeeded {
			problems = append(problems, fmt.Sprintf("stale line: %s %s does not fail", r.dir, a))
		}
	}
	if r.hasLostMoreThan(limit) {
		problems = append(problems, fmt.Sprintf("%s has lost more than %d%% of its tests: declare the old names in %s/%[1]s/bridge_test.go", r.dir, limit, bridgesDir))
	}
	return problems
}

func (r result) hasLostMoreThan(percent int) bool {
	lost := len(r.omitted.tests)
	return lost*100 > (lost+len(r.compiled))*percent
}

// hasPassedOver reports whether the test of a line exists, but was not chosen or has skipped itself.
func (r result) hasPassedOver(a acceptance) bool {
	top := topLevel(string(a))
	if o, ran := r.outcomes[top]; ran {
		return o.verdict == skipped || r.outcomes[string(a)].verdict == skipped
	}
	return slices.Contains(r.compiled, top)
}

// excerpt indents the first and the last lines of a text.
func excerpt(text string) string {
	const kept = 20
	lines := strings.Split(strings.TrimSpace(text), "\n")
	if len(lines) > 2*kept {
		lines = slices.Replace(lines, kept, len(lines)-kept, "...")
	}
	return "\t" + strings.Join(lines, "\n\t")
}

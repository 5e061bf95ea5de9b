// Package verify gives tests a full form that takes minutes, and collects
// figures about what they covered.
//
// The normal test run uses the short form. `make verify` runs the full forms,
// prints all figures as a table, and fails if one misses its target.
package verify

import (
	"flag"
	"fmt"
	"strconv"
	"strings"
	"testing"
)

var full = flag.Bool("verify", false, "run the full forms of the tests, which take minutes, and print their figures")

var seed = flag.Uint64("verify.seed", 1, "seed of the tests that use internal/test/verify")

// Full reports whether to run the full form of a test.
func Full() bool { return *full }

// Seed returns the seed for tests that draw without rapid. Only `make hunt`
// changes it.
func Seed() uint64 { return *seed }

// Slow keeps a test out of a plain go test. Call it if the test needs more than about half a second of CPU time.
// The test runs with the build tag proof, as in CI, and whenever -run chooses it.
func Slow(t testing.TB) {
	t.Helper()
	if !Proof && flag.Lookup("test.run").Value.String() == "" {
		t.Skip("it is slow: choose it with -run, or run make test-all")
	}
}

// NotWithRace skips a slow test of one goroutine under the race detector, which
// finds nothing in it.
func NotWithRace(t testing.TB) {
	t.Helper()
	if Race {
		t.Skip("one goroutine has no races; make test-all runs this test")
	}
}

// Target returns the first number in the full form of a test and the second in
// its short form.
func Target[N any](full, short N) N {
	if Full() {
		return full
	}
	return short
}

// Checks sets the number of checks of a rapid property, unless the command line sets it.
// The number is global, so a test that calls Checks must not be parallel.
func Checks(t testing.TB, n int) {
	t.Helper()
	checks, given := flag.Lookup("rapid.checks"), false
	flag.Visit(func(f *flag.Flag) { given = given || f == checks })
	if given {
		return
	}
	before := checks.Value.String()
	set := func(value string) {
		if err := checks.Value.Set(value); err != nil {
			t.Fatal(err)
		}
	}
	set(strconv.Itoa(n))
	t.Cleanup(func() { set(before) })
}

// Mark begins a line with a figure. Its fields are separated by tabs: name of
// the test, what was counted, the number, the target, and "ok" or "MISSED".
const Mark = "figure\t"

// AtLeast reports a figure and fails the test if it is below its target.
func AtLeast[N int | uint64 | float64](t testing.TB, what string, got, target N) {
	t.Helper()
	report(t, what, got, fmt.Sprintf(">= %v", target), got >= target)
}

// AtMost reports a figure and fails the test if it is above its target.
func AtMost[N int | uint64 | float64](t testing.TB, what string, got, target N) {
	t.Helper()
	report(t, what, got, fmt.Sprintf("<= %v", target), got <= target)
}

// Exactly reports a figure and fails the test if it is not its target.
func Exactly[N int | uint64 | float64](t testing.TB, what string, got, target N) {
	t.Helper()
	report(t, what, got, fmt.Sprintf("= %v", target), got == target)
}

// Note reports a figure without a target.
func Note(t testing.TB, what string, got any) {
	t.Helper()
	report(t, what, got, "", true)
}

func report(t testing.TB, what string, got any, target string, ok bool) {
	t.Helper()
	verdict := "ok"
	if !ok {
		verdict = "MISSED"
		t.Errorf("%s is %v, wanted %s", what, got, target)
	}
	if Full() { // start a new line, because other output may have left one open
		fmt.Println("\n" + Mark + strings.Join([]string{t.Name(), what, fmt.Sprint(got), target, verdict}, "\t"))
	}
}

package main

import (
	"os"
	"regexp"
	"slices"
	"strings"
	"testing"
)

// suite is what the tests below see of this binary when they run it. SUITE chooses its form.
func suite(t *testing.T) string {
	form := os.Getenv("SUITE")
	if form == "" {
		t.Skip("another test runs this one")
	}
	return form
}

func onlyIfSlow(t *testing.T) {
	if suite(t) != "slow" {
		t.Skip("it is slow")
	}
}

func TestSuiteFast(t *testing.T) {
	if suite(t) == "broken" {
		t.Error("it is broken")
	}
}

func TestSuiteFastAndSlow(t *testing.T) {
	t.Run("fast", func(t *testing.T) { suite(t) })
	t.Run("slow", onlyIfSlow)
}

func TestSuiteSlow(t *testing.T) { onlyIfSlow(t) }
func TestSuiteLong(t *testing.T) { onlyIfSlow(t) }

// expectSlowRun runs the slow form without TestSuiteLong, and checks which tests have run.
func expectSlowRun(t *testing.T, dir string, want ...string) {
	t.Helper()
	t.Setenv("SUITE", "slow")
	var out strings.Builder
	if err := skip(&out, dir, []string{os.Args[0], "-test.run=^TestSuite", "-test.skip=Long", "-test.v"}); err != nil {
		t.Fatal(err, &out)
	}
	if got := names(regexp.MustCompile(`(?m)^=== RUN +TestSuite(\w+)$`), out.String()); !slices.Equal(got, want) {
		t.Errorf("the tests %q ran, wanted %q", got, want)
	}
}

func TestOnlyCompleteTestsOfTheSamePackageAreLeftOut(t *testing.T) {
	dir := t.TempDir()
	expectSlowRun(t, dir, "Fast", "FastAndSlow", "Slow")

	t.Setenv("SUITE", "fast")
	var out strings.Builder
	if err := record(&out, dir, []string{os.Args[0], "-test.run=^TestSuite"}); err != nil {
		t.Fatal(err, &out)
	}
	expectSlowRun(t, dir, "FastAndSlow", "Slow")

	t.Chdir(t.TempDir())
	expectSlowRun(t, dir, "Fast", "FastAndSlow", "Slow")
}

func TestAFailureIsShownAndFailsTheRun(t *testing.T) {
	t.Setenv("SUITE", "broken")
	dir, command := t.TempDir(), []string{os.Args[0], "-test.run=^TestSuite"}
	var first, second strings.Builder
	if err := record(&first, dir, command); err == nil || !strings.Contains(first.String(), "it is broken") {
		t.Errorf("record returned %v after\n%s", err, &first)
	}
	if err := skip(&second, dir, command); err == nil || !strings.Contains(second.String(), "it is broken") {
		t.Errorf("skip returned %v after\n%s", err, &second)
	}
}

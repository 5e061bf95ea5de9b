// Package outcomes checks that programs fare no worse with the checkout than with a release. outcomes.sh builds it
// against both, and both builds play the same stories. It is a test binary because time is virtual in those.
// README.md explains how to run it and what to do about a failure.
//
// This file has the tests that outcomes.sh runs.
package outcomes

import (
	"flag"
	"fmt"
	"log"
	"os"
	"path/filepath"
	"slices"
	"testing"
)

var (
	releaseName   = flag.String("release", "", "the name of the release in the lists")
	releaseBuild  = flag.String("release-build", "", "this program, built against the release")
	releaseCache  = flag.String("release-cache", "", "the file that keeps the outcomes of that build")
	checkoutCache = flag.String("cache", "", "the file that keeps the outcomes of this build")
	listDir       = flag.String("lists", ".", "the directory of families.txt, trades.txt and open.txt")
	seedRange     = flag.String("seeds", "1-300", "the first and the last seed of the random stories")
	chosenFamily  = flag.String("family", "", "the traits for TestFamily")
	chosenStory   = flag.String("story", "", "the seed and the traits for TestStory")
)

// TestOutcomes plays the families that were ever reported, and then random stories.
func TestOutcomes(t *testing.T) {
	var first, last int
	if _, err := fmt.Sscanf(*seedRange, "%d-%d", &first, &last); err != nil || first < 1 || last < first {
		t.Fatalf("the seeds are a range such as 1-300, not %q", *seedRange)
	}
	var stories []story
	for seed := first; seed <= last; seed++ {
		stories = append(stories, drawStory(seed))
	}

	s, open := startSearch(t)
	for _, f := range readList(t, "families.txt", parseFamily) {
		s.checkFamily(f)
	}
	worse, better := s.checkStories(stories)
	t.Logf("of %d stories, %d end worse than with %s in some measure, and %d only better", len(stories), worse, *releaseName, better)
	for _, e := range open {
		t.Logf("note: OPEN against %s, %q: %s Stories that show it: %d.", e.release, e.pattern, e.reason, len(s.excused[e]))
	}
	report(t, s)
}

// TestFamily judges one family, and prints how each of its stories differs.
func TestFamily(t *testing.T) {
	f, err := parseFamily(*chosenFamily)
	must(t, err)
	s, _ := startSearch(t)
	for i := range mostStories {
		st := trialStory(f, i)
		before, after := s.play(st, firstRound)
		if before == nil {
			t.Fatalf("%s lacks a kind of group of this family", *releaseName)
		}
		t.Logf("note: story %2d, %q: worse [%s], better [%s]", i+1, st,
			describeChange(before, after, worseMeasures(before, after)), describeChange(before, after, worseMeasures(after, before)))
	}
	s.checkFamily(f)
	report(t, s)
}

// TestStory prints the timeline and the outcome of one story in this build.
func TestStory(t *testing.T) {
	s, err := parseStory(*chosenStory)
	must(t, err)
	log.SetOutput(os.Stdout) // the library's warnings belong in the timeline
	log.SetFlags(log.Ltime | log.LUTC)
	o := play(t, s, os.Stdout)
	if o == nil {
		t.Fatal("this build lacks a kind of group of the story")
	}
	fmt.Printf("outcome: %.0f jobs", o[jobs])
	for _, m := range allMeasures() {
		fmt.Printf(", %s %.0f", m, o[m])
	}
	fmt.Println()
}

// startSearch starts both builds. It also returns the excuses of open.txt that apply to the release.
func startSearch(t *testing.T) (s *search, open []*excuse) {
	readExcuses := func(name string) []*excuse {
		return slices.DeleteFunc(readList(t, name, parseExcuse), func(e *excuse) bool { return e.release != *releaseName })
	}
	trades, open := readExcuses("trades.txt"), readExcuses("open.txt")
	self, err := os.Executable()
	must(t, err)
	release, checkout := startBuild(t, *releaseBuild, *releaseCache), startBuild(t, self, *checkoutCache)
	return newSearch(playBoth(t, release, checkout), slices.Concat(trades, open)), open
}

func report(t *testing.T, s *search) {
	for _, e := range s.excuses {
		t.Logf("used: %s | %s | %s | %d stories", e.release, e.pattern, s.largest[e].describe(allMeasures()), len(s.excused[e]))
	}
	for _, r := range s.regressions {
		t.Errorf("WORSE %v", r)
	}
}

func readList[T any](t *testing.T, name string, parse func(line string) (T, error)) []T {
	text, err := os.ReadFile(filepath.Join(*listDir, name))
	must(t, err)
	list, err := parseList(string(text), parse)
	if err != nil {
		t.Fatalf("%s: %v", name, err)
	}
	return list
}

func must(t *testing.T, err error) {
	t.Helper()
	if err != nil {
		t.Fatal(err)
	}
}

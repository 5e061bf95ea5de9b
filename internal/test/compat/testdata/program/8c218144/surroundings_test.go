// This file compares what a command can observe under both builds. All of that is an interface, whether or not the manual
// mentions it: a program that calls fsync on its output fails once that is a pipe.

package compat

import (
	"cmp"
	_ "embed"
	"fmt"
	"maps"
	"os"
	"path/filepath"
	"regexp"
	"slices"
	"strings"
	"sync"
	"syscall"
	"testing"
)

//go:embed observer.sh
var observerScript string

//go:embed changed-surroundings.txt
var changedSurroundings string

// observedFile has a group for each way to stop a command. In version 1, that of the drain is a plain agent of phonehome.
const observedFile = labHead + `  drain: {count: 1, command: [observer, stays]}
  restart: {count: 1, command: [observer, exits], healthCommand: ["true"], env: {lower: case}, secretFiles: {TOKEN: secret}}
  retry: {task: {maxDuration: 1h}, count: 1, command: [observer, exits]}
  checked: {count: 1, membership: quorum, command: [observer, idle], healthCommand: [observer, hangs, check]}
`

// slowGroups are left out of the short form. A change command, for example, has a whole minute.
const slowGroups = `  shutdown: {task: {maxDuration: 1h}, count: 1, command: [observer, shuts_down]}
  round: {count: 2, membership: gang, command: [observer, ranks]}
  proxy: {count: 1, needs: [peer], command: [observer, idle], changeCommand: [observer, hangs, change]}
  peer: {count: 1, command: [observer, idle]}
`

var observesAll = os.Getenv("SHORT") == ""

// observations has entries such as "check, variable HOME" and "after restart, daemon".
type observations map[string]string

func TestSurroundings(t *testing.T) {
	versions := []int{1, 3} // the scripts have the same rules in versions 1 and 2
	if observesAll {
		versions = []int{1, 2, 3}
	}
	for _, version := range versions {
		t.Run(fmt.Sprint("version ", version), func(t *testing.T) {
			if !observesAll { // each machine scans the processes of all others, so more would overload a small computer
				t.Parallel()
			}
			if status, _, errs := newObservedSite(t, version).try(*oldService, "check"); version == 3 && status != 0 && strings.Contains(errs, "version") {
				t.Skip("the release lacks this version:", errs)
			}
			var was, is observations
			var builds sync.WaitGroup
			builds.Go(func() {
				t.Run("release", func(t *testing.T) { was = newObservedSite(t, version).observe(*oldService) })
			})
			builds.Go(func() {
				t.Run("checkout", func(t *testing.T) { is = newObservedSite(t, version).observe(*newService) })
			})
			if builds.Wait(); !t.Failed() {
				compareObservations(t, version, was, is)
			}
		})
	}
}

func compareObservations(t *testing.T, version int, was, is observations) {
	var accepted []*regexp.Regexp
	for line := range strings.SplitSeq(changedSurroundings, "\n") {
		if line != "" && line[0] != '#' {
			accepted = append(accepted, regexp.MustCompile("^(?:"+line+")$"))
		}
	}
	both := maps.Clone(was)
	maps.Copy(both, is)
	for _, name := range slices.Sorted(maps.Keys(both)) {
		change := fmt.Sprintf("version %d, %s: %s -> %s", version, name, cmp.Or(was[name], "none"), cmp.Or(is[name], "none"))
		if was[name] != is[name] && !slices.ContainsFunc(accepted, func(r *regexp.Regexp) bool { return r.MatchString(change) }) {
			t.Error(change)
		}
	}
}

type observedSite struct{ *site }

func newObservedSite(t *testing.T, version int) observedSite {
	s := observedSite{newSite(t)}
	s.write("bin/observer", observerScript)
	s.write("bin/systemctl", "#!/bin/sh\nrm \"$HOME/stopping\" && echo stopping\n")
	s.write("secret", "secret\n")
	must(t, os.Mkdir(s.dir+"/seen", 0o700))
	must(t, syscall.Mkfifo(s.dir+"/seen/never", 0o600))
	file := fmt.Sprintf("version: %d\n%s", version, observedFile)
	if observesAll {
		file += slowGroups
	}
	s.configure(file)
	if version >= 3 {
		s.edit("env:", "setup: [observer, describe, setup], env:")
	}
	return s
}

// observe plays all stops with one build.
func (s observedSite) observe(program string) observations {
	s.start(program)
	s.await("the command to drain runs", func() bool { return s.has("seen/drain/begun") })
	s.awaitReady(program, "drain")
	s.expect(0, program, "drain drain-0")
	stops := []string{"drain", "restart", "retry", "check timeout"}
	if observesAll {
		s.awaitReady(program, "proxy")
		s.expect(0, program, "drain peer-0")
		stops = append(stops, "shutdown", "round", "change timeout")
	}
	for _, kind := range witnessKinds { // the next machine may come first
		s.await("the drained machine is gone", func() bool { return s.fateOf("drain/"+kind) != runsOn })
	}
	for _, stop := range stops {
		s.await("the "+stop+" is over", func() bool { return s.has("seen/" + stop + "/over") })
	}
	seen := s.readFacts()
	for _, stop := range stops {
		for _, kind := range witnessKinds {
			seen["after "+stop+", "+kind] = s.fateOf(stop + "/" + kind)
		}
	}
	s.assert(seen["after restart, child"] == getsSIGTERM && seen["after check timeout, child"] == isKilled, "the witnesses tell the signals apart")
	delete(seen, "after drain, daemon") // the manual leaves open whether a drain sees it
	return seen
}

// witnessKinds are named after what they do not share with the command. A daemon has lost its parent too.
var witnessKinds = []string{"child", "process group", "session", "daemon"}

// The fates of a witness.
const (
	runsOn      = "runs on"
	getsSIGTERM = "gets SIGTERM"
	isKilled    = "is killed"
)

func (s observedSite) fateOf(witness string) string {
	pid := strings.TrimSpace(string(read(s.t, s.dir+"/seen/"+witness+".pid")))
	words, err := os.ReadFile("/proc/" + pid + "/cmdline") // a zombie has none
	switch {
	case s.has("seen/" + witness + ".term"):
		return getsSIGTERM
	case err == nil && strings.Contains(string(words), witness):
		return runsOn
	}
	return isKilled
}

// accidents are the parts of a fact that differ between two runs of one build.
var accidents = []struct {
	pattern *regexp.Regexp
	name    string
}{
	{regexp.MustCompile(`SITE/provisiond.state/machines/here/[^/]+`), "MACHINE"},
	{regexp.MustCompile(`127(\.\d+){3}(:\d+)?`), "ADDRESS"},
	{regexp.MustCompile(`^((?:limit on (?:file locks|resident set) |variable SWACTOR_ATTEMPT): *)\d+`), "${1}NUMBER"},
}

func (s observedSite) readFacts() observations {
	paths, err := filepath.Glob(s.dir + "/seen/*.facts")
	must(s.t, err)
	seen := observations{}
	for _, path := range paths {
		role := strings.TrimSuffix(filepath.Base(path), ".facts")
		for line := range strings.Lines(strings.ReplaceAll(string(read(s.t, path)), s.dir, "SITE")) {
			line = strings.Join(strings.Fields(line), " ")
			for _, a := range accidents {
				line = a.pattern.ReplaceAllString(line, a.name)
			}
			name, value, _ := strings.Cut(line, ":")
			seen[role+", "+strings.TrimSpace(name)] = cmp.Or(strings.TrimSpace(value), "empty")
		}
	}
	for _, fact := range []string{"variable PATH", "directory", "limit on open files", "descriptor 1"} {
		s.assert(seen["check, "+fact] != "" && seen["command of retry, "+fact] != "", "the observer has noted its "+fact)
	}
	return seen
}

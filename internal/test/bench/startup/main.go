//go:build linux

// Startup measures how soon the examples of "provisiond init" are up on local machines, how long a teardown takes, and how
// soon a gang runs again after a crash. It uses only the service's commands and the list of processes, so it also runs against
// another build.
//
//	make bench ONLY=startup
//	make bench ONLY=startup BENCHFLAGS='-examples gang -runs 1'
//
// It prints the medians as a table, and exits with 1 if one of them misses its target. These are wall times, so run
// it on an idle computer. A machine that replaces another takes longer than these first ones, because its command has
// to run for 5 seconds before its first check.
//
// With -changes it measures changes of a program instead, as "make bench ONLY=programs" does.
package main

import (
	"context"
	"errors"
	"flag"
	"fmt"
	"log"
	"os"
	"os/signal"
	"path/filepath"
	"slices"
	"strings"
	"syscall"
	"time"
)

// story is one row of the table.
type story struct {
	example, what string
	machines      int
	target        time.Duration
	measure       func(*cluster, context.Context) (time.Duration, error)
}

var stories = []story{
	{"head-and-workers", "a head and three workers are up", 4, 6 * time.Second, (*cluster).comeUp},
	{"head-and-workers", "they are torn down", 4, 10 * time.Second, (*cluster).tearDown},
	{"etcd", "three members of etcd and their client are up", 4, 10 * time.Second, (*cluster).comeUp},
	{"gang", "from a rank's crash until all four ranks run again", 4, 3 * time.Second, (*cluster).recoverFromCrash},
}

func main() {
	log.SetFlags(log.Ltime)
	if err := benchmark(); err != nil {
		log.Fatal(err)
	}
}

func benchmark() error {
	path := flag.String("provisiond", "bin/provisiond", "the path of the program to measure")
	examples := flag.String("examples", "head-and-workers,etcd,gang", "the examples to run")
	changed := flag.String("changes", "", "measure these changes of a program instead: some of quorum,single,task")
	runs := flag.Int("runs", 5, "how often to run each")
	short := flag.Bool("short", false, "one run without limits on its time, to check that everything runs")
	flag.Parse()
	if *short {
		*runs = 1
	}
	binary, err := filepath.Abs(*path)
	if err != nil {
		return err
	}
	if *runs < 1 {
		return errors.New("-runs must be positive")
	}
	var chosen []story
	for name := range strings.SplitSeq(*examples, ",") {
		ofExample := slices.DeleteFunc(slices.Clone(stories), func(s story) bool { return s.example != name })
		if len(ofExample) == 0 {
			return fmt.Errorf("-examples: %q is not head-and-workers, etcd or gang", name)
		}
		chosen = append(chosen, ofExample...)
	}

	ctx, stop := signal.NotifyContext(context.Background(), os.Interrupt, syscall.SIGTERM)
	defer stop()
	if *changed != "" {
		return measureChanges(ctx, binary, strings.Split(*changed, ","), *runs, *short)
	}
	table := "| on local machines | median | least to most | target |\n|---|---|---|---|\n"
	var missed []error
	for _, s := range chosen {
		times := make([]time.Duration, *runs)
		for i := range times {
			if times[i], err = play(ctx, binary, s); err != nil {
				return fmt.Errorf("%s: %w", s.example, err)
			}
			log.Printf("%s: %.1f s", s.example, times[i].Seconds())
		}
		slices.Sort(times)
		median := times[len(times)/2]
		table += fmt.Sprintf("| %s | %.1f s | %.1f to %.1f s | %.0f s |\n",
			s.what, median.Seconds(), times[0].Seconds(), times[len(times)-1].Seconds(), s.target.Seconds())
		if median > s.target && !*short {
			missed = append(missed, fmt.Errorf("%s misses its target", s.example))
		}
	}
	fmt.Print(table)
	return errors.Join(missed...)
}

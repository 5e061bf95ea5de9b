//go:build linux

// Fleet measures a provisiond binary with many machines. It plays the provider, the machines and Gitea on the
// loopback interface, and uses only the service's file, commands and protocols.
//
//	make bench ONLY=service
//	make bench ONLY=service BENCHFLAGS='-machines 100,1000 -kinds jobs -page-time 400ms'
//	make bench ONLY=service BENCHFLAGS='-machines 200 -kinds fixed,checked'
//
// It logs each phase, prints the figures as a table, and exits with 1 if one of them misses its target. The targets
// are counts and ratios of CPU time, because wall time says little on a shared computer.
//
// All times are the CPU time of the service, without the provider's program. Half of it goes into TLS handshakes. Each row
// is one run, with a steady phase of 30 s, and the simulation shares the two cores with the service. A teardown of 5,000
// machines with jobs overloads those cores, so some machines have to repeat a report.
//
// The benchmark fails if ten times the machines cost more than 15 times the CPU time, or a further machine more than 100 kB.
// It also fails if a steady fixed fleet writes to the disk, a reload refuses a report, a longer queue takes more requests,
// or a machine is rented in vain or left behind.
// One run gives the service a third of the CPU time that it needs, and checks that it still rents and answers status.
//
// The kind shipped belongs to "make bench ONLY=programs". It fails if a steady machine with a program costs more than 1.1
// times as much as one without, or if a deploy delays a report or takes more memory than four times its archive.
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
	"strconv"
	"strings"
	"syscall"
	"time"
)

// kind is the story of a run.
type kind string

const (
	fixed    kind = "fixed"    // a group with a count
	checked  kind = "checked"  // the same group with a healthCommand
	booted   kind = "booted"   // the fixed group without a program, so that its command is a part of its boot
	shipped  kind = "shipped"  // the fixed group with files, which then grow to 32 MiB
	jobs     kind = "jobs"     // a single-use runner for each job
	overload kind = "overload" // likewise, but the service gets less CPU time than the reports need
)

var allKinds = []kind{fixed, checked, booted, shipped, jobs, overload}

func (k kind) hasJobs() bool { return k == jobs || k == overload }

// settings are the flags.
type settings struct {
	binary, dir string
	sizes       []int // ascending
	kinds       []kind
	fault       fault
	webhook     bool

	interval, bootTime, createTime, jobTime, pageTime, patience time.Duration
}

func main() {
	log.SetFlags(log.Ltime)
	var err error
	if len(os.Args) == 4 && os.Args[1] == "provider" {
		err = callCloud(os.Args[2], os.Args[3])
	} else {
		err = benchmark()
	}
	if err != nil {
		log.Fatal(err)
	}
}

func parseFlags() (s settings, err error) {
	flag.StringVar(&s.binary, "provisiond", "bin/provisiond", "the path of the program to measure")
	flag.StringVar(&s.dir, "dir", "", "keep the state and the log of each run below this directory")
	sizes := flag.String("machines", "100,1000,5000", "the sizes of the fleet")
	kinds := flag.String("kinds", "fixed,checked,jobs,overload", "the runs to make; all but fixed and jobs run only at the middle size")
	flag.StringVar((*string)(&s.fault), "fault", "", fmt.Sprint("what happens to the first create, one of ", faults))
	flag.BoolVar(&s.webhook, "webhook", true, "send an event when jobs are queued")
	flag.DurationVar(&s.interval, "interval", 10*time.Second, "the time between two reports; the steady fleet is measured for three")
	flag.DurationVar(&s.bootTime, "boot", 5*time.Second, "the least time that a machine boots; the most is one interval longer")
	flag.DurationVar(&s.createTime, "create", 0, "how long a create takes")
	flag.DurationVar(&s.jobTime, "job", 10*time.Minute, "how long a job takes")
	flag.DurationVar(&s.pageTime, "page-time", 0, "how long Gitea takes for a page of a list")
	flag.DurationVar(&s.patience, "patience", 45*time.Minute, "how long a phase may take")
	flag.Parse()
	for text := range strings.SplitSeq(*sizes, ",") {
		size, err := strconv.Atoi(text)
		if err != nil || size < 1 {
			return s, fmt.Errorf("-machines: %q is not a positive number", text)
		}
		s.sizes = append(s.sizes, size)
	}
	slices.Sort(s.sizes)
	s.sizes = slices.Compact(s.sizes)
	for text := range strings.SplitSeq(*kinds, ",") {
		if !slices.Contains(allKinds, kind(text)) {
			return s, fmt.Errorf("-kinds: %q is none of %v", text, allKinds)
		}
		s.kinds = append(s.kinds, kind(text))
	}
	switch {
	case s.fault != "" && !slices.Contains(faults, s.fault):
		return s, fmt.Errorf("-fault: %q is none of %v", s.fault, faults)
	case s.interval <= 0 || s.jobTime < time.Second:
		return s, errors.New("-interval must be positive, and -job at least 1s")
	}
	s.binary, err = filepath.Abs(s.binary)
	return s, err
}

func benchmark() error {
	s, err := parseFlags()
	if err != nil {
		return err
	}
	ctx, stop := signal.NotifyContext(context.Background(), os.Interrupt, syscall.SIGTERM)
	defer stop()
	var results []result
	for i, size := range s.sizes {
		for _, kind := range s.kinds {
			if kind != fixed && kind != jobs && i != len(s.sizes)/2 {
				continue
			}
			r, err := measure(ctx, s, kind, size)
			if err != nil {
				printFigures(os.Stdout, results)
				return fmt.Errorf("%v: %w", r, err)
			}
			results = append(results, r)
		}
	}
	printFigures(os.Stdout, results)
	return printVerdicts(os.Stdout, judge(results))
}

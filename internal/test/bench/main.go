// Command bench runs the benchmarks of the library and compares the results with
// their limits. `make bench ONLY=scale`, `make bench ONLY=stack` and `make bench ONLY=peers` call it
// from the root of the repository.
//
// It runs every subject in its own process on one core, for several rounds. It
// measures CPU time. Shared machines change their speed, so absolute times are
// only recorded. The limits apply to the medians of the ratios and exponents of
// single rounds.
package main

import (
	"flag"
	"fmt"
	"os"
	"os/exec"
	"path/filepath"
	"strings"
	"time"
)

func main() {
	var c config
	flag.IntVar(&c.rounds, "rounds", 5, "how often each subject runs")
	flag.BoolVar(&c.short, "short", false, "few nodes and one round, to check that everything runs")
	flag.BoolVar(&c.peers, "peers", false, "compare with the peers in internal/test/bench/peers instead")
	flag.BoolVar(&c.stack, "stack", false, "measure the whole stack in internal/test/e2e/stack instead")
	flag.BoolVar(&c.write, "write", false, "write the results to internal/test/bench/RESULTS.md")
	flag.Parse()
	if err := run(c); err != nil {
		fmt.Fprintln(os.Stderr, "bench:", err)
		os.Exit(1)
	}
}

type config struct {
	rounds                     int
	short, peers, stack, write bool
}

const resultsFile = "internal/test/bench/RESULTS.md"

func run(c config) error {
	if c.rounds < 1 {
		return fmt.Errorf("-rounds is %d, must be positive", c.rounds)
	}
	if c.short && c.write {
		return fmt.Errorf("-write cannot be used with -short")
	}
	if c.peers && c.stack {
		return fmt.Errorf("-peers cannot be used with -stack")
	}
	sizes, stackSize, rounds := []int{1_000, 10_000, 100_000, 1_000_000}, 1_000, c.rounds
	if c.short {
		sizes, stackSize, rounds = sizes[:2], 100, 1
	}
	dir, err := os.MkdirTemp("", "bench")
	if err != nil {
		return err
	}
	defer os.RemoveAll(dir)

	plan, musts := scalePlan(sizes), scaleMusts(sizes)
	title := "bench-scale"
	if c.peers {
		title = "bench-peers"
		plan, musts = peersPlan(sizes), peersMusts(sizes)
	}
	if c.stack {
		title = "bench-stack"
		plan, musts = stackPlan(stackSize), stackMusts(stackSize)
	}
	began := time.Now()
	measured, err := measureAll(plan, rounds, &builder{dir: dir})
	if err != nil {
		return err
	}
	report := report{
		title: title, at: began, took: time.Since(began), rounds: rounds, short: c.short, machine: thisMachine(),
		measured: measured, verdicts: validate(musts, measured),
	}
	if c.peers {
		if report.machine.versions, err = peerVersions(); err != nil {
			return err
		}
	}
	fmt.Print(report)
	if c.write {
		if err := writeSection(resultsFile, title, report.published()); err != nil {
			return err
		}
	}
	return report.failure()
}

// peerVersions returns the versions of the peers.
func peerVersions() ([]string, error) {
	list := exec.Command("go", "list", "-m", "k8s.io/client-go", "sigs.k8s.io/controller-runtime")
	list.Dir = filepath.FromSlash(peersDir)
	out, err := list.Output()
	if err != nil {
		return nil, fmt.Errorf("listing the versions of the peers: %w", err)
	}
	return strings.Split(strings.TrimSpace(string(out)), "\n"), nil
}

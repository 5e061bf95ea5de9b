package main

import (
	"bytes"
	"fmt"
	"os"
	"os/exec"
	"path/filepath"
	"slices"
	"time"
)

// child is one run of a test binary.
type child struct {
	binary  binary
	pattern string // for -test.bench
	once    bool   // run in the first round only, because the result does not vary
	nodes   int    // if not 0, pattern is for -test.run, and the test has the flag -nodes
}

func (c child) args() []string {
	if c.nodes > 0 {
		return []string{"-test.run", c.pattern, "-nodes", fmt.Sprint(c.nodes)}
	}
	return []string{"-test.run", "^$", "-test.bench", c.pattern, "-test.benchtime", "100ms"}
}

// binary is a package whose tests are built once.
type binary struct {
	dir, pkg string
	tags     string
}

const peersDir = "internal/test/bench/peers"

var (
	ours       = binary{".", ".", "proof"} // the tag lets CI compile these tests only once
	controller = binary{peersDir, "./controller", "peers"}
)

// scalePlan returns the runs of a round. Subjects that are compared run one
// after the other.
func scalePlan(sizes []int) (plan []child) {
	for _, n := range sizes {
		for _, benchmark := range []string{"EventOneAtATime", "ConvergeBatched"} {
			for _, subject := range []string{"floor", "ours"} {
				plan = append(plan, child{binary: ours, pattern: fmt.Sprintf("^Benchmark%s$/^%s$/^N=%d$", benchmark, subject, n)})
			}
		}
		plan = append(plan,
			// These benchmarks share one settled cluster.
			child{binary: ours, pattern: fmt.Sprintf("^Benchmark(SettledFullPass|SettledDrive|Trigger|Snapshot|Converged)$/^N=%d$", n)},
			child{binary: ours, pattern: fmt.Sprintf("^BenchmarkUpdateDesired$/^(same|one-more|groups|to-zero)$/^N=%d$", n)},
			child{binary: ours, pattern: fmt.Sprintf("^BenchmarkUpdateDesired$/^to-zero-floor$/^N=%d$", n)},
			child{binary: ours, pattern: fmt.Sprintf("^BenchmarkWakeOneDue$/^N=%d$", n)},
		)
		if slices.Contains(memorySizes(sizes), n) {
			plan = append(plan,
				child{binary: ours, pattern: fmt.Sprintf("^BenchmarkBytesPerNode$/^small$/^N=%d$", n), once: true},
				child{binary: ours, pattern: fmt.Sprintf("^BenchmarkBytesPerNode$/^rich$/^N=%d$", n), once: true},
			)
		}
	}
	host := hostSize(sizes)
	for _, subject := range []string{"driver", "inline", "goroutines", "host"} {
		plan = append(plan, child{binary: ours, pattern: fmt.Sprintf("^BenchmarkExecutorPath$/^%s$/^N=%d$", subject, host)})
	}
	return append(plan,
		child{binary: ours, pattern: "^BenchmarkChurnBounded$", once: true},
		child{binary: ours, pattern: "^BenchmarkStore$"},
		child{binary: ours, pattern: "^BenchmarkRollout$/^(no-policy|tenth-stand-ins)$"},
		child{binary: ours, pattern: "^BenchmarkMoves$/^keep-stand-ins$"},
	)
}

// peersPlan returns the runs for the comparison with other projects.
func peersPlan(sizes []int) (plan []child) {
	for _, n := range sizes {
		if slices.Contains(peerSizes(sizes), n) {
			plan = append(plan,
				child{binary: ours, pattern: fmt.Sprintf("^BenchmarkEventOneAtATime$/^ours$/^N=%d$", n)},
				child{binary: ours, pattern: fmt.Sprintf("^BenchmarkConvergeBatched$/^ours$/^N=%d$", n)},
			)
			for _, subject := range []string{"workqueue-one-at-a-time", "priority-one-at-a-time", "workqueue-as-they-come", "priority-as-they-come"} {
				plan = append(plan, child{binary: controller, pattern: fmt.Sprintf("^BenchmarkControllerRuntime$/^%s$/^N=%d$", subject, n)})
			}
		}
	}
	return plan
}

// peerSizes returns the sizes at which the peers converge in less than a
// minute.
func peerSizes(sizes []int) []int { return upTo(sizes, 100_000) }

// memorySizes are the two largest, hostSize that of what runs in real time.
func memorySizes(sizes []int) []int { return sizes[len(sizes)-2:] }
func hostSize(sizes []int) int      { return slices.Max(upTo(sizes, 100_000)) }

func upTo(sizes []int, limit int) []int {
	return slices.DeleteFunc(slices.Clone(sizes), func(n int) bool { return n > limit })
}

// builder builds each test binary once.
type builder struct {
	dir   string
	built map[binary]string
}

func (b *builder) path(of binary) (string, error) {
	if path, ok := b.built[of]; ok {
		return path, nil
	}
	path := filepath.Join(b.dir, fmt.Sprintf("bench%d.test", len(b.built)))
	build := exec.Command("go", "test", "-c", "-tags", of.tags, "-o", path, of.pkg)
	build.Dir, build.Stdout, build.Stderr = filepath.FromSlash(of.dir), os.Stderr, os.Stderr
	if err := build.Run(); err != nil {
		return "", fmt.Errorf("building the tests of %s in %s: %w", of.pkg, of.dir, err)
	}
	if b.built == nil {
		b.built = make(map[binary]string)
	}
	b.built[of] = path
	return path, nil
}

// measureAll runs the plan once per round.
func measureAll(plan []child, count int, b *builder) (rounds, error) {
	var all rounds
	for i := range count {
		r, began := round{}, time.Now()
		for _, c := range plan {
			if c.once && i > 0 {
				continue
			}
			path, err := b.path(c.binary)
			if err != nil {
				return nil, err
			}
			if err := r.run(path, c); err != nil {
				return nil, err
			}
		}
		all = append(all, r)
		fmt.Fprintf(os.Stderr, "round %d of %d took %v\n", i+1, count, time.Since(began).Round(time.Second))
	}
	return all, nil
}

// run runs a child. It is an error if the child measures nothing.
func (r round) run(path string, c child) error {
	before := len(r)
	child := exec.Command(path, c.args()...)
	child.Dir = filepath.FromSlash(c.binary.dir)
	child.Env = append(environment(os.Environ()), "GOMAXPROCS=1")
	child.Stderr = os.Stderr
	out, err := child.Output()
	if err == nil {
		err = r.parse(bytes.NewReader(out))
	}
	if err == nil && len(r) == before {
		err = fmt.Errorf("nothing was measured")
	}
	if err != nil {
		return fmt.Errorf("%s: %w\n%s", c.pattern, err, out)
	}
	return nil
}

// environment removes variables that change the behavior of the runtime.
func environment(of []string) []string {
	return slices.DeleteFunc(slices.Clone(of), func(entry string) bool {
		for _, name := range []string{"GOGC=", "GOMEMLIMIT=", "GOMAXPROCS=", "GODEBUG="} {
			if len(entry) >= len(name) && entry[:len(name)] == name {
				return true
			}
		}
		return false
	})
}

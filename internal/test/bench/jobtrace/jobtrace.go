// Package jobtrace reads the traces of jobs that the benchmarks of pools and scalers replay.
//
// # The method of docs/results.md
//
// The GPU tasks are the days 116 to 129 of openb_pod_list_default.csv in
// hkust-adsl/kubernetes-scheduler-simulator, as two weeks of about 1,320 jobs. The page shows one of them.
// Each task gets one machine. Tasks that never ran are left out. So are the 3 to 4% that took more than
// six hours, because they would make every policy look cheap.
//
// The CI jobs are 5,487 GitHub Actions jobs of bitcoin/bitcoin in the 21 days from 2025-09-05, from
// tasks.json.gz in willcl-ark/bitcoin-core-ci-stats, without those that never ran or ran natively on macOS
// or Windows. They last 15 minutes on average. A job that depends on another arrives at its recorded
// time, however long the first one waits in the replay.
//
// A create takes 2 s, a boot 90 s, a destroy 10 s and a commit 2 ms. A stop takes 30 s, of which 10 are
// billed in full; if a provider bills all 30, add 0.02 to the cost. Starts are not throttled, and a
// scaler's agent connects as soon as it has its secret.
package jobtrace

import (
	"cmp"
	"errors"
	"fmt"
	"math"
	"math/rand/v2"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"time"

	"github.com/swactor/provisioning/internal/scaling/sizing"
)

// Usage describes the argument of [Load], for a flag.
const Usage = "a directory or a pattern of CSV files with a header and the columns arrival_s,duration_s"

// Job arrives at some time after the start of its trace.
type Job struct{ At, Took time.Duration }

// Trace has jobs in the order of their arrival.
type Trace struct {
	Name string
	Jobs []Job
}

// Sample returns the first few jobs, which are enough to check that a benchmark runs.
func (t Trace) Sample() Trace { return Trace{t.Name, t.Jobs[:min(len(t.Jobs), 5)]} }

// Load reads the files in a directory, or those that match a pattern. For "" it returns one invented trace.
func Load(pattern string) (traces []Trace, err error) {
	if pattern == "" {
		return []Trace{{"invented arrivals", invent()}}, nil
	}
	if info, err := os.Stat(pattern); err == nil && info.IsDir() {
		pattern = filepath.Join(pattern, "*.csv")
	}
	files, err := filepath.Glob(pattern)
	if err != nil {
		return nil, err
	}
	if len(files) == 0 {
		return nil, fmt.Errorf("no file matches %s", pattern)
	}
	for _, file := range files {
		jobs, err := read(file)
		if err != nil {
			return nil, fmt.Errorf("%s: %w", file, err)
		}
		traces = append(traces, Trace{filepath.Base(file), jobs})
	}
	return traces, nil
}

// read takes times with fractions too.
func read(file string) (jobs []Job, err error) {
	text, err := os.ReadFile(file)
	if err != nil {
		return nil, err
	}
	lines := strings.Split(strings.TrimSpace(string(text)), "\n")
	if len(lines) < 2 {
		return nil, errors.New("it has no jobs")
	}
	seconds := func(s float64) time.Duration { return time.Duration(s * float64(time.Second)) }
	for _, line := range lines[1:] {
		var at, took float64
		if _, err := fmt.Sscanf(line, "%f,%f", &at, &took); err != nil {
			return nil, fmt.Errorf("%q: %w", line, err)
		}
		if !(at >= 0 && took >= 0 && at+took < sizing.LongestJob.Seconds()) {
			return nil, fmt.Errorf("%q is not within a year of the start", line)
		}
		jobs = append(jobs, Job{seconds(at), seconds(took)})
	}
	slices.SortStableFunc(jobs, func(a, b Job) int { return cmp.Compare(a.At, b.At) })
	return jobs, nil
}

// invent returns a week of Poisson arrivals with log-normal durations.
func invent() (jobs []Job) {
	r := rand.New(rand.NewPCG(1, 1))
	for at := time.Duration(0); at < 7*24*time.Hour; at += time.Duration(450*r.ExpFloat64()) * time.Second {
		jobs = append(jobs, Job{at, min(time.Duration(1+1000*math.Exp(1.2*r.NormFloat64()))*time.Second, 5*time.Hour)})
	}
	return jobs
}

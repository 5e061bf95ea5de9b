package main

import (
	"bufio"
	"cmp"
	"errors"
	"fmt"
	"io/fs"
	"maps"
	"math"
	"os"
	"runtime"
	"slices"
	"strconv"
	"strings"
	"time"
)

// report holds everything that is printed: the machine, the verdicts and the
// values.
type report struct {
	title    string
	at       time.Time
	took     time.Duration
	rounds   int
	short    bool
	machine  machine
	measured rounds
	verdicts []verdict
}

type machine struct {
	cpu      string
	cores    int
	system   string
	goes     string   // the version of Go
	versions []string // versions of the peers
}

func thisMachine() machine {
	return machine{cpu: cpuModel(), cores: runtime.NumCPU(), system: runtime.GOOS + "/" + runtime.GOARCH, goes: runtime.Version()}
}

// cpuModel returns the name of the processor, or "unknown CPU".
func cpuModel() string {
	file, err := os.Open("/proc/cpuinfo")
	if err != nil {
		return "unknown CPU"
	}
	defer file.Close()
	for lines := bufio.NewScanner(file); lines.Scan(); {
		if key, value, ok := strings.Cut(lines.Text(), ":"); ok && strings.TrimSpace(key) == "model name" {
			return strings.TrimSpace(value)
		}
	}
	return "unknown CPU"
}

// String returns the whole report as Markdown.
func (r report) String() string { return r.heading() + r.limits() + r.measurements() }

// published returns the report without the limits, for RESULTS.md.
func (r report) published() string { return r.heading() + r.measurements() }

func (r report) heading() string {
	var b strings.Builder
	fmt.Fprintf(&b, "## %s\n\n%s, %s, %d cores, %s, %s", r.title, r.at.UTC().Format("2006-01-02"), r.machine.cpu, r.machine.cores, r.machine.system, r.machine.goes)
	for _, version := range r.machine.versions {
		fmt.Fprintf(&b, ", %s", version)
	}
	fmt.Fprintf(&b, "; %d rounds in %v.\n", r.rounds, r.took.Round(time.Second))
	if r.short {
		b.WriteString("A short run only checks that everything runs. Misses are ignored.\n")
	}
	return b.String()
}

func (r report) limits() string {
	var b strings.Builder
	b.WriteString("\n| benchmark | must | limit | measured | |\n|---|---|---|---|---|\n")
	for _, v := range r.verdicts {
		sign, said := "≤", "pass"
		if v.atLeast {
			sign = "≥"
		}
		if math.IsNaN(v.figure) {
			said = "**not measured**"
		} else if !v.passed() {
			said = "**miss**"
		}
		fmt.Fprintf(&b, "| %s | %s | %s %s | %s | %s |\n", v.benchmark, v.what, sign, figure(v.limit), figure(v.figure), said)
	}
	missed, unmeasured := r.counts()
	fmt.Fprintf(&b, "\n%d of %d reached.\n", len(r.verdicts)-missed-unmeasured, len(r.verdicts))
	return b.String()
}

func (r report) measurements() string {
	var b strings.Builder
	b.WriteString("\n| median of | N | |\n|---|---|---|\n")
	for _, p := range r.points() {
		fmt.Fprintf(&b, "| %s | %s | %s |\n", p.subject, sizeText(p.n), r.figures(p))
	}
	if exponents := r.exponents(); exponents != "" {
		fmt.Fprintf(&b, "\n| grows with N to the power of | |\n|---|---|\n%s", exponents)
	}
	return b.String()
}

// counts returns how many limits were missed and how many were not measured.
func (r report) counts() (missed, unmeasured int) {
	for _, v := range r.verdicts {
		if math.IsNaN(v.figure) {
			unmeasured++
		} else if !v.passed() {
			missed++
		}
	}
	return missed, unmeasured
}

// failure returns the error of the run. A short run cannot miss a limit, but an
// unmeasured limit is always an error.
func (r report) failure() error {
	missed, unmeasured := r.counts()
	switch {
	case unmeasured > 0:
		return fmt.Errorf("%d of %d musts were not measured", unmeasured, len(r.verdicts))
	case missed > 0 && !r.short:
		return fmt.Errorf("%d of %d musts were missed", missed, len(r.verdicts))
	}
	return nil
}

func sizeText(n int) string {
	if n == 0 {
		return ""
	}
	return strconv.Itoa(n)
}

// points returns everything that was measured, by name and size.
func (r report) points() []point {
	all := map[point]bool{}
	for _, round := range r.measured {
		for p := range round {
			all[p] = true
		}
	}
	return slices.SortedFunc(maps.Keys(all), func(a, b point) int {
		return cmp.Or(cmp.Compare(a.subject, b.subject), cmp.Compare(a.n, b.n))
	})
}

// unlisted are units that mean nothing without a comparison.
var unlisted = []string{"ns/op", "B/op", "digest"}

// figures returns the medians of a point.
func (r report) figures(p point) string {
	units := map[string]bool{}
	for _, round := range r.measured {
		for unit := range round[p] {
			units[unit] = !slices.Contains(unlisted, unit)
		}
	}
	var texts []string
	for _, unit := range slices.Sorted(maps.Keys(units)) {
		if units[unit] {
			texts = append(texts, figure(r.measured.value(p.subject, p.n, unit))+" "+unit)
		}
	}
	if ratio, of := r.comparison(p); !math.IsNaN(ratio) {
		texts = append(texts, figure(ratio)+" times "+of)
	}
	return strings.Join(texts, ", ")
}

// comparison returns the ratio of a point's CPU time to that of another in the same round, and
// a name for the other. The ratio is NaN if there is nothing to compare it with.
func (r report) comparison(p point) (ratio float64, of string) {
	benchmark, subject, _ := strings.Cut(p.subject, "/")
	switch {
	case subject == "ours":
		return r.measured.ratio(p.subject, benchmark+"/floor", p.n, perEvent), "the floor"
	case strings.HasSuffix(subject, "-one-at-a-time"):
		return r.measured.ratio(p.subject, "EventOneAtATime/ours", p.n, perEvent), "EventOneAtATime/ours"
	case benchmark == "Rollout" && subject != "no-policy":
		return r.measured.ratio(p.subject, "Rollout/no-policy", p.n, perEvent), "no-policy"
	case benchmark == "Stack":
		return r.measured.tenfold(p.subject, p.n, "cpu-ms"), "the CPU time at " + sizeText(p.n/10)
	}
	return math.NaN(), ""
}

// exponents returns how the cost of each subject grows. It skips subjects
// measured at one size only.
func (r report) exponents() string {
	var b strings.Builder
	bySubject := map[string][]int{}
	for _, p := range r.points() {
		bySubject[p.subject] = append(bySubject[p.subject], p.n)
	}
	for _, subject := range slices.Sorted(maps.Keys(bySubject)) {
		sizes := bySubject[subject]
		if len(sizes) < 2 {
			continue
		}
		for _, unit := range []string{perEvent, perNode, perUpdate, "cpu-ns/pass", "cpu-ns/call", "cpu-ns/wake"} {
			if grows := r.measured.growth(subject, sizes, unit); !math.IsNaN(grows) {
				fmt.Fprintf(&b, "| %s, %s | %.2f |\n", subject, unit, grows)
			}
		}
	}
	return b.String()
}

// figure formats a number with three digits.
func figure(v float64) string {
	switch {
	case math.IsNaN(v):
		return "–"
	case v == math.Trunc(v) || math.Abs(v) >= 100:
		return strconv.FormatFloat(math.Round(v), 'f', 0, 64)
	}
	return strconv.FormatFloat(v, 'g', 3, 64)
}

// writeSection replaces the section with the same title, or adds it at the end
// of the file.
func writeSection(path, title, text string) error {
	old, err := os.ReadFile(path)
	if err != nil && !errors.Is(err, fs.ErrNotExist) {
		return err
	}
	return os.WriteFile(path, []byte(withSection(string(old), title, text)), 0o666)
}

const resultsHead = `# Results

Written by ` + "`make bench ONLY=scale BENCHFLAGS=-write`" + ` and ` + "`make bench ONLY=peers BENCHFLAGS=-write`" + `. CPU time, one core; ratios
and exponents are medians of those of single rounds.
`

func withSection(old, title, text string) string {
	if old == "" {
		old = resultsHead
	}
	text = strings.TrimSpace(text) + "\n"
	before, rest, found := strings.Cut(old, "## "+title+"\n")
	if !found {
		return strings.TrimRight(old, "\n") + "\n\n" + text
	}
	if _, after, more := strings.Cut(rest, "\n## "); more {
		return before + text + "\n## " + after
	}
	return before + text
}

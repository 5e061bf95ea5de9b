// Command replay shows what happened in a journal. It repeats the journal
// through the real driver, prints a timeline of each slot, explains a moment,
// and writes tests. After a crash it lists the machines that may still be
// billed.
package main

import (
	"bytes"
	"cmp"
	"errors"
	"flag"
	"fmt"
	"io"
	"maps"
	"os"
	"slices"
	"strconv"
	"strings"
	"time"
	"unicode"

	"github.com/swactor/provisioning"
	"github.com/swactor/provisioning/internal/core/lifecycle"
)

const usage = `usage: replay [flags] JOURNAL

JOURNAL is the file that a driver wrote to its Config.Journal. Without flags,
replay prints the timeline of every slot. Times count from the first pass.

-billed lists the machines that may still be billed after a crash. It covers all
drivers that wrote to the file, and journals of earlier releases.

If this version cannot repeat a journal, the timeline shows it as recorded. An
intact journal of schema 1 has exit status 0.

-scenario writes nothing if a scenario cannot express the journal. The error
contains the line.

Exit status: 0 if the journal was repeated without a difference, 1 if there was
a difference or a bad line (everything before it is shown), 2 if nothing was
replayed.

`

func main() { os.Exit(run(os.Args[1:], os.Stdout, os.Stderr)) }

func run(args []string, stdout, stderr io.Writer) int {
	flags := flag.NewFlagSet("replay", flag.ContinueOnError)
	flags.SetOutput(stderr)
	flags.Usage = func() {
		fmt.Fprint(stderr, usage)
		flags.PrintDefaults()
	}
	at := flags.Duration("at", 0, "print what every slot does at this time, for example 12m30s")
	slot := flags.String("slot", "", "show only this slot, for example w-3")
	billed := flags.Bool("billed", false, "list the machines that may still be billed")
	driver := flags.Int("driver", 0, "replay the driver with this `number`, if several drivers appended to the file")
	scenario := flags.String("scenario", "", "write a scenario to this `file` that repeats the journal with the fake provider")
	test := flags.String("gotest", "", "write a Go test to this `file` that repeats the journal, and copy the journal to testdata")
	refuse := func(problem any) int {
		fmt.Fprintln(stderr, "replay:", printable(fmt.Sprint(problem)))
		return 2
	}
	switch err := flags.Parse(args); {
	case errors.Is(err, flag.ErrHelp):
		return 0
	case err != nil:
		return 2
	case flags.NArg() != 1:
		return refuse("expected one journal")
	}
	given := make(map[string]bool)
	empty := ""
	flags.Visit(func(f *flag.Flag) {
		given[f.Name] = true
		if f.Value.String() == "" {
			empty = f.Name
		}
	})
	switch {
	case empty != "":
		return refuse("-" + empty + " is empty")
	case *at < 0:
		return refuse("-at must not be negative")
	case *driver < 0:
		return refuse("-driver must not be negative")
	case *billed && len(given) > 1:
		return refuse("-billed excludes all other flags")
	case given["scenario"] && given["gotest"]:
		return refuse("-scenario and -gotest exclude each other")
	case (given["scenario"] || given["gotest"]) && (given["at"] || given["slot"]):
		return refuse("-scenario and -gotest exclude -at and -slot")
	}
	journal, err := readFile(flags.Arg(0))
	if err != nil {
		return refuse(err)
	}
	if *billed {
		return printBilled(journal, stdout, stderr)
	}
	for n := range *driver - 1 {
		report, _ := provisioning.Replay(bytes.NewReader(journal)) // errors of other drivers do not matter here
		if journal, err = io.ReadAll(report.Next); err != nil || len(journal) == 0 {
			return refuse(fmt.Sprintf("the journal has only %d drivers", n+1))
		}
	}

	line := newTimeline()
	report, err := provisioning.Replay(bytes.NewReader(journal), provisioning.ReplayOptions{OnEvent: line.add})
	var recorded *recording // replaces the timeline of a journal that cannot be repeated
	if !given["at"] && *scenario == "" && *test == "" && (report.Difference != nil || errors.Is(err, provisioning.ErrJournalSchema)) {
		if r, problem := readRecording(journal); r.schema != 0 {
			recorded, err = r, problem
		}
	}
	if report.Driver == nil && recorded == nil {
		return refuse(err)
	}
	node := provisioning.LogicalNodeID(*slot)
	switch {
	case recorded != nil:
		if !recorded.show(stdout, node) {
			return refuse(fmt.Sprintf("no events of slot %s", node))
		}
	case report.Passes == 0 && (given["scenario"] || given["at"]):
		why := "no pass has ended"
		if err != nil {
			why = err.Error()
		} else if report.Difference != nil {
			why = report.Difference.Error()
		}
		return refuse("the journal has no complete pass: " + why)
	case *scenario != "":
		if problem := writeScenario(*scenario, flags.Arg(0), journal, report, stdout); problem != nil {
			return refuse(problem)
		}
	case *test != "":
		if problem := writeTest(*test, flags.Arg(0), journal, report, stdout); problem != nil {
			return refuse(problem)
		}
	case given["at"]:
		// The driver's clock never goes back, so it may be later than the last
		// pass.
		ends := report.Driver.Clock(report.First).Sub(report.First)
		if *at > ends {
			what := "the journal"
			if err != nil || report.Difference != nil {
				what = "the valid part of the journal"
			}
			fmt.Fprintf(stdout, "%s ends at %v; showing the state at its end\n", what, ends)
			*at = ends
		}
		if !explainMoment(stdout, journal, report.First, *at, node) {
			return refuse(fmt.Sprintf("no slot %s at %v", node, *at))
		}
	default:
		if !line.print(stdout, report.First, node) {
			return refuse(fmt.Sprintf("no events of slot %s", node))
		}
	}
	if report.Difference != nil {
		for line := range strings.SplitSeq(report.Difference.Error(), "\n") {
			fmt.Fprintln(stderr, printable(line))
		}
	}
	if err != nil {
		fmt.Fprintln(stderr, printable(err.Error()))
		if errors.Is(err, provisioning.ErrJournalNextDriver) {
			fmt.Fprintf(stderr, "replay it with -driver %d\n", max(*driver, 1)+1)
		}
		return 1
	}
	if report.Difference != nil {
		return 1
	}
	if *test == "" && *scenario == "" && recorded == nil {
		fmt.Fprintf(stdout, "%d lines, %d passes in %v, repeated without a difference.\n",
			report.Lines, report.Passes, report.Last.Sub(report.First))
	}
	return 0
}

// printBilled lists the machines that may still be billed.
func printBilled(journal []byte, stdout, stderr io.Writer) int {
	slots, err := provisioning.BilledInJournal(bytes.NewReader(journal))
	for _, slot := range slots {
		fmt.Fprintln(stdout, printable(slot.String()), "token", slot.Key.Token())
	}
	if err != nil { // the list may be incomplete or out of date
		for line := range strings.SplitSeq(err.Error(), "\n") {
			fmt.Fprintln(stderr, printable(line))
		}
		return 1
	}
	return 0
}

// explainMoment prints the explanation of a slot at a moment, or of the cluster
// and every slot if slot is empty. It reports whether the slot exists.
func explainMoment(out io.Writer, journal []byte, first time.Time, at time.Duration, slot provisioning.LogicalNodeID) bool {
	now := first.Add(at)
	// run has already reported the errors of the journal.
	report, _ := provisioning.Replay(bytes.NewReader(journal), provisioning.ReplayOptions{Until: now})
	var slots []provisioning.LogicalNodeID
	for node := range report.Driver.Snapshot().All() {
		slots = append(slots, lifecycle.KeyOf(&node).Node)
	}
	if slot != "" {
		slots = []provisioning.LogicalNodeID{slot}
	} else {
		fmt.Fprintf(out, "%v  %s\n", at, printable(report.Driver.ExplainCluster(now).String()))
	}
	for _, slot := range slots {
		e, ok := report.Driver.Explain(slot, now)
		if !ok {
			return false
		}
		fmt.Fprintf(out, "%v  %s\n", at, printable(e.String()))
	}
	return true
}

// timeline contains the events of each slot. Events of the cluster have the key
// "".
type timeline struct {
	events map[provisioning.LogicalNodeID][]moment
}

type moment struct {
	at   time.Time
	text string
}

func newTimeline() *timeline {
	return &timeline{events: make(map[provisioning.LogicalNodeID][]moment)}
}

// add is the driver's OnEvent. It formats the event immediately, because
// Event.Observation is valid only during the call.
func (l *timeline) add(e provisioning.Event) {
	if e.Kind == provisioning.EventPass {
		return
	}
	text := e.String()
	if o := e.Observation; o != nil {
		if why := cmp.Or(o.Reason, o.Completion.Message); !strings.HasSuffix(text, why) {
			text += ": " + why
		}
	}
	l.events[e.Node] = append(l.events[e.Node], moment{e.At, text})
}

// print prints the events of a slot, or of all slots if slot is empty. It
// reports whether the slot has events.
func (l *timeline) print(out io.Writer, first time.Time, slot provisioning.LogicalNodeID) bool {
	slots := slices.SortedFunc(maps.Keys(l.events), compareSlots)
	if slot != "" {
		slots = []provisioning.LogicalNodeID{slot}
		if l.events[slot] == nil {
			return false
		}
	}
	for _, slot := range slots {
		fmt.Fprintln(out, "==", cmp.Or(printable(string(slot)), "the cluster"))
		for _, m := range l.events[slot] {
			after := max(m.at.Sub(first), 0) // an update may precede the first pass
			fmt.Fprintf(out, "%12v  %s\n", after, printable(m.text))
		}
	}
	return true
}

// compareSlots sorts w-9 before w-10, and the cluster first.
func compareSlots(a, b provisioning.LogicalNodeID) int {
	groupA, indexA := parts(a)
	groupB, indexB := parts(b)
	return cmp.Or(cmp.Compare(groupA, groupB), cmp.Compare(indexA, indexB))
}

func parts(slot provisioning.LogicalNodeID) (provisioning.NodeGroupID, int) {
	cut := strings.LastIndexByte(string(slot), '-')
	if cut < 0 {
		return provisioning.NodeGroupID(slot), -1
	}
	index, err := strconv.Atoi(string(slot[cut+1:]))
	if err != nil {
		return provisioning.NodeGroupID(slot), -1
	}
	return provisioning.NodeGroupID(slot[:cut]), index
}

// printable escapes characters that are not printable. A journal contains texts
// of providers, which could control the terminal.
func printable(text string) string {
	var b strings.Builder
	for _, r := range text {
		if unicode.IsPrint(r) {
			b.WriteRune(r)
		} else {
			b.WriteString(strings.Trim(strconv.QuoteRune(r), "'"))
		}
	}
	return b.String()
}

// readFile reads a regular file. It refuses pipes, which may block forever, and
// devices, which may have no end.
func readFile(name string) ([]byte, error) {
	info, err := os.Stat(name)
	if err != nil {
		return nil, err
	}
	if !info.Mode().IsRegular() {
		return nil, fmt.Errorf("%s is not a regular file", name)
	}
	return os.ReadFile(name)
}

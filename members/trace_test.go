// This file plays the traces in testdata/traces, which tell the hard cases of the laws as stories.
//
// A trace has three kinds of lines. Those that begin with # tell the story. Those that begin with a tab are what the
// machines and the provider saw after the command above them, and -update writes them. All others are commands; see
// groupFrom and traceCommands. For example:
//
//	group db 3 quorum
//	settle
//	# A member is retired.
//	retire db-0
//	after 10s
//		 0:05  SIGTERM: db-0
//
// The times are minutes and seconds since start or settle, and the world is looked at every 5 seconds. The successor of the
// machine db-0 is db-0'. A machine boots for 2 minutes.
//
// # Adding a trace of members
//
// Write the story and its commands into a file in members/testdata/traces, and name that file under its law in
// members/laws.go. `go test ./members -run TestTraces -update` adds the output. Check that against the law, because it only
// shows what the code does.

package members

import (
	"flag"
	"fmt"
	"os"
	"path/filepath"
	"regexp"
	"slices"
	"strconv"
	"strings"
	"testing"
	"time"

	"github.com/stretchr/testify/assert"
	"github.com/stretchr/testify/require"
	"github.com/swactor/provisioning"
	"github.com/swactor/provisioning/fakebackend"
	"github.com/swactor/provisioning/internal/test/memberscript"
	"github.com/swactor/provisioning/members/internal/machine"
)

var updateTraces = flag.Bool("update", false, "write the output of the traces again")

func tracePaths(t *testing.T) []string {
	paths, err := filepath.Glob("testdata/traces/*.txt")
	require.NoError(t, err)
	require.NotEmpty(t, paths)
	return paths
}

func TestTraces(t *testing.T) {
	for _, path := range tracePaths(t) {
		t.Run(strings.TrimSuffix(filepath.Base(path), ".txt"), func(t *testing.T) {
			want, err := os.ReadFile(path)
			require.NoError(t, err)
			got := playTrace(t, string(want))
			if *updateTraces {
				require.NoError(t, os.WriteFile(path, []byte(got), 0o644))
				return
			}
			assert.Equal(t, string(want), got, "if the laws allow the difference, run the test with -update")
		})
	}
}

func TestTheLawsNameEachTraceAndNoOther(t *testing.T) {
	var doc []byte
	for _, kind := range []string{"group", "quorum", "gang", "task"} {
		laws, err := os.ReadFile(filepath.Join("internal", kind, "doc.go"))
		require.NoError(t, err)
		doc = append(doc, laws...)
	}
	var named []string
	for _, name := range regexp.MustCompile(`[a-z-]+\.txt`).FindAllString(string(doc), -1) {
		named = append(named, filepath.Join("testdata/traces", name))
	}
	slices.Sort(named)
	assert.ElementsMatch(t, tracePaths(t), slices.Compact(named))
}

// playTrace returns the text of a trace with the output that it has now.
func playTrace(t *testing.T, text string) string {
	var groups []storyGroup
	for line := range strings.Lines(text) {
		if words, is := strings.CutPrefix(line, "group "); is {
			groups = append(groups, groupFrom(t, strings.Fields(words)))
		}
	}
	tr := &trace{names: make(map[*program]string), rentals: make(map[provisioning.LogicalNodeID]int), switches: make(map[*program]func())}
	play(t, func(w *world) {
		tr.world, w.timesExits, w.restartsStranded = w, true, true
		// With the default tolerance, the first member to get ready is checked at once, and keeps that phase. Here they all
		// get ready at the same instant, so the output would vary. The tolerance that is stated here equals the default.
		for i := range w.shape.Groups {
			w.shape.Groups[i].Health.ToleranceSeconds = 600
		}
		for line := range strings.Lines(text) {
			if strings.HasPrefix(line, "\t") {
				continue
			}
			tr.out.WriteString(line)
			if words := strings.Fields(line); len(words) > 0 && !strings.HasPrefix(line, "#") {
				tr.run(words)
			}
		}
	}, groups...)
	return tr.out.String()
}

// groupFrom reads the words after "group": a name, a count, and any of quorum, gang, needs=GROUP, leave (it has a leave
// command) and task=RESTARTS.
func groupFrom(t *testing.T, words []string) storyGroup {
	require.GreaterOrEqual(t, len(words), 2, "a group needs a name and a count")
	g := storyGroup{id: provisioning.NodeGroupID(words[0]), count: numberFrom(t, words[1])}
	for _, word := range words[2:] {
		switch key, value, _ := strings.Cut(word, "="); key {
		case "quorum", "gang":
			g.membership = Membership(key)
		case "needs":
			g.needs = append(g.needs, provisioning.NodeGroupID(value))
		case "leave":
			g.leave = []string{"move-shards"}
		case "task":
			g.task = &Task{MaxDuration: -1, MaxRestarts: numberFrom(t, value)}
		default:
			t.Fatalf("a group has no setting %q", word)
		}
	}
	return g
}

func numberFrom(t *testing.T, word string) int {
	n, err := strconv.Atoi(word)
	require.NoError(t, err)
	return n
}

// trace is a trace that is being played.
type trace struct {
	*world
	out   strings.Builder
	began time.Time

	names    map[*program]string
	rentals  map[provisioning.LogicalNodeID]int
	seen     []sighting // the machines at the last look
	seenTold int
	switches map[*program]func() // that switch a machine on again
}

// traceCommands has the commands by their usage. SLOTS stands for one or more names, and the name of a group for all its slots.
var traceCommands = map[string]func(tr *trace, args []string){
	// The set-up.
	"group NAME SETTINGS":    func(*trace, []string) {}, // playTrace has read it
	"catching up takes TIME": func(tr *trace, args []string) { tr.set(func() { tr.catchUp = tr.duration(args[0]) }) },
	"stopping takes TIME":    func(tr *trace, args []string) { tr.set(func() { tr.stopTime = tr.duration(args[0]) }) },
	"start":                  (*trace).startStory,
	"settle":                 (*trace).settleSilently,

	// What gives output.
	"after TIME":   func(tr *trace, args []string) { tr.pass(tr.duration(args[0]), tr.printNews) },
	"status GROUP": (*trace).printStatus,

	// What an operator does.
	"count GROUP COUNT": func(tr *trace, args []string) {
		tr.setCount(provisioning.NodeGroupID(args[0]), numberFrom(tr.t, args[1]))
	},
	"image GROUP IMAGE": func(tr *trace, args []string) { tr.setImage(provisioning.NodeGroupID(args[0]), args[1]) },
	"retire SLOT":       func(tr *trace, args []string) { tr.retire(provisioning.LogicalNodeID(args[0])) },
	"restart service":   (*trace).restartService,
	"tear down":         func(tr *trace, _ []string) { go tr.c.Teardown(tr.t.Context()) },

	// What happens to a program.
	"exit STATUS SLOTS": func(tr *trace, args []string) {
		tr.change(args[1:], func(p *program) { p.crashes, p.Status = true, numberFrom(tr.t, args[0]) })
	},
	"hang SLOTS":         func(tr *trace, args []string) { tr.change(args, func(p *program) { p.hung = true }) },
	"break change SLOTS": func(tr *trace, args []string) { tr.change(args, func(p *program) { p.FailsChange = true }) },
	"break leave SLOTS":  func(tr *trace, args []string) { tr.change(args, func(p *program) { p.FailsLeave = true }) },
	"repair SLOTS": func(tr *trace, args []string) {
		tr.change(args, func(p *program) { p.hung, p.FailsChange, p.FailsLeave = false, false, false })
	},

	// What happens at the provider.
	"switch off SLOTS": func(tr *trace, args []string) {
		for _, p := range tr.programsIn(args) {
			tr.switches[p] = tr.switchOff(p)
		}
	},
	"switch on SLOTS": func(tr *trace, args []string) {
		for _, p := range tr.programsIn(args) {
			require.Contains(tr.t, tr.switches, p, "it is not off")
			tr.switches[p]()
		}
		tr.change(args, func(p *program) { p.Founding = false }) // so that the output would show a second founding
	},
	"preempt SLOTS": func(tr *trace, args []string) {
		for _, p := range tr.programsIn(args) {
			tr.cutOff(p.key.Node)
			tr.Remove(p.key.Node)
			tr.c.Deliver(provisioning.Observation{Kind: provisioning.NodeLost, Node: p.key.Node, Attempt: p.key.Attempt})
			tr.seen = slices.DeleteFunc(tr.seen, func(s sighting) bool { return s.of == p }) // the service has not destroyed it
		}
	},
	"sell out SLOT": func(tr *trace, args []string) {
		tr.answerCalls(provisioning.CreateLease, provisioning.LogicalNodeID(args[0]), fakebackend.OutOfCapacity())
	},
	"restock": func(tr *trace, _ []string) { tr.set(func() { tr.outcome = nil }) },
}

// run carries out a command. No command begins with the name of another, so the order of the map does not matter.
func (tr *trace) run(words []string) {
	isArgument := func(word string) bool { return word == strings.ToUpper(word) }
	for usage, command := range traceCommands {
		name := slices.DeleteFunc(strings.Fields(usage), isArgument)
		if len(words) < len(name) || !slices.Equal(words[:len(name)], name) {
			continue
		}
		takesMore := strings.HasSuffix(usage, "SLOTS") || strings.HasSuffix(usage, "SETTINGS")
		extra := len(words) - len(strings.Fields(usage))
		require.True(tr.t, extra == 0 || takesMore && extra > 0, "%q does not fit %q", words, usage)
		command(tr, words[len(name):])
		return
	}
	tr.t.Fatalf("there is no command %q", words)
}

func (tr *trace) duration(word string) time.Duration {
	d, err := time.ParseDuration(word)
	require.NoError(tr.t, err)
	return d
}

// programsIn returns the present programs of some slots or groups.
func (tr *trace) programsIn(names []string) (found []*program) {
	for _, name := range names {
		isOther := func(p *program) bool { return string(p.key.Node) != name && string(groupOf(p.key.Node)) != name }
		named := slices.DeleteFunc(tr.live(), isOther)
		require.NotEmpty(tr.t, named, "%s has no machine", name)
		found = append(found, named...)
	}
	return found
}

func (tr *trace) change(names []string, change func(*program)) {
	for _, p := range tr.programsIn(names) {
		tr.set(func() { change(p) })
	}
}

// offbeat keeps the reports of the machines apart from the keeper's looks, which come at whole seconds after its start.
// At the same instant either could come first, and the output would vary.
const offbeat = machine.ReportInterval - second/2

func (tr *trace) startStory([]string) {
	tr.start()
	time.Sleep(offbeat)
	tr.began = time.Now()
}

// restartService takes one interval.
func (tr *trace) restartService([]string) {
	tr.stop()
	time.Sleep(machine.ReportInterval - offbeat)
	tr.start()
	time.Sleep(offbeat)
}

// settleSilently starts the story with groups that work.
func (tr *trace) settleSilently([]string) {
	tr.settle()
	time.Sleep(offbeat)
	tr.began, tr.seen = time.Now(), tr.look()
}

// sighting is the state of a machine at one look.
type sighting struct {
	of *program
	program
}

func (tr *trace) look() (all []sighting) {
	for _, p := range tr.live() {
		if slot := p.key.Node; tr.names[p] == "" {
			tr.names[p] = string(slot) + strings.Repeat("'", tr.rentals[slot])
			tr.rentals[slot]++
		}
		tr.set(func() { all = append(all, sighting{p, *p}) })
	}
	return all
}

// stage orders the events of one look, so that a cause comes before its effect.
type stage int

const (
	stageWorks   stage = iota
	stageDrained       // it is destroyed, and has got SIGTERM at an earlier look
	stageEnds
	stageDestroyed
	stageRented
	stageStarts
)

// event is what has happened to a machine between two looks.
type event struct {
	stage stage
	text  string
}

// eventsBetween compares two states of a program.
func (tr *trace) eventsBetween(was, is *program) (events []event) {
	add := func(happened bool, s stage, format string, args ...any) {
		if happened {
			events = append(events, event{s, fmt.Sprintf(format, args...)})
		}
	}
	hasExited, hasStarted := is.Exits > was.Exits, is.Starts > was.Starts
	hasEnded := was.Running && (hasStarted || !is.Running)
	hasRebooted := is.bootedAt != was.bootedAt
	add(hasExited, stageEnds, "exited with %d", is.Status)
	add(hasEnded && !hasExited && !hasRebooted, stageEnds, "stopped")
	add(is.Handover != was.Handover && is.Handover == memberscript.HandoverFailed, stageEnds, "leave command failed")
	add(is.Handover != was.Handover && is.Handover == memberscript.HandoverDone, stageEnds, "leave command succeeded")
	add(is.drainedAt != was.drainedAt, stageEnds, "SIGTERM")

	start := "started"
	if is.Founding && !was.Founding && tr.keeper.tenants[groupOf(is.key.Node)].KeepsData {
		start += " as founders"
	}
	if is.Round != "" {
		start += " round " + is.Round.Number()
	}
	if is.Given != "" {
		start += " with " + strings.TrimPrefix(is.Given, "SWACTOR_")
	}
	add(hasStarted, stageStarts, "%s", start)
	add(is.Served && !was.Served, stageWorks, "healthy")
	add(was.hung && is.works(), stageWorks, "healthy again")
	return events
}

// printNews prints what has happened since the last look. Machines with the same event share a line.
func (tr *trace) printNews() {
	var events []event
	machines := make(map[event][]string)
	add := func(p *program, more ...event) {
		for _, e := range more {
			if machines[e] = append(machines[e], tr.names[p]); len(machines[e]) == 1 {
				events = append(events, e)
			}
		}
	}
	before, now := tr.seen, tr.look()
	for _, was := range before {
		tr.set(func() { add(was.of, tr.eventsBetween(&was.program, was.of)...) })
		switch {
		case slices.ContainsFunc(now, func(is sighting) bool { return is.of == was.of }):
		case was.drainedAt.IsZero():
			add(was.of, event{stageDestroyed, "destroyed"})
		default:
			add(was.of, event{stageDrained, "destroyed"})
		}
	}
	for _, is := range now {
		if !slices.ContainsFunc(before, func(was sighting) bool { return was.of == is.of }) {
			add(is.of, event{stageRented, "rented"})
		}
	}
	tr.seen = now
	slices.SortStableFunc(events, func(a, b event) int { return int(a.stage - b.stage) })
	for _, e := range events {
		tr.print("%s: %s", e.text, strings.Join(machines[e], " "))
	}
	tr.set(func() {
		for _, told := range tr.told[tr.seenTold:] {
			if told == "" {
				tr.print("the error is over")
			} else {
				tr.print("error of %s", told)
			}
		}
		tr.seenTold = len(tr.told)
	})
}

// printStatus prints what a person can learn about a group.
func (tr *trace) printStatus(args []string) {
	id := provisioning.NodeGroupID(args[0])
	var states []string
	for _, m := range List(tr.c, id) {
		states = append(states, fmt.Sprint(m.Key.Node, " ", m.State))
	}
	if states != nil {
		tr.print("%s", strings.Join(states, ", "))
	}
	for _, c := range Concerns(tr.c, id) {
		if c.NeedsPerson {
			c.Text = "(needs a person) " + c.Text
		}
		tr.print("%s", c.Text)
	}
	if r := ResultOf(tr.c, id); r.Version != "" {
		tr.print("task: ended=%t status=%d done=%d failures=%d", r.Ended, r.Status, r.Done, r.Failures)
	}
}

func (tr *trace) print(format string, args ...any) {
	seconds := int(time.Since(tr.began) / second)
	fmt.Fprintf(&tr.out, "\t%2d:%02d  %s\n", seconds/60, seconds%60, fmt.Sprintf(format, args...))
}

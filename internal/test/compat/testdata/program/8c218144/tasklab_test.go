// This file adds databases and tasks to the lab.

package compat

import (
	"encoding/json"
	"fmt"
	"slices"
	"strings"
	"testing"
)

// taskScripts are on the PATH, so that no spec names the directory of the site.
var taskScripts = map[string]string{
	// A database keeps its data under a relative path, so it notices another working directory.
	"database": `[ "$SWACTOR_FOUNDING" != 1 ] || echo rows >>data
echo $$ >"$LAB/pids/$SWACTOR_NODE"
echo "founding=$SWACTOR_FOUNDING data=$(cat data) host=$SWACTOR_HOST token=$TOKEN" >>"$LAB/starts/$SWACTOR_NODE"
exec sleep 3600`,
	// A share or a rank exits with the status that the test gives it.
	"share": `echo $$ >"$LAB/pids/$SWACTOR_NODE"
echo "first line of $SWACTOR_NODE"
echo "index=$SWACTOR_INDEX count=$SWACTOR_COUNT" >>"$LAB/starts/$SWACTOR_NODE"
until [ -s "$LAB/finish/$SWACTOR_NODE" ]; do sleep 1; done
echo "last line of $SWACTOR_NODE"
exit "$(cat "$LAB/finish/$SWACTOR_NODE")"`,
	"follower": `echo $$ >"$LAB/pids/$SWACTOR_NODE"
echo "head=$SWACTOR_HOSTS_HEAD" >>"$LAB/starts/$SWACTOR_NODE"
exec "$LAB/worker"`,
	"hand-over": `echo "$SWACTOR_NODE" >>"$LAB/handovers"
until [ -e "$LAB/finish/handover" ]; do sleep 1; done`,
}

func newTaskLab(t *testing.T, file string) *lab {
	l := newLab(t, file)
	l.install(taskScripts)
	l.write("setup", "#!/bin/sh\ntrue\n")
	return l
}

// install puts scripts on the PATH.
func (l *lab) install(scripts map[string]string) {
	for name, script := range scripts {
		l.write("bin/"+name, fmt.Sprintf("#!/bin/sh\nLAB='%s'\n%s\n", l.dir, script))
	}
}

// end lets the commands of some slots exit.
func (l *lab) end(status int, slots ...string) {
	for _, slot := range slots {
		l.write("finish/"+slot, fmt.Sprintln(status))
	}
}

// awaitGone waits until the slots have no machines, and expects that their commands have started so often.
func (l *lab) awaitGone(starts int, slots ...string) {
	l.t.Helper()
	for _, slot := range slots {
		l.await("the machine of "+slot+" is given back", func() bool {
			l.expectAtMost(starts, slot)
			exists := slices.ContainsFunc(l.machines(), func(dir string) bool { return strings.HasSuffix(dir, "-"+slot) })
			if exists || len(l.starts(slot)) < starts {
				return false
			}
			return !slices.ContainsFunc(l.ask(l.checkout).Slots, func(s slotStatus) bool { return s.Node == slot && s.Machine.ID != "" })
		})
		delete(l.steady, slot)
	}
}

func (l *lab) expectAtMost(starts int, slot string) {
	l.t.Helper()
	if got := l.starts(slot); len(got) > starts {
		l.t.Fatalf("the command of %s has run again: %q", slot, got)
	}
}

// expectOutput expects each line of a share once, whichever service has fetched it.
func (l *lab) expectOutput(program, slot string) {
	l.t.Helper()
	out := l.expect(0, program, "logs "+slot)
	for _, line := range []string{"first line of " + slot, "last line of " + slot} {
		l.assert(strings.Count(out, line) == 1, fmt.Sprintf("the log has %q once:\n%s", line, out))
	}
}

// document returns the JSON that a command prints.
func (l *lab) document(program, line string) (document map[string]any) {
	l.t.Helper()
	_, out, errs := l.try(program, line)
	if err := json.Unmarshal([]byte(out), &document); err != nil {
		l.t.Fatalf("%q of %s: %v\n%s", line, buildOf(program), err, errs)
	}
	return document
}

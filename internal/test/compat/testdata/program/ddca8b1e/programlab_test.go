// This file adds programs with files, setups and outputs to the lab.

package compat

import (
	"fmt"
	"path/filepath"
	"slices"
	"strings"
	"testing"
)

// programScripts note a setup like a start, so expectSteady also finds a setup that is repeated. Each program has the file
// "page", whose text tells its versions apart. The files in hold/ keep a version in its setup, or keep it from getting ready.
var programScripts = map[string]string{
	"set-up": `page=$(cat "$SWACTOR_FILES/page")
echo "setup=$page" >>"$LAB/starts/$SWACTOR_NODE"
while [ -e "$LAB/hold/setup-$page" ]; do sleep 1; done`,
	"serve": `echo "page=$(cat page) directory=${PWD##*/}" >>"$LAB/starts/$SWACTOR_NODE"
exec sleep 3600`,
	// The old check counts until the new one has passed, and it has the old files. So both ask what has last started.
	"is-ready": `page=$(sed -n '$s/^[a-z]*=\([a-z]*\).*/\1/p' "$LAB/starts/$SWACTOR_NODE")
[ ! -e "$LAB/hold/ready-$page" ]`,
	"produce": `echo "result of $SWACTOR_NODE" >"$SWACTOR_OUTPUTS/result"
exec share`,
}

func newProgramLab(t *testing.T, file string) *lab {
	l := newTaskLab(t, file)
	l.install(programScripts)
	for _, dir := range []string{"app", "web", "api"} {
		l.write(dir+"/page", "first")
	}
	return l
}

// expectHistory expects all setups and starts of a slot, each by its first word.
func (l *lab) expectHistory(slot string, want ...string) {
	l.t.Helper()
	l.awaitStart(slot, len(want))
	var got []string
	for _, line := range l.starts(slot) {
		got = append(got, strings.Fields(line)[0])
	}
	if !slices.Equal(got, want) {
		l.t.Fatalf("%s has run %q, want %q", slot, got, want)
	}
}

// expectResults expects that a task has had one run, and that this has the outputs of so many slots.
func (l *lab) expectResults(dir, group string, count int) {
	l.t.Helper()
	for i := range count {
		got := string(read(l.t, fmt.Sprintf("%s/%s/%s/latest/%d/result", l.dir, dir, group, i)))
		same(l.t, "the output", fmt.Sprintf("result of %s-%d\n", group, i), got)
	}
	entries, err := filepath.Glob(filepath.Join(l.dir, dir, group, "*"))
	must(l.t, err)
	l.assert(len(entries) == 2, fmt.Sprint("the outputs are one run and the link to it: ", entries))
}

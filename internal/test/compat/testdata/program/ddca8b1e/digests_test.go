// This file checks that a file of version 3 keeps its meaning, and its programs their digests.

package compat

import (
	"maps"
	"slices"
	"strings"
	"testing"
)

// pinnedDigests are in the stores and on the machines of ddca8b1e. With any other value, an upgrade restarts a command,
// replaces a machine or runs a task again. Never change one to make the check pass.
var pinnedDigests = map[string]string{
	// The digest of the whole program, and that without its hooks.
	"memo/members//programs/web/state": `"known":\["8ef160b343b84eb2","d6b9723c99274191"\]`,
	"memo/members//programs/db/state":  `"known":\["26056e9c7fcf18ca","513b7477fb2eb562"\]`,
	// The digest of a platform, which also says which specs work in $PHONEHOME.
	"memo/members//programs/pinned/state": `"good":\{"44f30f6e041ead78":"dfaefe57ac8c8cee"\}`,
	"memo/members/render/task":            `"version":"b9c9d94622ef6f9c-eede6fccdeab1c96"`,
	"shape":                               `"AGENTS_FILES":"0643eb89f294bbbbaf53febb67e572fa4e102a90969606424bec6ef337716b02".*"SWACTOR_PROGRAM":"dfaefe57ac8c8cee"`,
}

func TestDigests(t *testing.T) {
	writeFiles := func(l *lab) {
		for name := range strings.FieldsSeq("page lib/größe lib/debug.log .config .hidden") {
			l.write("app/"+name, name)
		}
	}
	compareDigests(t, "version-3", writeFiles, pinnedDigests)
}

// compareDigests serves a file with both builds. Each has to store records that match the pinned patterns.
func compareDigests(t *testing.T, file string, writeFiles func(*lab), pinned map[string]string) {
	fresh := func(program string) (*lab, fileMeaning) {
		l := newLab(t, serviceFile(t, file))
		writeFiles(l)
		var m fileMeaning
		// meaning may end the service before it has written these. The task render gets its slot only after its memo is stored.
		l.await("the store has the memos and the slot of the task", func() bool {
			m = l.meaning(program)
			records := l.records()
			lacksMemo := slices.ContainsFunc(slices.Collect(maps.Keys(pinned)), func(key string) bool { return records[key] == nil })
			return !lacksMemo && m.Shape.Group("render").Count > 0
		})
		l.expectRecords(pinned)
		return l, m
	}
	l, released := fresh(*oldService)
	choices := l.choices()
	l.meaning(*newService).expectAs(t, released)
	same(t, "choices", choices, l.choices())

	l, anew := fresh(*newService) // a start keeps the stored files, so only a new store shows how they are packed
	anew.expectAs(t, released)
	same(t, "the choices of a new store", choices, l.choices())
}

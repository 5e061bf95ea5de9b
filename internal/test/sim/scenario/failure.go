package scenario

import (
	"fmt"
	"strings"

	"github.com/swactor/provisioning/internal/test/sim/invariant"
)

// Failure says where a scenario failed and what happened before.
type Failure struct {
	File string
	Line int    // from 1
	Text string // of the line
	// Expected and Found describe the expected and the actual result.
	Expected, Found string
	// Trace lists what happened, oldest first. LeftOut is the number of older
	// entries that were dropped.
	Trace   []string
	LeftOut int
}

// Error returns the position, the results and the trace.
func (f *Failure) Error() string {
	var b strings.Builder
	fmt.Fprintf(&b, "%s:%d: %s\n  expected: %s\n  found:    %s\n", f.File, f.Line, f.Text, f.Expected, f.Found)
	if f.Trace != nil {
		b.WriteString("trace so far:\n")
	}
	if f.LeftOut > 0 {
		fmt.Fprintf(&b, "  (%d earlier entries are left out)\n", f.LeftOut)
	}
	for _, entry := range f.Trace {
		b.WriteString("  " + entry + "\n")
	}
	return b.String()
}

// wrong returns the error of a command. Run adds the position.
func wrong(expected, found string) error { return invariant.Wrong(expected, found) }

// keptTrace limits the trace, because a scenario may run for virtual weeks.
const keptTrace = 300

type trace struct {
	entries []string
	leftOut int
}

func (t *trace) add(format string, args ...any) {
	if len(t.entries) == 2*keptTrace {
		t.leftOut += keptTrace
		t.entries = append(t.entries[:0], t.entries[keptTrace:]...)
	}
	t.entries = append(t.entries, fmt.Sprintf(format, args...))
}

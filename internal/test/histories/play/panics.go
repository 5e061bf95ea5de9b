// This file makes the code of the service panic, and keeps the resulting stack traces out of the transcript.

package main

import (
	"bytes"
	"regexp"
)

// maybePanic panics now and then while an incident says that the service has a bug.
func (h *history) maybePanic() {
	if h.now.Before(h.panicsUntil) && h.oneIn(6) {
		panic("a bug in the service")
	}
}

// startPanicking needs a service without a journal, whose checksums would depend on the stack traces.
func (h *history) startPanicking() {
	if !h.setup.HasJournal {
		h.panicsUntil = h.now.Add(h.aWhile())
	}
}

// stackTrace matches a quoted stack trace from its first frame up to the closing quote.
var stackTrace = regexp.MustCompile(`main\.\(\*history\)\.maybePanic[^"]*`)

// withoutStacks replaces the stack traces in a line, because their addresses and file names differ from build to build.
func withoutStacks(line []byte) []byte {
	if !bytes.Contains(line, []byte("maybePanic")) {
		return line
	}
	return stackTrace.ReplaceAllLiteral(line, []byte("(a stack trace)"))
}

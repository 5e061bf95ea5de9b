package main

import (
	"context"
	"fmt"
	"io"
	"slices"
	"time"

	"github.com/swactor/provisioning"
)

// mishap is something that went wrong, together with the library's response.
type mishap struct{ problem, response string }

var (
	soldOut       = mishap{"the provider was sold out", "backed off, and tried again"}
	refusedCall   = mishap{"the provider refused a call", "backed off, and tried again"}
	unclearCreate = mishap{"a create had an unknown outcome", "repeated it with the same idempotency key"}
	unclearCall   = mishap{"a call had an unknown outcome", "repeated it"}
	failedBoot    = mishap{"a new machine did not come up", "gave it back"}
	lostMachine   = mishap{"a working machine was lost", "rented a replacement"}
	haltedRollout = mishap{"the new image kept failing", "halted the rollout, and kept the old machines"}
)

// digest is the view for a pipe. It fits the run on about one screen, by counting the
// mishaps of each chapter instead of printing its events.
type digest struct {
	out      io.Writer
	attempts map[provisioning.NodeAttemptID]attemptHistory

	// mishaps lists the kinds of mishap in the current chapter, in the order in which
	// they first occurred. counts says how often each did.
	mishaps []mishap
	counts  map[mishap]int
}

// attemptHistory is what earlier events have said about an attempt.
type attemptHistory struct {
	ready bool

	// failedCall is the last call of the attempt, if it has failed. We count it only at the
	// next event, which shows whether the library repeats the call or gives the attempt up.
	failedCall provisioning.OperationKind
	failure    provisioning.FailureClass
}

func newDigest(out io.Writer) *digest {
	return &digest{out: out, attempts: make(map[provisioning.NodeAttemptID]attemptHistory), counts: make(map[mishap]int)}
}

const digestRow = "  %5v  %-32s  %s\n"

func (d *digest) begin(s *story, c *chapter) {
	if c == s.chapters[0] {
		fmt.Fprint(d.out, "A fleet runs in virtual time, on a simulated provider that often fails. -plain shows each event.\n\n")
		fmt.Fprintf(d.out, digestRow, "TIMES", "WHAT WENT WRONG", "WHAT THE LIBRARY DID")
	}
}

func (d *digest) pass(context.Context, *story, time.Time, time.Time) {}

func (d *digest) event(_ *story, e provisioning.Event) {
	history := d.attempts[e.Attempt]
	switch e.Kind {
	case provisioning.EventObserved:
		if e.Class != provisioning.ClassNone {
			history.failedCall, history.failure = e.Operation, e.Class
		}
	case provisioning.EventDispatch:
		if e.Operation == history.failedCall {
			d.count(history.repeatedCall())
		}
		history.failedCall = provisioning.NoOperation
	case provisioning.EventAttemptFailed:
		d.count(history.failedAttempt(e.Cause))
		history.failedCall = provisioning.NoOperation
	case provisioning.EventReady:
		history.ready = true
	case provisioning.EventRolloutHalted:
		d.count(haltedRollout)
	}
	d.attempts[e.Attempt] = history
}

// repeatedCall returns the mishap for which the library repeats the last call.
func (h attemptHistory) repeatedCall() mishap {
	switch {
	case h.failure != provisioning.ClassAmbiguous:
		return refusedCall
	case h.failedCall == provisioning.CreateLease:
		return unclearCreate
	}
	return unclearCall
}

// failedAttempt returns the mishap for which the library gives the attempt up.
func (h attemptHistory) failedAttempt(cause provisioning.FailureCause) mishap {
	switch {
	case h.ready:
		return lostMachine
	case cause == provisioning.OutOfCapacity:
		return soldOut
	case h.failedCall == provisioning.CreateLease && h.failure == provisioning.ClassRejected:
		return refusedCall
	}
	return failedBoot
}

func (d *digest) count(m mishap) {
	if !slices.Contains(d.mishaps, m) {
		d.mishaps = append(d.mishaps, m)
	}
	d.counts[m]++
}

func (d *digest) end(_ context.Context, _ *story, c *chapter) {
	fmt.Fprintf(d.out, "%s: %s (%v, then %d machines)\n", c.title, c.text, c.took.Round(time.Second), c.machines)
	for _, m := range d.mishaps {
		fmt.Fprintf(d.out, digestRow, d.counts[m], m.problem, m.response)
	}
	d.mishaps = nil
	clear(d.counts)
}

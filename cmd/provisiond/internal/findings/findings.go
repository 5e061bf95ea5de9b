// Package findings describes what is wrong around a file, such as a missing secret or a certificate that expires,
// and prints or logs that.
//
// It looks at nothing itself. Other packages return findings, and each command decides what to do about them.
package findings

import (
	"context"
	"errors"
	"fmt"
	"io"
	"log/slog"
	"slices"
	"sync"
	"time"

	"github.com/swactor/provisioning/cmd/provisiond/internal/display"
)

// Finding is the result of a look at one thing. It is ok, warns or fails.
type Finding struct {
	Subject Subject
	Err     error // what is wrong; the remedy. It is nil if the finding is ok.
	// Fails says that a part of the service cannot work. check refuses such a file, and so does a reload that would
	// bring the fault in. A start goes on, because the other parts have machines to look after.
	Fails bool

	// check prints these, and each may be empty.
	Title   string // what was looked at, such as "the provider aws"
	Summary string // what was found if all is well
	Note    string // what the operator should know in any case
}

// Failure returns a finding that fails.
func Failure(about Subject, err error) Finding { return Finding{Subject: about, Err: err, Fails: true} }

// Warns reports whether something is wrong that does not fail.
func (f Finding) Warns() bool { return f.Err != nil && !f.Fails }

// FailureOf returns the error of the first finding about a subject that fails, or nil.
func FailureOf(found []Finding, about Subject) error {
	if i := slices.IndexFunc(found, func(f Finding) bool { return f.Fails && f.Subject == about }); i >= 0 {
		return found[i].Err
	}
	return nil
}

// Subject says what a finding is about, such as the key "systems.git". It stays the same from one look to the next.
type Subject string

// NewFailures returns the findings that fail, except for those that fail already.
func NewFailures(found, already []Finding) error {
	var faults []error
	for _, f := range found {
		if f.Fails && FailureOf(already, f.Subject) == nil {
			faults = append(faults, f.Err)
		}
	}
	return errors.Join(faults...)
}

// Reminders logs each finding that is not ok when it appears, and again once a day for as long as it lasts.
type Reminders struct {
	mu       sync.Mutex
	loggedAt map[reminder]time.Time
}

type reminder struct {
	subject Subject
	fails   bool
}

// Log takes all findings that hold now.
func (r *Reminders) Log(message string, found []Finding, now time.Time) {
	r.mu.Lock()
	defer r.mu.Unlock()
	next := make(map[reminder]time.Time)
	for _, f := range found {
		if f.Err == nil {
			continue
		}
		key := reminder{f.Subject, f.Fails}
		if next[key] = r.loggedAt[key]; now.Sub(next[key]) < 24*time.Hour {
			continue
		}
		next[key] = now
		level := slog.LevelWarn
		if f.Fails {
			level = slog.LevelError
		}
		slog.Log(context.Background(), level, message, "problem", f.Err)
	}
	r.loggedAt = next
}

// Report prints findings. It returns an error if one fails, or with strict if one warns.
func Report(out io.Writer, found []Finding, strict bool) error {
	failed := 0
	for _, f := range found {
		switch {
		case f.Fails && f.Title != "":
			fmt.Fprintf(out, "FAIL  %s\n      %s\n", display.Printable(f.Title), display.Printable(f.Err.Error()))
		case f.Fails:
			fmt.Fprintln(out, "FAIL ", display.Printable(f.Err.Error()))
		case f.Warns():
			fmt.Fprintln(out, "WARN ", display.Printable(f.Err.Error()))
		case f.Summary != "":
			fmt.Fprintf(out, "ok    %s: %s\n", display.Printable(f.Title), f.Summary)
		case f.Title != "":
			fmt.Fprintln(out, "ok   ", f.Title)
		}
		if f.Note != "" {
			fmt.Fprintln(out, "NOTE ", f.Note)
		}
		if f.Fails {
			failed++
		}
	}
	if failed > 0 {
		return fmt.Errorf("%d of the checks have failed", failed)
	} else if strict && slices.ContainsFunc(found, Finding.Warns) {
		return errors.New("there are warnings, and -strict allows none")
	}
	return nil
}

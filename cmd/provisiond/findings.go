// This file collects what is wrong around a file: with its secrets, its certificate and its state directory.
// The functions only look. Each command decides what to do about their findings.

package main

import (
	"context"
	"errors"
	"fmt"
	"io/fs"
	"log/slog"
	"path/filepath"
	"slices"
	"sync"
	"time"

	"github.com/swactor/provisioning"
	"github.com/swactor/provisioning/cmd/provisiond/internal/config"
	"github.com/swactor/provisioning/contrib/boltstore"
)

// finding is the result of a look at one thing. It is ok, warns or fails.
type finding struct {
	subject subject
	err     error // what is wrong; the remedy. It is nil if the finding is ok.
	// fails says that a part of the service cannot work. check refuses such a file, and so does a reload that would
	// bring the fault in. A start goes on, because the other parts have machines to look after.
	fails bool

	// check prints these, and each may be empty.
	title   string // what was looked at, such as "the provider aws"
	summary string // what was found if all is well
	note    string // what the operator should know in any case
}

func failure(about subject, err error) finding { return finding{subject: about, err: err, fails: true} }

func (f finding) warns() bool { return f.err != nil && !f.fails }

// failureOf returns the error of the first finding about a subject that fails, or nil.
func failureOf(found []finding, about subject) error {
	if i := slices.IndexFunc(found, func(f finding) bool { return f.fails && f.subject == about }); i >= 0 {
		return found[i].err
	}
	return nil
}

// subject says what a finding is about, such as the key "systems.git". It stays the same from one look to the next.
type subject string

// newFailures returns the findings that fail, except for those that fail already.
func newFailures(found, already []finding) error {
	var faults []error
	for _, f := range found {
		if f.fails && failureOf(already, f.subject) == nil {
			faults = append(faults, f.err)
		}
	}
	return errors.Join(faults...)
}

// secretFindings returns the secrets of a file that this process cannot get at. It does not judge their content.
func secretFindings(file *config.File) (found []finding) {
	for _, secret := range file.Secrets() {
		if _, err := secret.Read(); errors.Is(err, fs.ErrNotExist) || errors.Is(err, fs.ErrPermission) || errors.Is(err, config.ErrBlocked) {
			found = append(found, failure(subject(secret.Key()), err))
		}
	}
	return found
}

// trialFindings warns of the machine of an interrupted trial, which is in no count of the run.
func trialFindings(ctx context.Context, state string) []finding {
	if !hasTrial(state) {
		return nil
	}
	machines := "its machine may be"
	if billed, err := provisioning.BilledInStore(ctx, boltstore.ReadOnly(filepath.Join(state, trialName))); errors.Is(err, provisioning.ErrInUse) {
		return nil // the trial is under way
	} else if err == nil && len(billed) > 0 {
		machines = machinesAre(len(billed)) + " still"
	}
	return []finding{{subject: trialName, err: fmt.Errorf("a trial was interrupted, and %s billed beside the run and may take jobs; "+
		"stop the service, and run \"provisiond check -rent\" again to give it back", machines)}}
}

// reminders logs each finding that is not ok when it appears, and again once a day for as long as it lasts.
type reminders struct {
	mu       sync.Mutex
	loggedAt map[reminder]time.Time
}

type reminder struct {
	subject subject
	fails   bool
}

func (r *reminders) log(message string, found []finding, now time.Time) {
	r.mu.Lock()
	defer r.mu.Unlock()
	next := make(map[reminder]time.Time)
	for _, f := range found {
		if f.err == nil {
			continue
		}
		key := reminder{f.subject, f.fails}
		if next[key] = r.loggedAt[key]; now.Sub(next[key]) < 24*time.Hour {
			continue
		}
		next[key] = now
		level := slog.LevelWarn
		if f.fails {
			level = slog.LevelError
		}
		slog.Log(context.Background(), level, message, "problem", f.err)
	}
	r.loggedAt = next
}

// This file collects what is wrong around a file: with its secrets, its certificate and its state directory.
// The functions only look. Each command decides what to do about their findings.

package main

import (
	"context"
	"errors"
	"fmt"
	"io"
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

// finding is something that the operator should know of.
type finding struct {
	subject subject
	err     error // what is wrong; the remedy
	// fails says that a part of the service cannot work. check refuses such a file, and so does a reload that would
	// bring the fault in. A start goes on, because the other parts have machines to look after.
	fails bool
}

// subject says what a finding is about, such as the key "systems.git". It stays the same from one look to the next.
type subject string

// newFailures returns the findings that fail, except for those that fail already.
func newFailures(found, already []finding) error {
	var faults []error
	for _, f := range found {
		if f.fails && !slices.ContainsFunc(already, func(old finding) bool { return old.fails && old.subject == f.subject }) {
			faults = append(faults, f.err)
		}
	}
	return errors.Join(faults...)
}

// secretFindings returns the secrets of a file that this process cannot get at. It does not judge their content.
func secretFindings(file *config.File) (found []finding) {
	for _, secret := range file.Secrets() {
		if _, err := secret.Read(); errors.Is(err, fs.ErrNotExist) || errors.Is(err, fs.ErrPermission) || errors.Is(err, config.ErrBlocked) {
			found = append(found, finding{subject(secret.Key()), err, true})
		}
	}
	return found
}

// storeFindings looks at the store in the state directory. It finds nothing while a service has that open.
func storeFindings(ctx context.Context, file *config.File) []finding {
	path := filepath.Join(file.State, storeName)
	if file.Store.Postgres.IsSet() || !exists(path) {
		if err := checkNotMoved(file); err != nil {
			return []finding{{storeName, err, true}}
		}
		return nil
	}
	_, err := provisioning.BilledInStore(ctx, boltstore.ReadOnly(path))
	if err == nil || errors.Is(err, provisioning.ErrInUse) {
		return nil
	}
	// Any other error may only mean that another user than that of the service looks.
	return []finding{{storeName, explainDamage(err), errors.Is(err, provisioning.ErrStoreCorrupt) || errors.Is(err, provisioning.ErrStoreVersion)}}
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

// checkState is the part of the command check that looks at the real state directory, and at the days that the certificate has left.
func checkState(ctx context.Context, file *config.File, out io.Writer) error {
	found := slices.Concat(storeFindings(ctx, file), trialFindings(ctx, file.State))
	if file.Home.TLS == config.TLSFiles {
		c, err := openCertificate(file)
		if err != nil {
			return err
		}
		found = append(found, c.findings(time.Now())...)
	}
	for _, f := range found {
		if !f.fails {
			fmt.Fprintln(out, "WARN ", printable(f.err.Error()))
		}
	}
	return newFailures(found, nil)
}

// reminders logs each finding when it appears, and again once a day for as long as it lasts.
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

// This file is "teardown -force", the way out of any trouble.
//
// It depends on nothing but the providers. Everything else may be the very thing that has failed. So the store only helps to
// find the providers of earlier files, and afterwards to remove the agents and to record the teardown. A failure
// of those steps is a note, and no error.

package main

import (
	"context"
	"crypto/rand"
	"errors"
	"fmt"
	"io"
	"maps"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"sync"
	"time"

	"github.com/swactor/provisioning"
	"github.com/swactor/provisioning/cmd/provisiond/internal/config"
	"github.com/swactor/provisioning/contrib/boltstore"
	"github.com/swactor/provisioning/contrib/pgstore"
	"github.com/swactor/provisioning/phonehome"
)

const (
	// claimTimeout is how long a forced teardown waits for the store. It outlasts the lease of a leader that was killed.
	claimTimeout = 2 * pgstore.DefaultLease
	// recordTimeout limits its work on the store and the job systems, after the machines are gone.
	recordTimeout = 2 * time.Minute
)

var errServiceRuns = errors.New("the service runs; stop it, and then give this command again")

// forcedTeardown destroys the machines of one run.
type forcedTeardown struct {
	file   *config.File
	out    io.Writer
	adjust adjustment // that of a trial, or nil
	ledger ledger

	// Each is nil if claim has not got that far.
	db    database
	store *ownership
	past  *past
}

func (in *invocation) tearDownByForce(ctx context.Context) error {
	file, err := readFile(in.path)
	if err != nil {
		return err
	}
	if err := in.confirm(ctx, string(file.Run), membershipsOf(file)); err != nil {
		return err
	}
	file = file.ForTeardown()
	run := &forcedTeardown{file: file, out: &lockedWriter{w: in.out}}
	defer run.release()
	storeErr := run.claim(ctx)
	switch {
	case errors.Is(storeErr, provisioning.ErrInUse): // it would rent each machine again
		return errors.New("another process has the store; stop the service on all hosts, and then give this command again")
	case errors.Is(storeErr, provisioning.ErrRunChanged), errors.Is(storeErr, errRenamed): // the machines have the old name
		return storeErr
	case storeErr != nil:
		fmt.Fprintf(run.out, "The store cannot be used, so make sure that the service is stopped on all hosts: %s\n", printable(storeErr.Error()))
	}

	// Neither waits for the other, because a provider that is down is asked again for ever.
	var trial sync.WaitGroup
	var trialErr error
	if hasTrial(file.State) {
		fmt.Fprintln(run.out, "A trial was interrupted, so its machine is destroyed too.")
		trial.Go(func() { trialErr = destroyTrial(ctx, *file, run.out) })
	}
	asked, err := run.destroy(ctx)
	trial.Wait()
	if trialErr != nil {
		err = errors.Join(err, fmt.Errorf("the machine of the trial may be left, so look for it at its provider: %w", trialErr))
	}
	if err != nil {
		return err
	}
	if run.past == nil || len(run.past.files) == 0 {
		fmt.Fprintln(run.out, "Without a store, only the providers of the file are known. If one has left it, put it back and give this command again.")
	}
	fmt.Fprintf(run.out, "All machines are given back at these providers: %s. To start again, give the run another name in the file.\n", orDash(strings.Join(asked, ", ")))
	return nil
}

// destroyTrial needs the store of the trial, because only that has its random name.
func destroyTrial(ctx context.Context, file config.File, out io.Writer) error {
	file.Run, file.Groups = "", nil
	path := filepath.Join(file.State, trialName)
	stored, err := takeSnapshot(ctx, boltstore.ReadOnly(path))
	if err != nil {
		return err
	}
	if file.Run, err = runOf(ctx, stored); err != nil {
		return err
	}
	trial := &forcedTeardown{file: &file, out: out, adjust: oneWarmMachine}
	if err := trial.claim(ctx); err != nil {
		fmt.Fprintf(out, "The store of the trial cannot be used: %s\n", printable(err.Error()))
	}
	_, err = trial.destroy(ctx)
	trial.release()
	if err != nil {
		return err
	}
	if err := os.Remove(path); err != nil {
		fmt.Fprintf(out, "The machine of the trial is gone, but its store stays: %v\n", err)
	}
	return nil
}

// claim makes this process the owner of the store, and reads it.
func (f *forcedTeardown) claim(ctx context.Context) (err error) {
	ctx, cancel := context.WithTimeout(ctx, claimTimeout)
	defer cancel()
	var db database = boltFile(filepath.Join(f.file.State, trialName))
	if f.adjust == nil {
		if db, err = openDatabase(ctx, f.file, nil); err != nil {
			return err
		}
		err = moveStore(ctx, f.file, db)
	}
	f.db = db
	if err == nil {
		f.store, err = db.own(ctx)
	}
	if err == nil {
		f.past, err = readPast(ctx, f.store.view, f.file)
	}
	return err
}

func (f *forcedTeardown) release() {
	if f.store != nil {
		if err := f.store.release(); err != nil {
			fmt.Fprintf(f.out, "The store cannot be closed: %v\n", err)
		}
	}
	if f.db != nil {
		f.db.close()
	}
}

// destroy returns the names of the providers that it has asked, none of which lists a machine of the run any more.
func (f *forcedTeardown) destroy(ctx context.Context) (asked []string, err error) {
	defer f.ledger.logReclaimed()
	all := f.providers()
	faults := make([]error, len(all))
	var calls sync.WaitGroup
	for i, p := range all {
		asked = append(asked, string(p.Name))
		calls.Go(func() {
			if err := f.reclaim(ctx, p); err != nil {
				faults[i] = fmt.Errorf("machines may still be billed at the provider %s: %w", p.Name, err)
			} else {
				fmt.Fprintf(f.out, "The provider %s (%s) lists no machine of %s any more.\n", p.Name, p.Kind, f.file.Run)
			}
		})
	}
	calls.Wait()
	if err := errors.Join(faults...); err != nil {
		return nil, err
	}
	if err := f.record(ctx); err != nil {
		fmt.Fprintf(f.out, "The job systems may still list agents, and a start under this name may rent again: %s\n", printable(err.Error()))
	}
	return asked, nil
}

// providers returns those of the file, and those of earlier files at which the store has machines.
func (f *forcedTeardown) providers() (all []*config.Provider) {
	add := func(file *config.File, wanted func(provisioning.ProviderKind) bool) {
		for _, name := range slices.Sorted(maps.Keys(file.Providers)) {
			p := file.Providers[name]
			if wanted(name) && !slices.ContainsFunc(all, func(other *config.Provider) bool { return other.Name == name && other.Place == p.Place }) {
				all = append(all, p)
			}
		}
	}
	add(f.file, func(provisioning.ProviderKind) bool { return true })
	if f.past != nil {
		unseen := maps.Clone(f.past.providers) // only the newest file that has a provider says where its machines are
		for _, earlier := range f.past.files {
			add(earlier.ForTeardown(), func(name provisioning.ProviderKind) bool { return unseen[name] })
			maps.DeleteFunc(unseen, func(name provisioning.ProviderKind, _ bool) bool { return earlier.Providers[name] != nil })
		}
	}
	return all
}

// reclaim destroys the machines that a provider lists. Reclaim tries again for ever and says why only when it
// ends, so the provider is asked once before it.
func (f *forcedTeardown) reclaim(ctx context.Context, p *config.Provider) error {
	// No machine has to report any more, so any secret will do.
	home := phonehome.Config{URL: f.file.Home.URL, Secret: []byte(rand.Text() + rand.Text())}
	alone := emptyFleet(f.file, &access{home: home})
	defer alone.close()
	try, cancel := context.WithTimeout(ctx, checkPatience)
	defer cancel()
	if err := alone.addProvider(try, p); err != nil && f.file.Providers[p.Name] != p {
		return hasLeft("it", err)
	} else if err != nil {
		return err
	}
	if _, err := alone.listMachines(try, p.Name); err != nil {
		fmt.Fprintf(f.out, "The teardown cannot end until the provider %s lists its machines: %s\n", p.Name, printable(err.Error()))
	}
	return provisioning.Reclaim(ctx, f.ledger.watchReclaim(alone.backends), f.file.Run)
}

// record runs the service until it has found its machines gone, removed their agents and stored the teardown.
func (f *forcedTeardown) record(ctx context.Context) (err error) {
	if f.past == nil {
		return errors.New("that needs the store")
	}
	ctx, cancel := context.WithTimeout(ctx, recordTimeout)
	defer cancel()
	s := newDaemon(f.file)
	s.db, s.ledger, s.adjust, s.force = f.db, &f.ledger, f.adjust, true
	if s.identityDir, err = os.MkdirTemp("", "provisiond"); err != nil { // the real identity may be lost
		return err
	}
	defer os.RemoveAll(s.identityDir)
	return s.runTeardownWith(f.out, func() error { return s.lead(ctx, f.store) })
}

// lockedWriter lets several goroutines print whole lines.
type lockedWriter struct {
	mu sync.Mutex
	w  io.Writer
}

func (l *lockedWriter) Write(text []byte) (int, error) {
	l.mu.Lock()
	defer l.mu.Unlock()
	return l.w.Write(text)
}

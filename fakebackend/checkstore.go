// This file runs the cases that test a store against its contract.

package fakebackend

import (
	"context"
	"errors"
	"fmt"
	"io"
	"maps"
	"slices"
	"testing"
	"time"

	"github.com/swactor/provisioning"
)

// StoreSubject is a store to check, with the hooks that the kit uses. Open is
// required. A case that needs a missing hook fails and names it.
type StoreSubject struct {
	// Open opens the store as a new process does, but does not wait while it is in
	// use. The store is empty at first, and every call opens the same one. If the
	// result is an [io.Closer], the kit closes it. ctx lasts as long as the case.
	Open func(ctx context.Context) (provisioning.Store, error)
	// Expire takes the store from its owner without telling it, as the end of a lease
	// does, so that the next Open succeeds. If your store never passes from one living
	// process to another, skip the case "fenced".
	Expire func() error
}

// CheckStore tests a store against the contract of [provisioning.Store]. Each case is
// a subtest. skip names the cases to leave out.
//
// CheckStore calls newSubject once per case, with the t of the case. There you can call
// t.Cleanup and t.Parallel. A case stores up to 2,500 records, and values of up to 1 MB.
//
// CheckStore closes the store and opens it again, but it cannot cut the power. Test
// yourself that a confirmed commit survives a crash of the disk or the server.
func CheckStore(t *testing.T, newSubject func(t *testing.T) StoreSubject, skip ...string) {
	t.Helper()
	for _, name := range skip {
		if !slices.ContainsFunc(storeCases, func(c storeCase) bool { return c.name == name }) {
			t.Fatalf("fakebackend: there is no case %q to skip", name)
		}
	}
	for _, c := range storeCases {
		t.Run(c.name, func(t *testing.T) {
			if slices.Contains(skip, c.name) {
				t.Skip("skipped by the caller of CheckStore")
			}
			if err := c.check(t.Context(), newSubject(t)); err != nil {
				t.Errorf("%v\n    rule: %s", err, c.rule)
			}
		})
	}
}

// storeCase is one case of CheckStore. It begins with an empty store that is open.
type storeCase struct {
	name, rule string
	run        func(k *storeKit) error
}

// storePatience limits the time of a case.
const storePatience = 2 * time.Minute

// check runs the case, and then compares what the next process would load.
func (c storeCase) check(ctx context.Context, subject StoreSubject) (err error) {
	if subject.Open == nil {
		return errors.New("the case needs StoreSubject.Open")
	}
	ctx, stop := context.WithTimeout(ctx, storePatience)
	defer stop()
	k := &storeKit{StoreSubject: subject, ctx: ctx, want: make(storeContents)}
	defer func() { err = errors.Join(err, closeStore(k.store)) }()
	if err := k.reopen(); err != nil {
		return err
	}
	if err := c.run(k); err != nil {
		return err
	}
	if err := k.reopen(); err != nil {
		return err
	}
	if err := k.verify(); err != nil {
		return fmt.Errorf("after the store was opened again: %w", err)
	}
	return nil
}

// storeKit is the state of a case.
type storeKit struct {
	StoreSubject
	ctx   context.Context
	store provisioning.Store // nil unless it is open
	want  storeContents
}

// reopen closes the store if it is open, and opens it.
func (k *storeKit) reopen() error {
	old := k.store
	k.store = nil
	if err := closeStore(old); err != nil {
		return fmt.Errorf("closing the store: %w", err)
	}
	store, err := k.Open(k.ctx)
	if err != nil {
		return fmt.Errorf("opening the store: %w", err)
	}
	k.store = store
	return nil
}

func closeStore(store provisioning.Store) error {
	if closer, ok := store.(io.Closer); ok {
		return closer.Close()
	}
	return nil
}

// commit makes commits, and verifies the contents after each.
func (k *storeKit) commit(commits ...[]provisioning.Record) error {
	for _, changes := range commits {
		k.want.apply(changes)
		if err := k.store.Commit(k.ctx, changes); err != nil {
			return fmt.Errorf("a commit of %d changes failed: %w", len(changes), err)
		}
		if err := k.verify(); err != nil {
			return err
		}
	}
	return nil
}

func (k *storeKit) load() (storeContents, error) {
	got := make(storeContents)
	for record, err := range k.store.Load(k.ctx) {
		if err != nil {
			return nil, fmt.Errorf("loading the store: %w", err)
		}
		if _, twice := got[record.Key]; twice {
			return nil, fmt.Errorf("the record %.60q was loaded twice", record.Key)
		}
		got[record.Key] = string(record.Value)
	}
	return got, nil
}

// verify returns the first difference between the store and what it should have.
func (k *storeKit) verify() error {
	got, err := k.load()
	if err != nil {
		return err
	}
	for _, key := range slices.Sorted(maps.Keys(k.want)) {
		switch value, ok := got[key]; {
		case !ok:
			return fmt.Errorf("the record %.60q is missing", key)
		case value != k.want[key]:
			return fmt.Errorf("the record %.60q is %.40q (%d bytes), want %.40q (%d bytes)", key, value, len(value), k.want[key], len(k.want[key]))
		}
		delete(got, key)
	}
	if len(got) > 0 {
		return fmt.Errorf("the record %.60q should not exist", slices.Min(slices.Collect(maps.Keys(got))))
	}
	return nil
}

// storeContents has the values of a store by their keys.
type storeContents map[string]string

func (c storeContents) apply(changes []provisioning.Record) {
	for _, change := range changes {
		if change.Value == nil {
			delete(c, change.Key)
		} else {
			c[change.Key] = string(change.Value)
		}
	}
}

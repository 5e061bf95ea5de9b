// This file brings a store that is lost, or comes from a backup, up to date with the service's own records. The function restore
// uses nothing else of this service, so you can copy the file.

package main

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"time"

	"github.com/swactor/provisioning"
	"github.com/swactor/provisioning/clusters"
)

// latest is what your own records say about a cluster. The zero value means that it has been deleted.
type latest struct {
	RunID provisioning.RunID
	Spec  clusters.Spec
}

// restoring is a key in the context of each request of a restore. Your Admit has to let such requests through.
type restoring struct{}

// restore is for a manager that serves its handler, and runs or is about to. Give ctx a deadline. If the process ends before restore
// has returned, the next one has to call it again, with the same store. The error names each cluster that needs a person, and the
// others are restored all the same.
func restore(ctx context.Context, m *clusters.Manager, provider provisioning.Lister, all map[string]latest) (failures error) {
	ctx = context.WithValue(ctx, restoring{}, true) // Admit would add up the counts of the backup
	bringBack := func(name string, want latest) (err error) {
		if stored, _ := m.Get(name); stored.RunID != "" && stored.RunID != want.RunID { // that run has been deleted
			for _, err := range provider.ListMachines(ctx, stored.RunID) { // your records may be wrong, so it stays
				return cmp.Or(err, fmt.Errorf("%w: the deleted run %s has machines", clusters.ErrNotAdoptable, stored.RunID))
			}
			if err = m.Delete(ctx, name); err == nil {
				_, err = m.Wait(ctx, name)
			}
			if !errors.Is(err, clusters.ErrNotFound) {
				return err
			}
		}
		for ; want.RunID != ""; time.Sleep(time.Second) { // until its list gets a turn at the rate limiter
			if err := m.Adopt(ctx, name, want.RunID, want.Spec); !errors.Is(err, provisioning.ErrNotStarted) || ctx.Err() != nil {
				return err
			}
		}
		return nil
	}
	results := make(chan error)
	for name, want := range all {
		go func() { results <- named(name, bringBack(name, want)) }()
	}
	for range all {
		failures = errors.Join(failures, <-results)
	}
	return errors.Join(failures, m.Resume(ctx))
}

// named adds the name of a cluster to an error, which may be nil.
func named(name string, err error) error {
	if err == nil {
		return nil
	}
	return fmt.Errorf("cluster %q: %w", name, err)
}

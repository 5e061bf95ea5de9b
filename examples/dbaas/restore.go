// This file brings a store that is lost, or comes from a backup, up to date with the service's own records. The function restore
// uses nothing else of this service, so you can copy the file.

package main

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"maps"
	"sync"
	"time"

	"github.com/swactor/provisioning"
	"github.com/swactor/provisioning/clusters"
	"github.com/swactor/provisioning/members"
)

// latest is what your own records say about a cluster. The zero value means that it has been deleted.
type latest struct {
	RunID provisioning.RunID
	Spec  clusters.Spec
}

// restoring is a key in the context of each request of a restore. Your Admit has to let such requests through.
type restoring struct{}

// restore is for a manager that is open and serves its handler, but does not run yet. It calls run to start the manager in the
// background, unless it returns an error first. Give ctx a deadline. If the process ends before restore has returned, the next one
// has to call it again, with the same store.
//
// failed has the clusters that need a person. Once their trouble is mended, call restore for them with a run that does nothing.
func restore(ctx context.Context, m *clusters.Manager, provider provisioning.Lister, all map[string]latest, run func()) (failed map[string]error, err error) {
	ctx = context.WithValue(ctx, restoring{}, true) // Admit would add up the counts of the backup
	failed = make(map[string]error)

	// Correct the stored clusters before the manager runs, or the quorums would take their members back under the old Specs.
	for name, want := range all {
		switch stored, _ := m.Get(name); {
		case stored.RunID == "" || stored.Deleting:
		case stored.RunID == want.RunID:
			if err = m.Apply(ctx, name, want.Spec); errors.Is(err, provisioning.ErrInvalidConfig) { // another try would not help
				failed[name], err = err, nil
			}
		default: // This run has been deleted. If it still has machines, your records may be wrong, so it stays.
			for _, listErr := range provider.ListMachines(ctx, stored.RunID) {
				failed[name] = cmp.Or(listErr, fmt.Errorf("%w: the deleted run %s has machines", clusters.ErrNotAdoptable, stored.RunID))
			}
			if failed[name] == nil {
				err = m.Delete(ctx, name)
			}
		}
		if err != nil {
			return nil, fmt.Errorf("restoring %s: %w", name, err)
		}
	}
	run()

	takeOver := func(name string, want latest) error {
		if stored, _ := m.Get(name); stored.Deleting {
			if _, err := m.Wait(ctx, name); !errors.Is(err, clusters.ErrNotFound) {
				return err
			}
		}
		if want.RunID == "" {
			return nil
		}
		err := m.Adopt(ctx, name, want.RunID, want.Spec)                     // for a stored run, this changes nothing
		for errors.Is(err, provisioning.ErrNotStarted) && ctx.Err() == nil { // its list has had no turn at the rate limiter
			time.Sleep(time.Second)
			err = m.Adopt(ctx, name, want.RunID, want.Spec)
		}
		if err != nil {
			return err
		}
		c, err := m.WaitListed(ctx, name)
		if err != nil {
			return err
		}
		for id, g := range want.Spec.Groups {
			if g.Members.Program != nil && g.Members.Task == nil {
				err = errors.Join(err, members.ConfirmProgram(ctx, c.Controller, id))
			}
		}
		if err != nil || c.Controller.Status().PauseReason == "" {
			return err
		}
		return c.Controller.Resume(ctx) // it has paused at machines that the store did not know
	}
	var wg sync.WaitGroup
	var mu sync.Mutex
	skipped := maps.Clone(failed)
	for name, want := range all {
		if skipped[name] != nil {
			continue
		}
		wg.Go(func() {
			if err := takeOver(name, want); err != nil {
				mu.Lock()
				defer mu.Unlock()
				failed[name] = err
			}
		})
	}
	wg.Wait()
	return failed, nil
}

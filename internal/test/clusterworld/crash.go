// This file lets the store fail in the middle of a commit.

package clusterworld

import (
	"context"
	"errors"
	"fmt"
	"strings"
	"sync"
	"testing"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/swactor/provisioning"
	"github.com/swactor/provisioning/clusters"
)

// Disk is a store that can fail before any record, and after the last one of a commit.
type Disk struct {
	provisioning.Store
	Latency time.Duration
	// Reopen, if not nil, returns the Store for a new process.
	Reopen func() provisioning.Store

	busy sync.Mutex

	mu      sync.Mutex
	steps   int  // records and ends of commits
	failsAt int  // a step, or 0
	kills   bool // the process ends there, and does not just get an error
	isDead  bool
	kill    func()
}

var errDisk = errors.New("the disk fails")

func (d *Disk) revive(kill func()) {
	d.mu.Lock()
	defer d.mu.Unlock()
	if d.isDead, d.kill = false, kill; d.Reopen != nil {
		d.Store = d.Reopen()
	}
}

// FailIn lets the disk fail once, after so many more steps. With kills, the process ends there. The result reports whether that
// has happened, and calls the fault off if it has not.
func (d *Disk) FailIn(steps int, kills bool) (hasFailed func() bool) {
	d.mu.Lock()
	defer d.mu.Unlock()
	at := d.steps + steps
	d.failsAt, d.kills = at, kills
	return func() bool {
		d.mu.Lock()
		defer d.mu.Unlock()
		d.failsAt = 0
		return d.steps >= at
	}
}

// Place implements [provisioning.PlacedStore].
func (d *Disk) Place() provisioning.Place {
	if placed, tells := d.Store.(provisioning.PlacedStore); tells {
		return placed.Place()
	}
	return provisioning.Place{}
}

// Commit implements [provisioning.Store].
func (d *Disk) Commit(ctx context.Context, changes []provisioning.Record) error {
	if !d.busy.TryLock() {
		panic("two commits at once")
	}
	defer d.busy.Unlock()
	time.Sleep(d.Latency)
	d.mu.Lock()
	defer d.mu.Unlock()
	if d.isDead {
		return errDisk
	}
	stored := d.failsAt - d.steps - 1
	if d.steps += len(changes) + 1; stored < 0 || stored > len(changes) {
		return d.Store.Commit(ctx, changes)
	}
	err := d.Store.Commit(ctx, changes[:stored])
	if d.isDead = d.kills; d.kills {
		d.kill()
	}
	return errors.Join(err, errDisk)
}

// Persist repeats a request as a customer would, and starts the service again if it was killed.
func (w *World) Persist(request func() error) error {
	for {
		if err := request(); w.Process.Err() != nil {
			w.Start()
		} else if !errors.Is(err, provisioning.ErrStore) {
			return err
		}
	}
}

func (w *World) persistentlyAwait(name string) error {
	return w.Persist(func() error { _, err := w.Await(name); return err })
}

// live creates, changes and deletes a cluster beside another. A request that has succeeded is never repeated.
func (w *World) live() {
	db := Group(3, "db", Quorum)
	w.Start()
	for _, step := range []struct {
		name     string
		groups   clusters.Groups
		machines int
	}{
		{"a2", clusters.Groups{"w": Group(1, "app", Plain)}, 1},
		{"a", clusters.Groups{"db": db, "app": Group(1, "app", Client), "g": Group(2, "rank", Gang)}, 7},
		{"a", clusters.Groups{"db": db, "app": Group(2, "app", Client), "g": Group(2, "rank", Gang)}, 8},
		{"a", clusters.Groups{"db": Group(3, "db2", Quorum), "g": Group(3, "rank", Gang), "job": Group(2, "job", Task)}, 7},
	} {
		require.NoError(w.T, w.Persist(func() error { return w.Put(step.name, step.groups) }))
		require.NoError(w.T, w.persistentlyAwait(step.name))
		require.Equal(w.T, step.machines, w.Cloud.LiveTotal())
	}
	w.DeleteAll()
	for command, want := range map[string]int{"db": 3, "db2": 3, "app": 3, "rank": 5, "job": 2} {
		require.Equal(w.T, want, len(w.Started(command)), "starts of %s", command)
	}
	for slot := range strings.FieldsSeq("w-0 db-0 db-1 db-2 app-0 app-1 g-0 g-1 g-2 job-0 job-1") {
		require.Equal(w.T, 1, w.Cloud.Created(provisioning.LogicalNodeID(slot)), slot)
	}
}

// CrashEverywhere plays the life of two clusters with a kill, and with an error, at every stride-th record that it stores.
// Each life leaves the store empty. reopen may be nil; see [Disk]. It returns how many of those faults have happened.
func CrashEverywhere(t *testing.T, stride int, reopen func() provisioning.Store) (faults int) {
	const leastSteps = 300
	for at, hasHappened := 1, true; hasHappened && !t.Failed(); at += stride {
		hasHappened = false
		for _, kills := range []bool{true, false} {
			t.Run(fmt.Sprint(at, "/", kills), func(t *testing.T) {
				Play(t, func(w *World) {
					w.Disk.Reopen, w.Disk.failsAt, w.Disk.kills = reopen, at, kills
					if w.live(); w.Disk.steps >= at {
						hasHappened, faults = true, faults+1
					}
				})
			})
		}
	}
	require.GreaterOrEqual(t, faults, 2*(leastSteps/stride))
	return faults
}

// This file destroys the machines that an earlier process rents for a cluster which this one has deleted.
//
// Suppose that a leader is suspended during a scale-up, that the next one deletes the cluster, and that the first then
// wakes. Its creates rent machines for a run that nobody lists any more. So a deleted run that an earlier process has had
// stays on record, and is reclaimed once a minute, until such calls can no longer arrive. Its name is free meanwhile.

package clusters

import (
	"cmp"
	"context"
	"errors"
	"maps"
	"slices"
	"strings"
	"sync"
	"time"

	"github.com/swactor/provisioning"
)

// lateDigest takes the place of a digest in the keys of such runs.
const lateDigest = "late"

func lateKey(run provisioning.RunID) string { return archivePrefix + lateDigest + "/" + string(run) }

// lateRuns has the deleted runs for which an earlier process may still rent.
type lateRuns struct {
	manager  *Manager
	openedAt time.Time

	mu   sync.Mutex                      // guards runs
	runs map[provisioning.RunID]*cluster // each cluster has only its name and its settings
}

func newLateRuns(m *Manager, stored []provisioning.Record) *lateRuns {
	l := &lateRuns{manager: m, openedAt: time.Now(), runs: make(map[provisioning.RunID]*cluster)}
	for _, r := range stored {
		l.runs[provisioning.RunID(strings.TrimPrefix(r.Key, lateKey("")))] = m.newCluster(string(r.Value), nil)
	}
	return l
}

// keep stores the run of a cluster whose records are about to be erased. It may be repeated.
//
// It does so even if the earlier process has long been silent. A machine that has arrived may not have become an orphan yet.
func (l *lateRuns) keep(ctx context.Context, c *cluster) error {
	wasForgotten := l.manager.ended.has(c.entry.Run) // then nobody asks the provider any more
	if !c.isInherited || wasForgotten || c.entry.Run == "" {
		return nil
	}
	if err := l.commit(ctx, provisioning.Record{Key: lateKey(c.entry.Run), Value: []byte(c.name)}); err != nil {
		return err
	}
	remains := l.manager.newCluster(c.name, nil)
	remains.configured.Store(c.configured.Load())
	remains.stored.Store(c.stored.Load())
	l.mu.Lock()
	defer l.mu.Unlock()
	l.runs[c.entry.Run] = remains
	return nil
}

func (l *lateRuns) commit(ctx context.Context, record provisioning.Record) error {
	ctx, cancel := context.WithTimeout(ctx, commitTimeout)
	defer cancel()
	return l.manager.store.commit(ctx, []provisioning.Record{record})
}

func (l *lateRuns) has(run provisioning.RunID) bool {
	l.mu.Lock()
	defer l.mu.Unlock()
	return l.runs[run] != nil
}

// watch sweeps each run once in every sweepInterval, until ctx ends.
func (l *lateRuns) watch(ctx context.Context) {
	for {
		select {
		case <-ctx.Done():
			return
		case <-time.After(sweepInterval):
		}
		l.mu.Lock()
		runs := maps.Clone(l.runs)
		l.mu.Unlock()
		for _, run := range slices.Sorted(maps.Keys(runs)) {
			if err := l.sweep(ctx, run, runs[run]); err != nil && ctx.Err() == nil {
				l.manager.log().Warn("a deleted cluster cannot be searched for late machines", "cluster", runs[run].name, "run", run, "error", err)
			}
		}
	}
}

// sweep reclaims a run, and drops it if nothing more can arrive. It gives up after endedLife, because the account may
// have been closed.
func (l *lateRuns) sweep(ctx context.Context, run provisioning.RunID, c *cluster) error {
	if l.manager.hasRun(run) { // its records are not erased yet
		return nil
	}
	age := time.Since(l.openedAt)
	err := c.reclaimLate(ctx, run)
	isOver := err == nil && age >= c.lateCallTime()
	if !isOver && age < endedLife {
		return err
	}
	if dropErr := l.commit(ctx, provisioning.Record{Key: lateKey(run)}); dropErr != nil {
		return errors.Join(err, dropErr)
	}
	l.mu.Lock()
	defer l.mu.Unlock()
	delete(l.runs, run)
	return err
}

// reclaimLate destroys what the provider lists for the run of a deleted cluster.
func (c *cluster) reclaimLate(ctx context.Context, run provisioning.RunID) error {
	if err := c.configure(); err != nil {
		return err
	}
	ctx, cancel := context.WithTimeout(ctx, sweepInterval)
	defer cancel()
	if err := provisioning.Reclaim(c.forCalls(ctx, runData{run, c.storedData().data}), c.paced(c.settings().Backend), run); !errors.Is(err, provisioning.ErrNoLister) {
		return err
	}
	return nil // there is no way to find them
}

// lateCallTime returns how long after Open a list shows all that an earlier process has rented for the cluster.
func (c *cluster) lateCallTime() time.Duration {
	config := c.settings()
	return config.Overlap + cmp.Or(config.SettleTime, provisioning.DefaultSettleTime)
}

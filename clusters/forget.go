// This file ends a deletion that cannot finish, and remembers the runs whose machines no longer have a claim to their name.

package clusters

import (
	"context"
	"errors"
	"fmt"
	"maps"
	"slices"
	"strings"
	"sync"
	"time"

	"github.com/swactor/provisioning"
)

// ErrNotDeleting means that [Manager.Forget] was called before [Manager.Delete].
var ErrNotDeleting = errors.New("clusters: the cluster is not being deleted")

// Forget ends a deletion that cannot finish, as when the customer has closed the account. It erases the records and logs of the
// cluster without asking the provider, and frees the name, even if the machines still report.
//
// It returns and logs the machines that may still be billed. If the records are damaged, it knows only those that report.
// Should the account work again, pass their run to [provisioning.Reclaim].
//
// The error is [ErrNotFound], [ErrNotDeleting], or as for [Manager.Apply]. An error that wraps [provisioning.ErrStore] comes with
// the machines. Keep them, and repeat the call until it returns nil or ErrNotFound.
func (m *Manager) Forget(ctx context.Context, name string) (billed []provisioning.BilledSlot, err error) {
	err = m.inTurn(ctx, name, func(ctx context.Context, c *cluster) error {
		switch {
		case !c.exists():
			return notFound(name)
		case c.entry.Stage == living:
			return fmt.Errorf("%w: delete %q before you forget it", ErrNotDeleting, name)
		}
		c.close() // so that the machines no longer change
		billed = c.billed()
		for _, s := range m.sightings.where(func(s sighting) bool { return s.Cluster == name && s.Key.Run == c.entry.Run }) {
			billed = appendMissing(billed, s.Key)
		}
		c.log().Warn("a cluster is forgotten before its deletion has ended, so its machines may still be billed", "machines", billed)
		c.entry.Stage = erasing
		c.isAbandoned = true
		return c.accept(ctx)
	})
	return billed, err
}

const (
	// abandonedDigest takes the place of a digest in the keys of the runs that Forget has ended. The keys lie among those of the
	// archives because a manager without Forget refuses a key with an unknown prefix, but deletes an unused archive.
	abandonedDigest = "abandoned"
	// endedLife is how long a run is remembered after its end, its last report and the start of the process.
	endedLife = 24 * time.Hour
)

// endedRuns has the runs of deleted clusters. Only those of Forget are stored, because the machines of the others go within moments.
type endedRuns struct {
	store *sharedStore
	turn  turn // is held during a commit

	mu   sync.Mutex // guards runs
	runs map[provisioning.RunID]endedRun
}

type endedRun struct {
	seenAt      time.Time
	mayBeStored bool
}

func newEndedRuns(store *sharedStore, stored []provisioning.Record) *endedRuns {
	e := &endedRuns{store: store, turn: newTurn(), runs: make(map[provisioning.RunID]endedRun)}
	for _, r := range stored {
		e.note(provisioning.RunID(strings.TrimPrefix(r.Key, abandonedKey(""))), true)
	}
	return e
}

func abandonedKey(run provisioning.RunID) string {
	return archivePrefix + abandonedDigest + "/" + string(run)
}

// note remembers a run for endedLife from now. Once mayBeStored has been true for a run, it stays so.
func (e *endedRuns) note(run provisioning.RunID, mayBeStored bool) {
	e.mu.Lock()
	defer e.mu.Unlock()
	e.runs[run] = endedRun{time.Now(), mayBeStored || e.runs[run].mayBeStored}
}

func (e *endedRuns) has(run provisioning.RunID) bool {
	e.mu.Lock()
	defer e.mu.Unlock()
	_, has := e.runs[run]
	return has
}

// abandon remembers a run that Forget has ended, also in the store. It notes the run before the commit, because one that
// fails may still have stored it.
func (e *endedRuns) abandon(ctx context.Context, run provisioning.RunID) error {
	ctx, cancel := context.WithTimeout(ctx, commitTimeout)
	defer cancel()
	if err := e.turn.take(ctx); err != nil {
		return err
	}
	defer e.turn.end()
	e.note(run, true)
	return e.store.commit(ctx, []provisioning.Record{{Key: abandonedKey(run), Value: []byte{1}}})
}

// sweep drops the runs whose machines have been silent for endedLife.
func (e *endedRuns) sweep(ctx context.Context, recent []sighting) error {
	for _, s := range recent {
		if e.has(s.Key.Run) {
			e.note(s.Key.Run, false)
		}
	}
	ctx, cancel := context.WithTimeout(ctx, commitTimeout)
	defer cancel()
	if err := e.turn.take(ctx); err != nil {
		return err
	}
	defer e.turn.end()
	over := e.expired()
	for _, run := range slices.Sorted(maps.Keys(over)) {
		if over[run].mayBeStored {
			if err := e.store.commit(ctx, []provisioning.Record{{Key: abandonedKey(run)}}); err != nil {
				return err
			}
		}
		e.mu.Lock()
		delete(e.runs, run)
		e.mu.Unlock()
	}
	return nil
}

func (e *endedRuns) expired() map[provisioning.RunID]endedRun {
	e.mu.Lock()
	defer e.mu.Unlock()
	over := maps.Clone(e.runs)
	maps.DeleteFunc(over, func(_ provisioning.RunID, r endedRun) bool { return time.Since(r.seenAt) < endedLife })
	return over
}

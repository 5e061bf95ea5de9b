// This file ends deletions in an account that is closed.

package fleet

import (
	"context"
	"errors"
	"iter"
	"sync/atomic"
	"testing"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/swactor/provisioning"
	"github.com/swactor/provisioning/clusters"
	"github.com/swactor/provisioning/internal/test/verify"
	"github.com/swactor/provisioning/phonehome"
)

// closable is an account that can refuse lists and destroys.
type closable struct {
	phonehome.Provider
	isClosed atomic.Bool
}

var errAccountClosed = errors.New("401: the account is closed")

func (p *closable) DestroyLease(ctx context.Context, req provisioning.DestroyLeaseRequest) error {
	if p.isClosed.Load() {
		return provisioning.Rejected(errAccountClosed)
	}
	return p.Provider.DestroyLease(ctx, req)
}

func (p *closable) ListMachines(ctx context.Context, run provisioning.RunID) iter.Seq2[provisioning.Machine, error] {
	if p.isClosed.Load() {
		return func(yield func(provisioning.Machine, error) bool) { yield(provisioning.Machine{}, errAccountClosed) }
	}
	return p.Provider.ListMachines(ctx, run)
}

func playWithAccount(t *testing.T, story func(*testing.T, world, *closable)) {
	play(t, func(t *testing.T, w world) {
		account := &closable{Provider: w.Provider}
		w.Provider = account
		w.Start()
		story(t, w, account)
	})
}

func TestForgetEndsADeletionInAClosedAccount(t *testing.T) {
	playWithAccount(t, func(t *testing.T, w world, account *closable) {
		run, _ := w.found("acme")
		machines := w.get("acme").Controller.Billed()
		_, err := w.Forget(w.Process, "acme")
		require.ErrorIs(t, err, clusters.ErrNotDeleting)
		account.isClosed.Store(true)
		require.NoError(t, w.Put("never", database(3)))
		require.NoError(t, errors.Join(w.Delete(w.Process, "acme"), w.Delete(w.Process, "never")))
		time.Sleep(15 * time.Minute)

		for name, want := range map[string][]provisioning.BilledSlot{"acme": machines, "never": nil} {
			billed, err := w.Forget(w.Process, name)
			require.NoError(t, err)
			require.ElementsMatch(t, want, billed)
			_, err = w.Forget(w.Process, name)
			require.ErrorIs(t, err, clusters.ErrNotFound)
		}
		require.Empty(t, w.Keys("cluster/"))
		time.Sleep(3 * time.Minute)
		require.Len(t, w.Forgotten(), 3)
		require.ErrorIs(t, w.adopt("acme", run, database(3)), errAccountClosed)

		account.isClosed.Store(false)
		w.found("acme")
		require.NoError(t, provisioning.Reclaim(t.Context(), w.Config.Backend, run))
		w.remove("acme")
		w.Machines.Close() // or its clock would tick all day
		time.Sleep(25 * time.Hour)
		w.DeleteAll()
	})
}

// The members miss the deletion, and so go on reporting like those of a living database.
func TestForgetFreesTheNameForLaterProcesses(t *testing.T) {
	failEverywhere(t, verify.Target(1, 4), func(t *testing.T, w world, arm func() func()) {
		w.Start()
		_, quorum := w.found("acme")
		w.Cut(func(provisioning.ExternalKey) bool { return true })
		require.NoError(t, w.Delete(w.Process, "acme"))
		time.Sleep(time.Second)
		returned, disarm := make(keys), arm()
		err := w.Persist(func() error {
			billed, err := w.Forget(w.Process, "acme")
			for _, slot := range billed {
				returned[slot.Key] = true
			}
			_, unreadable := provisioning.BilledInStore(t.Context(), w.Disk)
			require.NoError(t, unreadable, "a half-erased cluster is not damaged")
			return err
		})
		if disarm(); !errors.Is(err, clusters.ErrNotFound) {
			require.NoError(t, err)
		}
		require.Equal(t, quorum, returned)
		w.Start()
		w.Cut(nil)
		time.Sleep(3 * time.Minute)
		require.Len(t, w.Forgotten(), 3)
		require.NoError(t, w.Put("acme", nil))
	})
}

package oldstores_test

import (
	"context"
	"iter"
	"testing"
	"time"

	"github.com/stretchr/testify/assert"
	"github.com/stretchr/testify/require"

	"github.com/swactor/provisioning"
	"github.com/swactor/provisioning/fakebackend"
)

func TestNoKeyNamesASecondMachine(t *testing.T) {
	for name, copyOf := range map[string]func(*fakebackend.Store) *fakebackend.Store{
		"a backup":         (*fakebackend.Store).Backup,
		"a moved snapshot": func(s *fakebackend.Store) *fakebackend.Store { return s.CopyTo("elsewhere") },
	} {
		t.Run(name, func(t *testing.T) {
			play(t, func(t *testing.T, w *world) {
				store := new(fakebackend.Store)
				w.run(store, workers(1, "v1"), time.Hour).stop()
				old := copyOf(store)
				w.run(store, workers(2, "v1"), time.Hour).stop()
				used := w.Machines()[1].Key
				w.run(store, workers(1, "v1"), time.Hour).stop()

				p := w.run(old, workers(1, "v1"), 15*time.Minute)
				require.NoError(t, p.Claim(t.Context()))
				require.NoError(t, p.Resume(t.Context()))
				time.Sleep(time.Hour)
				p.stop()
				w.run(old, workers(2, "v1"), time.Hour) // an ordinary deploy, much later
				assert.Equal(t, 2, w.LiveTotal())
				require.Equal(t, 1, w.CreatedKey(used))
				require.Zero(t, w.LiveKey(used))
			})
		})
	}
}

// hiding is a provider whose lists lack a machine until a time.
type hiding struct {
	fakebackend.Drainer
	key   provisioning.ExternalKey
	until time.Time
}

func (h hiding) ListMachines(ctx context.Context, run provisioning.RunID) iter.Seq2[provisioning.Machine, error] {
	return func(yield func(provisioning.Machine, error) bool) {
		for m, err := range h.Drainer.ListMachines(ctx, run) {
			if (m.Key != h.key || time.Now().After(h.until)) && !yield(m, err) {
				return
			}
		}
	}
}

func TestAForgottenMachineInALaterListStillPauses(t *testing.T) {
	play(t, func(t *testing.T, w *world) {
		store := new(fakebackend.Store)
		w.run(store, workers(1, "v1"), time.Hour).stop()
		backup := store.Backup()
		w.run(store, workers(4, "v1"), time.Hour).stop()
		forgotten := w.Machines()[3].Key
		w.Remove("w-1")
		w.Remove("w-2")

		config := w.config(backup, workers(2, "v1"))
		config.Backend = hiding{fakebackend.Drainer{Backend: w.Backend}, forgotten, time.Now().Add(8 * time.Minute)}
		p := w.start(config)
		require.NoError(t, p.Resume(t.Context()))
		time.Sleep(2 * time.Hour)
		require.True(t, p.Status().Paused)
		require.Equal(t, 1, w.LiveKey(forgotten))

		require.NoError(t, p.Resume(t.Context()))
		time.Sleep(2 * time.Hour)
		require.False(t, p.Status().Paused)
		require.Equal(t, 2, w.LiveTotal())
	})
}

func TestARestartNeedsNobodyAndKeepsSmallAttempts(t *testing.T) {
	play(t, func(t *testing.T, w *world) {
		store := new(fakebackend.Store)
		for count := 1; count <= 3; count++ {
			w.run(store, workers(count, "v1"), 10*time.Minute).stop()
		}
		require.Equal(t, 3, w.LiveTotal())
		require.EqualValues(t, 3, w.Machines()[2].Key.Attempt)
	})
}

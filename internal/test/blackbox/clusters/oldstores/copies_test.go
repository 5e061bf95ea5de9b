package oldstores_test

import (
	"bytes"
	"log/slog"
	"strings"
	"testing"
	"time"

	"github.com/stretchr/testify/assert"
	"github.com/stretchr/testify/require"

	"github.com/swactor/provisioning"
	"github.com/swactor/provisioning/fakebackend"
)

func TestACopyWithoutPhonehomeLeavesProductionAlone(t *testing.T) {
	play(t, func(t *testing.T, w *world) {
		store := new(fakebackend.Store)
		w.run(store, workers(5, "v1"), time.Hour)
		production := w.Machines()
		w.run(store.CopyTo("staging"), workers(1, "v1"), time.Hour)
		require.Equal(t, 5, survivors(w.Backend, production))
	})
}

func TestAMovedStoreWithoutMachinesNeedsNobody(t *testing.T) {
	play(t, func(t *testing.T, w *world) {
		store := new(fakebackend.Store)
		w.run(store, workers(0, "v1"), time.Hour).stop()
		w.run(store.CopyTo("moved"), workers(2, "v1"), 5*time.Minute)
		require.Equal(t, 2, w.LiveTotal())
	})
}

func TestOneClaimEndsTheHoldOfAMoveForGood(t *testing.T) {
	for _, lists := range []bool{true, false} {
		play(t, func(t *testing.T, w *world) {
			run := func(store provisioning.Store, count int) process {
				config := w.config(store, workers(count, "v1"))
				if !lists {
					config.Backend = w.Backend
				}
				p := w.start(config)
				time.Sleep(time.Hour)
				return p
			}
			store := new(fakebackend.Store)
			run(store, 2).stop()
			store = store.CopyTo("moved")
			p := run(store, 2)
			require.NoError(t, p.Claim(t.Context()))
			p.stop()
			p = run(store, 3)
			require.Equal(t, 3, w.LiveTotal())
			require.NoError(t, p.Teardown(within(t, time.Hour)))
		})
	}
}

func TestABackupInPlaceNeedsOnlyAResume(t *testing.T) {
	play(t, func(t *testing.T, w *world) {
		store := new(fakebackend.Store)
		w.run(store, workers(2, "v1"), time.Hour).stop()
		require.NoError(t, w.run(store.Backup(), workers(3, "v1"), time.Hour).Resume(t.Context()))
		time.Sleep(5 * time.Minute)
		require.Equal(t, 3, w.LiveTotal())
	})
}

func TestAFleetThatWasReclaimedInADowntimeIsRepaired(t *testing.T) {
	play(t, func(t *testing.T, w *world) {
		store := new(fakebackend.Store)
		w.run(store, workers(2, "v1"), time.Hour).stop()
		w.Remove("w-0")
		w.Remove("w-1")
		w.run(store, workers(2, "v1"), 3*time.Hour)
		require.Equal(t, 2, w.LiveTotal())
	})
}

// Two CI jobs run one image, with one secret and one path.
func TestTwoContainersOfOneImageKeepApart(t *testing.T) {
	playHome(t, func(t *testing.T, w *homeWorld) {
		first := w.runController(new(fakebackend.Store), 3, 0)
		w.runController(new(fakebackend.Store), 3, 2*time.Minute)
		require.NoError(t, first.Teardown(within(t, 3*time.Hour)))
		require.Equal(t, 3, w.cloud.LiveTotal())
	})
}

func TestAStartWithoutARunWarnsThatItsStoreMayBeLost(t *testing.T) {
	play(t, func(t *testing.T, w *world) {
		warns := func(store provisioning.Store, run provisioning.RunID) bool {
			var log bytes.Buffer
			config := w.config(store, workers(1, "v1"))
			config.Backend = struct{ provisioning.EffectBackend }{w.Backend} // A fake loses nothing, so it gets no warning.
			config.Shape.RunID, config.Logger = run, slog.New(slog.NewTextHandler(&log, nil))
			p := w.start(config)
			time.Sleep(time.Minute)
			p.stop()
			return strings.Contains(log.String(), "the store has no run")
		}
		store := new(fakebackend.Store)
		assert.True(t, warns(store, ""))
		assert.False(t, warns(store, ""), "the store has kept its run")
		assert.False(t, warns(new(fakebackend.Store), "named"))
		assert.False(t, warns(provisioning.NoStore, ""))
	})
}

// partlyKnown is a store whose place has a part that only some processes can read.
type partlyKnown struct {
	*fakebackend.Store
	system string
}

func (s partlyKnown) Place() provisioning.Place {
	return provisioning.Place{Location: "table" + s.system, PartialLocation: "table"}
}

func TestAPartOfAPlaceThatCannotBeReadIsNotDifferent(t *testing.T) {
	play(t, func(t *testing.T, w *world) {
		store := new(fakebackend.Store)
		for i, system := range []string{"", " of a", "", " of a", ""} {
			w.run(partlyKnown{store, system}, workers(i+1, "v1"), 10*time.Minute).stop()
			require.Equal(t, i+1, w.LiveTotal())
		}
		p := w.run(partlyKnown{store, " of b"}, workers(1, "v1"), time.Hour)
		require.Equal(t, provisioning.HeldUnheard, p.Status().Hold)
		require.Equal(t, 5, w.LiveTotal())
	})
}

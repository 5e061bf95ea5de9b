//go:build proof

// This file tests accidents that need no person.

package wayback

import (
	"fmt"
	"strings"
	"testing"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/swactor/provisioning"
	"github.com/swactor/provisioning/internal/test/memberscript"
)

func TestAMemberThatReportsIsNotGone(t *testing.T) {
	bothSizes(t, func(w *world, count int) {
		w.Do(func() { w.OtherAccount, w.HiddenUpTo = true, 4 })
		w.Pass(hour)
		require.Len(w.T, w.Live("db"), count)
		w.Do(func() { w.OtherAccount = false })
		w.Pass(20 * minute)
		w.expectWell(count, 0)
	})
}

func TestANewAddressIsFollowed(t *testing.T) {
	for _, off := range []int{1, 6, 40} {
		t.Run(fmt.Sprint(off), func(t *testing.T) {
			play(t, 1, func(w *world) {
				w.Each("db", switchOff)
				for range off {
					w.Pass(minute)
				}
				w.Each("db", func(m *machine) { m.NewHost = "192.0.2.7"; switchOn(m) })
				w.Pass(2 * minute)
				w.expectWell(1, 0)
			})
		})
	}
}

func TestABackupDoesNotBringAnOldAddressBack(t *testing.T) {
	play(t, 1, func(w *world) {
		backup := w.BackUp()
		w.Each("db", func(m *machine) { switchOff(m); m.NewHost = "192.0.2.7"; switchOn(m) })
		w.Pass(2 * minute)
		w.restore(backup)
		require.Contains(w.T, w.Live("app")[0].Needed, "192.0.2.7")
		w.expectWell(1, 0)
	})
}

func TestExitsCostAProvenMemberItsDiskOnlyIfTheyGoOn(t *testing.T) {
	for exits, erased := range map[int]int{4: 0, 60: 1} {
		t.Run(fmt.Sprint(exits), func(t *testing.T) {
			play(t, 3, func(w *world) {
				m := w.Live("db-1")[0]
				for range exits {
					w.Do(func() { m.Running, m.Health, m.Exits = false, memberscript.Failed, m.Exits+1 })
					w.Pass(15 * second)
				}
				w.Pass(25 * minute)
				w.expectWell(3, erased)
			})
		})
	}
}

func TestAMemberThatIsRepairedInAPauseKeepsItsDisk(t *testing.T) {
	play(t, 3, func(w *world) {
		w.press("pause-all")
		for range 60 {
			w.Each("db-1", func(m *machine) { m.Running, m.Health, m.Exits = false, memberscript.Failed, m.Exits+1 })
			w.Pass(15 * second)
		}
		w.Pass(minute)
		w.press("resume")
		w.Pass(15 * minute)
		w.expectWell(3, 0)
	})
}

// The controller does not notice that members recover while their count is 0. Afterwards it calls them up one by one, and a
// client that lost its own servers from the list meanwhile would restart.
func TestAClientKeepsTheServersThatRecoveredAtACountOfZero(t *testing.T) {
	play(t, 3, func(w *world) {
		setCount := func(count int) {
			require.NoError(w.T, w.Controller.Update(w.T.Context(), func(s *provisioning.ClusterShape) { s.Group("db").Count = count }))
		}
		w.Do(func() { w.checkFails = func(*machine) bool { return true } })
		w.Pass(2 * minute)
		require.Zero(w.T, w.Controller.Driver().StatusOf("db").Up)
		setCount(0)
		w.Pass(minute)
		w.Do(func() { w.checkFails = func(*machine) bool { return false } })
		w.Pass(3 * minute)
		app := w.In("app")
		servers := app.Needed
		require.Len(w.T, strings.Split(servers, ","), 3)

		setCount(3)
		w.Pass(time.Millisecond)
		require.Zero(w.T, w.Controller.Driver().StatusOf("db").Up, "the records lag")
		for range 60 {
			w.Pass(second)
			require.Equal(w.T, servers, app.Needed)
		}
		w.expectWell(3, 0)
	})
}

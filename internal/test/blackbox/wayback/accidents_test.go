//go:build proof

// This file tests accidents that need no person.

package wayback

import (
	"fmt"
	"testing"

	"github.com/stretchr/testify/require"
)

func TestAMemberThatReportsIsNotGone(t *testing.T) {
	bothSizes(t, func(w *world, count int) {
		w.do(func() { w.otherAccount, w.hiddenUpTo = true, 4 })
		w.pass(hour)
		require.Len(w.t, w.live("db"), count)
		w.do(func() { w.otherAccount = false })
		w.pass(20 * minute)
		w.expectWell(count, 0)
	})
}

func TestANewAddressIsFollowed(t *testing.T) {
	for _, off := range []int{1, 6, 40} {
		t.Run(fmt.Sprint(off), func(t *testing.T) {
			play(t, 1, func(w *world) {
				w.each("db", switchOff)
				for range off {
					w.pass(minute)
				}
				w.each("db", func(m *machine) { m.newHost = "192.0.2.7"; switchOn(m) })
				w.pass(2 * minute)
				w.expectWell(1, 0)
			})
		})
	}
}

func TestABackupDoesNotBringAnOldAddressBack(t *testing.T) {
	play(t, 1, func(w *world) {
		backup := w.backUp()
		w.each("db", func(m *machine) { switchOff(m); m.newHost = "192.0.2.7"; switchOn(m) })
		w.pass(2 * minute)
		w.restore(backup)
		require.Contains(w.t, w.live("app")[0].needed, "192.0.2.7")
		w.expectWell(1, 0)
	})
}

func TestExitsCostAProvenMemberItsDiskOnlyIfTheyGoOn(t *testing.T) {
	for exits, erased := range map[int]int{4: 0, 60: 1} {
		t.Run(fmt.Sprint(exits), func(t *testing.T) {
			play(t, 3, func(w *world) {
				m := w.live("db-1")[0]
				for range exits {
					w.do(func() { m.running, m.health, m.exits = false, "failed", m.exits+1 })
					w.pass(15 * second)
				}
				w.pass(25 * minute)
				w.expectWell(3, erased)
			})
		})
	}
}

func TestAMemberThatIsRepairedInAPauseKeepsItsDisk(t *testing.T) {
	play(t, 3, func(w *world) {
		w.press("pause-all")
		for range 60 {
			w.each("db-1", func(m *machine) { m.running, m.health, m.exits = false, "failed", m.exits+1 })
			w.pass(15 * second)
		}
		w.pass(minute)
		w.press("resume")
		w.pass(15 * minute)
		w.expectWell(3, 0)
	})
}

//go:build proof

// This file follows each remedy that the status gives for a quorum, and sees it recover. Those for a lost store are in
// adoption_test.go, and those for a slip in the program in mark_test.go.

package wayback

import (
	"errors"
	"testing"

	"github.com/stretchr/testify/require"

	"github.com/swactor/provisioning"
	"github.com/swactor/provisioning/members"
)

// expectAdvice also makes sure that the status is red.
func (w *world) expectAdvice(advice string) {
	w.t.Helper()
	text, red := w.status()
	require.Contains(w.t, text, advice)
	require.True(w.t, red, text)
}

func (w *world) giveUp(prefix string) {
	for _, m := range w.live(prefix) {
		require.True(w.t, w.c.Lost(m.key.Token(), "as advised"))
	}
}

func (w *world) setCount(count int) {
	w.db().Count = count
	require.NoError(w.t, w.c.Update(w.t.Context(), func(s *provisioning.ClusterShape) { s.Group("db").Count = count }))
	w.pass(minute)
}

func TestEachRemedyWorks(t *testing.T) {
	retire := func(w *world) { w.press("retire?id=db-0") }
	off, on := func(w *world) { w.each("db", switchOff) }, func(w *world) { w.each("db", switchOn) }
	checksFail := func(fail bool) func(*world) {
		return func(w *world) { w.do(func() { w.checkFails = func(*machine) bool { return fail } }) }
	}
	image := func(name string) func(*world) {
		return func(w *world) { w.db().Shape.Image = name; w.reload() }
	}
	for advice, c := range map[string]struct {
		count, erased   int
		trouble, remedy func(*world)
	}{
		"Switch on or reboot db-0":      {3, 0, off, on},
		"Switch it on or reboot it":     {1, 0, off, on},
		"Repair the program on db-0":    {3, 0, checksFail(true), checksFail(false)},
		"Repair it":                     {1, 0, checksFail(true), checksFail(false)},
		"Take the change back, or give": {1, 0, image("v2"), image("v1")},
		"with a retry of the group": {1, 0, retire, func(w *world) {
			require.NoError(w.t, members.Retry(w.t.Context(), w.c, "db"))
		}},
		"set the count to 0, then erase the group": {3, 3, off, func(w *world) {
			w.setCount(0)
			w.giveUp("db")
			w.pass(minute)
			w.do(func() {
				for _, m := range w.machines {
					m.votes = false // the founders make another database
				}
			})
			w.setCount(3)
		}},
		"raise bootTimeout": {3, 1, func(w *world) {
			w.do(func() { w.copyTime = 40 * minute })
			retire(w)
			w.pass(55 * minute)
		}, func(w *world) {
			w.config.GroupRetry = map[provisioning.NodeGroupID]provisioning.RetryPolicy{"db": {BootstrapTimeout: hour}}
			w.reload()
			w.pass(65 * minute)
		}},
		"Make room on the disk of db-1": {3, 1, func(w *world) {
			w.each("db-1", func(m *machine) { m.full = true })
			w.giveUp("db-0")
			w.pass(25 * minute)
		}, func(w *world) { w.each("db-1", func(m *machine) { m.full = false }) }},
		"Repair the database so that it admits": {3, 1, func(w *world) {
			w.do(func() { w.changeFails = func(*machine) bool { return true } })
			w.giveUp("db-0")
			w.pass(25 * minute)
		}, func(w *world) { w.do(func() { w.changeFails = func(*machine) bool { return false } }) }},
	} {
		t.Run(advice, func(t *testing.T) {
			play(t, c.count, func(w *world) {
				c.trouble(w)
				w.pass(12 * minute)
				w.expectAdvice(advice)
				c.remedy(w)
				w.pass(6 * minute)
				w.expectWell(c.count, c.erased)
			})
		})
	}
}

// The first member of a rollout has had SIGTERM when another one loses its disk. However its drain ends, the last two disks stay.
func TestAStoppedMemberKeepsADiskThatIsNeeded(t *testing.T) {
	for name, end := range map[string]func(*world){
		"it hangs":     func(w *world) { w.pass(65 * minute) },
		"it exits":     func(w *world) { w.each("db-0", func(m *machine) { m.stopsSlowly, m.state = false, "ended" }) },
		"it goes off":  func(w *world) { w.each("db-0", switchOff) },
		"it has ended": func(w *world) { w.do(func() { w.destroyErr = nil }) },
		"a restart":    func(w *world) { w.do(func() { w.destroyErr = nil }); w.reload() },
	} {
		t.Run(name, func(t *testing.T) {
			play(t, 3, func(w *world) {
				leaver := w.live("db-0")[0]
				w.do(func() {
					if leaver.stopsSlowly = name != "it has ended" && name != "a restart"; !leaver.stopsSlowly {
						w.destroyErr = errors.New("the provider is down")
					}
				})
				w.press("retire?id=db-0")
				w.pass(5 * minute)
				require.False(w.t, leaver.running || leaver.gone, "set-up")
				w.giveUp("db-1")
				w.pass(5 * second)
				end(w)
				w.pass(5 * minute)
				require.False(w.t, leaver.gone)
				w.expectAdvice("Switch it on or reboot it")
				w.each("db-0", func(m *machine) { m.stopsSlowly = false; switchOn(m) })
				w.pass(15 * minute)
				w.expectWell(3, 2)
			})
		})
	}
}

func TestARebootUndoesTheSignalOfACountOfZero(t *testing.T) {
	bothSizes(t, func(w *world, count int) {
		w.groups[0].Edition = 2
		w.reload()
		w.each("db", func(m *machine) { m.stopsSlowly = true })
		w.setCount(0)
		w.setCount(count)
		w.pass(minute)
		require.False(w.t, w.serves(), "set-up")
		w.expectAdvice("reboot")
		w.each("db", switchOn)
		w.pass(5 * minute)
		w.expectWell(count, 0)
	})
}

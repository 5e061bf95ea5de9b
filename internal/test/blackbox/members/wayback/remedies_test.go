//go:build proof

// This file follows each remedy that the status gives for a quorum, and sees it recover. Those for a lost store are in
// adoption_test.go, and those for a slip in the program in mark_test.go.

package wayback

import (
	"errors"
	"testing"

	"github.com/stretchr/testify/require"

	"github.com/swactor/provisioning"
	"github.com/swactor/provisioning/internal/test/memberworld"
	"github.com/swactor/provisioning/members"
)

// expectAdvice also makes sure that the status is red.
func (w *world) expectAdvice(advice string) {
	w.T.Helper()
	text, red := w.status()
	require.Contains(w.T, text, advice)
	require.True(w.T, red, text)
}

func (w *world) giveUp(prefix string) {
	for _, m := range w.Live(prefix) {
		require.True(w.T, w.Controller.Lost(m.Key.Token(), "as advised"))
	}
}

func (w *world) setCount(count int) {
	w.db().Count = count
	require.NoError(w.T, w.Controller.Update(w.T.Context(), func(s *provisioning.ClusterShape) { s.Group("db").Count = count }))
	w.Pass(minute)
}

func TestEachRemedyWorks(t *testing.T) {
	retire := func(w *world) { w.press("retire?id=db-0") }
	off, on := func(w *world) { w.Each("db", switchOff) }, func(w *world) { w.Each("db", switchOn) }
	checksFail := func(fail bool) func(*world) {
		return func(w *world) { w.Do(func() { w.checkFails = func(*machine) bool { return fail } }) }
	}
	image := func(name string) func(*world) {
		return func(w *world) { w.db().Shape.Image = name; w.Restart() }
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
			require.NoError(w.T, members.Retry(w.T.Context(), w.Controller, "db"))
		}},
		"set the count to 0, then erase the group": {3, 3, off, func(w *world) {
			w.setCount(0)
			w.giveUp("db")
			w.Pass(minute)
			w.Do(func() {
				for _, m := range w.Machines {
					m.votes = false // the founders make another database
				}
			})
			w.setCount(3)
		}},
		"raise bootTimeout": {3, 1, func(w *world) {
			w.Config.GroupRetry = map[provisioning.NodeGroupID]provisioning.RetryPolicy{"db": {BootstrapTimeout: 30 * minute}}
			w.Restart()
			w.Do(func() { w.copyTime = 40 * minute })
			retire(w)
			w.Pass(55 * minute)
		}, func(w *world) {
			w.Config.GroupRetry = map[provisioning.NodeGroupID]provisioning.RetryPolicy{"db": {BootstrapTimeout: hour}}
			w.Restart()
			w.Pass(65 * minute)
		}},
		"Make room on the disk of db-1": {3, 1, func(w *world) {
			w.Each("db-1", func(m *machine) { m.DiskIsFull = true })
			w.giveUp("db-0")
			w.Pass(25 * minute)
		}, func(w *world) { w.Each("db-1", func(m *machine) { m.DiskIsFull = false }) }},
		"Repair the database so that it admits": {3, 1, func(w *world) {
			w.Do(func() { w.changeFails = func(*machine) bool { return true } })
			w.giveUp("db-0")
			w.Pass(25 * minute)
		}, func(w *world) { w.Do(func() { w.changeFails = func(*machine) bool { return false } }) }},
	} {
		t.Run(advice, func(t *testing.T) {
			play(t, c.count, func(w *world) {
				c.trouble(w)
				w.Pass(12 * minute)
				w.expectAdvice(advice)
				c.remedy(w)
				w.Pass(6 * minute)
				w.expectWell(c.count, c.erased)
			})
		})
	}
}

// The first member of a rollout has had SIGTERM when another one loses its disk. However its drain ends, the last two disks stay.
func TestAStoppedMemberKeepsADiskThatIsNeeded(t *testing.T) {
	for name, end := range map[string]func(*world){
		"it hangs":     func(w *world) { w.Pass(65 * minute) },
		"it exits":     func(w *world) { w.Each("db-0", func(m *machine) { m.StopsSlowly, m.State = false, memberworld.Ended }) },
		"it goes off":  func(w *world) { w.Each("db-0", switchOff) },
		"it has ended": func(w *world) { w.Do(func() { w.DestroyErr = nil }) },
		"a restart":    func(w *world) { w.Do(func() { w.DestroyErr = nil }); w.Restart() },
	} {
		t.Run(name, func(t *testing.T) {
			play(t, 3, func(w *world) {
				leaver := w.Live("db-0")[0]
				w.Do(func() {
					if leaver.StopsSlowly = name != "it has ended" && name != "a restart"; !leaver.StopsSlowly {
						w.DestroyErr = errors.New("the provider is down")
					}
				})
				w.press("retire?id=db-0")
				w.Pass(5 * minute)
				require.False(w.T, leaver.Running || leaver.IsGone(), "set-up")
				w.giveUp("db-1")
				w.Pass(5 * second)
				end(w)
				w.Pass(5 * minute)
				require.False(w.T, leaver.IsGone())
				w.expectAdvice("Switch it on or reboot it")
				w.Each("db-0", func(m *machine) { m.StopsSlowly = false; switchOn(m) })
				w.Pass(15 * minute)
				w.expectWell(3, 2)
			})
		})
	}
}

// The first successor runs out of time, and the second gets an hour.
func TestADatabaseThatHasGrownIsRepaired(t *testing.T) {
	play(t, 3, func(w *world) {
		w.Do(func() { w.copyTime = 45 * minute })
		w.giveUp("db-0")
		w.Pass(85 * minute)
		w.expectWell(3, 1)
	})
}

// The drain is asked about every few seconds, and the member returns only between two of those calls.
func TestADrainThatIsTakenBackStaysSoAfterACrash(t *testing.T) {
	play(t, 1, func(w *world) {
		for range 10 {
			w.press("retire?id=db-0")
			w.Pass(minute + second)
			require.NoError(w.T, members.Retry(w.T.Context(), w.Controller, "db"))
			w.restore(w.BackUp())
			w.Pass(minute)
			w.expectWell(1, 0)
		}
	})
}

//go:build proof

// This file tests how a quorum takes back the members that its store has forgotten (M16).

package wayback

import (
	"context"
	"errors"
	"fmt"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/swactor/provisioning"
	"github.com/swactor/provisioning/fakebackend"
	"github.com/swactor/provisioning/internal/test/verify"
	"github.com/swactor/provisioning/members"
)

// strand leaves the members as orphans beside successors that wait.
func (w *world) strand() {
	w.Config.Orphans = provisioning.OrphansReported
	w.loseStore()
	w.Pass(15 * minute)
	require.Len(w.T, w.Live("db"), 2*w.db().Count, "set-up")
	w.Config.Orphans = provisioning.OrphansDestroyed
}

func TestALostStoreCostsNoMember(t *testing.T) {
	bothSizes(t, func(w *world, count int) {
		w.loseStore()
		w.Pass(10 * minute)
		w.expectWell(count, 0)
		require.Zero(w.T, w.appDown)
		require.True(w.T, w.Controller.Lost(w.Live("db")[0].Key.Token(), "a token names an adopted machine"))
	})
}

func TestAResumeBeforeTheKeeperHasSeenThePauseFoundsNothing(t *testing.T) {
	bothSizes(t, func(w *world, count int) {
		w.Config.Store = new(fakebackend.Store)
		w.Restart()
		synctest.Wait()
		require.True(w.T, w.Controller.Driver().Paused(), "set-up")
		require.NoError(w.T, w.Controller.Resume(w.T.Context()))
		w.Pass(10 * minute)
		w.expectWell(count, 0)
	})
}

func TestAnOldStoreCostsNoMemberAndRolloutsGoOn(t *testing.T) {
	play(t, 3, func(w *world) {
		backup := w.BackUp()
		w.db().Shape.Image = "v2"
		w.Restart()
		w.Pass(20 * minute)
		w.restore(backup)
		w.Pass(5 * minute)
		w.expectWell(3, 3)
		w.db().Shape.Image = "v3"
		w.Restart()
		w.Pass(20 * minute)
		w.expectWell(3, 6)
		require.Zero(w.T, w.dbDown)
	})
}

func TestAStoreThatIsLostAtAnyMomentOfARollout(t *testing.T) {
	for at := 10 * second; at < 9*minute; at += time.Duration(verify.Target(50, 200)) * second {
		for _, lost := range []bool{false, true} {
			t.Run(fmt.Sprint(at, lost), func(t *testing.T) {
				play(t, 3, func(w *world) {
					w.db().Shape.Image = "v2"
					w.Restart()
					w.Pass(at / 2)
					backup := w.BackUp()
					if w.Pass(at / 2); lost {
						backup = new(fakebackend.Store)
					}
					w.restore(backup)
					w.Pass(40 * minute)
					w.expectWell(3, w.erased())
					require.Zero(w.T, w.dbDown)
				})
			})
		}
	}
}

func TestTheLatestStoreCanStillBePutBack(t *testing.T) {
	play(t, 3, func(w *world) {
		latest := w.Config.Store
		w.Config.Store = new(fakebackend.Store)
		w.db().Count = 1
		for range 2 {
			w.Restart()
			w.Pass(20 * minute)
		}
		w.Config.Store, w.db().Count = latest, 3
		w.Restart()
		w.Pass(minute)
		w.expectWell(3, 0)
	})
}

func TestMembersThatAreOffAreTakenBackOneByOne(t *testing.T) {
	bothSizes(t, func(w *world, count int) {
		w.Do(func() { w.secret = "password" })
		w.Each("db", switchOff)
		w.loseStore()
		w.Pass(90 * minute)
		text, red := w.status()
		require.True(w.T, red)
		require.Contains(w.T, text, "Switch on")
		w.Restart()
		for i := range count {
			w.Each(fmt.Sprint("db-", i), switchOn)
			w.Pass(6 * minute)
		}
		w.expectWell(count, 0)
	})
}

func TestAMemberThatStaysOffIsReplaced(t *testing.T) {
	play(t, 3, func(w *world) {
		w.Each("db-1", switchOff)
		w.loseStore()
		w.Pass(30 * minute)
		w.expectWell(3, 1)
		require.Zero(w.T, w.appDown)
	})
}

func TestForgottenMembersAboveTheCountLeaveInTurn(t *testing.T) {
	play(t, 7, func(w *world) {
		w.db().Count = 3
		w.loseStore()
		w.Pass(20 * minute)
		w.expectWell(3, 4)
		require.Zero(w.T, w.dbDown)
	})
}

func TestEmptySuccessorsGiveWay(t *testing.T) {
	bothSizes(t, func(w *world, count int) {
		w.strand()
		w.Restart()
		w.Pass(25 * minute)
		w.expectWell(count, 0)
	})
}

func TestAPersonChoosesAmongSeveralMachinesOfASlot(t *testing.T) {
	play(t, 1, func(w *world) {
		w.strand()
		empty := w.Live("db")[1]
		w.loseStore()
		w.Pass(80 * minute)
		require.Zero(w.T, w.appDown, "the first client stays while its successors cannot start")
		text, _ := w.status()
		require.Contains(w.T, text, "several forgotten machines")
		require.True(w.T, w.Controller.Lost(empty.Key.Token(), "it is empty"))
		w.Pass(15 * minute)
		w.expectWell(1, 0)
	})
}

// The same process ends the attempt and takes it back.
func TestASuccessorThatHasServedGoesOnlyAtAPersonsWord(t *testing.T) {
	play(t, 1, func(w *world) {
		old := w.Live("db")[0]
		w.Controller.Lost(w.In("app").Key.Token(), "it would refute the lists of the other account")
		w.Pass(10 * minute)
		w.Do(func() { w.OtherAccount, w.HiddenUpTo, old.Cut, w.copyTime = true, 2, true, 0 })
		w.Pass(50 * minute)
		w.Do(func() { w.OtherAccount, old.Cut = false, false })
		w.Pass(30 * minute)
		require.Equal(w.T, 2, w.copies(), w.String())
		successor := w.Live("db")[1]
		require.Equal(w.T, successor.Key, members.List(w.Controller, "db")[0].Key)
		w.Do(func() { old.votes, successor.votes = true, false }) // they are two databases
		w.Controller.Lost(successor.Key.Token(), "the old one has more")
		w.Pass(15 * minute)
		w.expectWell(1, 1)
		require.False(w.T, old.IsGone())
	})
}

// crashingStore fails from one commit on. That commit may land although the process never learns it.
type crashingStore struct {
	provisioning.Store
	left  atomic.Int64
	lands bool
}

func (s *crashingStore) Commit(ctx context.Context, changes []provisioning.Record) error {
	crashed := errors.New("the process has crashed")
	switch left := s.left.Add(-1); {
	case left > 0:
		return s.Store.Commit(ctx, changes)
	case left == 0 && s.lands:
		return errors.Join(crashed, s.Store.Commit(ctx, changes))
	}
	return crashed
}

// The world also replays the journal of each process.
func TestACrashAtAnyCommitOfAnAdoption(t *testing.T) {
	for name, forget := range map[string]func(*world){
		"no store": func(w *world) { w.Config.Store = new(fakebackend.Store) },
		"old store": func(w *world) {
			backup := w.BackUp()
			w.db().Shape.Image = "v2"
			w.Restart()
			w.Pass(15 * minute)
			w.Config.Store = backup
		},
		"empty successors": (*world).strand,
	} {
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			crashes := 0
			for crashed, i := true, 4; crashed; i += verify.Target(1, 13) { // the first commit is that of NewController
				playNow(t, 3, func(w *world) {
					forget(w)
					erased, store := w.erased(), &crashingStore{Store: w.Config.Store, lands: i%2 == 1}
					store.left.Store(int64(i / 2))
					w.Config.Store = store
					w.Stop()
					if w.TryStart() == nil {
						w.Pass(30 * second)
						go w.Controller.Resume(w.T.Context()) // which hangs after the crash
						for end := time.Now().Add(15 * minute); store.left.Load() > 0 && w.Controller.Driver().StatusOf("db").Up < 3; w.Pass(5 * second) {
							require.True(w.T, time.Now().Before(end), "no adoption")
						}
					}
					if crashed = store.left.Load() <= 0; crashed {
						crashes++
					}
					w.Config.Store = store.Store
					w.Restart()
					w.Pass(minute)
					w.press("resume")
					w.Pass(25 * minute)
					w.expectWell(3, erased)
					require.Zero(w.T, w.dbDown)
				})
			}
			verify.AtLeast(t, "crashes in an adoption", crashes, verify.Target(8, 1))
		})
	}
}

func TestAForgottenMinorityReturns(t *testing.T) {
	play(t, 3, func(w *world) {
		backup := w.BackUp()
		w.press("retire?id=db-0")
		w.Pass(6 * minute)
		w.restore(backup)
		w.Pass(40 * minute)
		w.expectWell(3, 1)
	})
}

func TestAnAdoptedMemberThatHasLostItsMarksIsNotEmpty(t *testing.T) {
	play(t, 1, func(w *world) {
		w.Each("db", func(m *machine) {
			m.Started, m.Served, m.Running, m.Founding, m.Health = false, false, false, false, ""
		})
		w.Do(func() { w.checkFails = func(*machine) bool { return true } })
		w.loseStore()
		w.Pass(70 * minute)
		require.Zero(w.T, w.erased(), w.String())
		require.False(w.T, w.Live("db")[0].Founding)
		w.Do(func() { w.checkFails = func(*machine) bool { return false } })
		w.Pass(5 * minute)
		w.expectWell(1, 0)
	})
}

// The members have the second image, and the file names a third that no machine has run.
func TestAPresumedSpecDoesNotBecomeTheFallback(t *testing.T) {
	play(t, 3, func(w *world) {
		backup := w.BackUp()
		w.db().Shape.Image = "v2"
		w.Restart()
		w.Pass(15 * minute)
		w.db().Shape.Image = "v3"
		w.restore(backup)
		w.Pass(45 * minute)
		w.expectWell(3, 3)
		fallback, _ := w.Controller.Fallback("db")
		require.Equal(w.T, "v1", fallback.Shape.Image)
	})
}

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
	w.config.Orphans = provisioning.OrphansReported
	w.loseStore()
	w.pass(15 * minute)
	require.Len(w.t, w.live("db"), 2*w.db().Count, "set-up")
	w.config.Orphans = provisioning.OrphansDestroyed
}

func TestALostStoreCostsNoMember(t *testing.T) {
	bothSizes(t, func(w *world, count int) {
		w.loseStore()
		w.pass(10 * minute)
		w.expectWell(count, 0)
		require.Zero(w.t, w.appDown)
		require.True(w.t, w.c.Lost(w.live("db")[0].key.Token(), "a token names an adopted machine"))
	})
}

func TestAResumeBeforeTheKeeperHasSeenThePauseFoundsNothing(t *testing.T) {
	bothSizes(t, func(w *world, count int) {
		w.config.Store = new(fakebackend.Store)
		w.reload()
		synctest.Wait()
		require.True(w.t, w.c.Driver().Paused(), "set-up")
		require.NoError(w.t, w.c.Resume(w.t.Context()))
		w.pass(10 * minute)
		w.expectWell(count, 0)
	})
}

func TestAnOldStoreCostsNoMemberAndRolloutsGoOn(t *testing.T) {
	play(t, 3, func(w *world) {
		backup := w.backUp()
		w.db().Shape.Image = "v2"
		w.reload()
		w.pass(20 * minute)
		w.restore(backup)
		w.pass(5 * minute)
		w.expectWell(3, 3)
		w.db().Shape.Image = "v3"
		w.reload()
		w.pass(20 * minute)
		w.expectWell(3, 6)
		require.Zero(w.t, w.dbDown)
	})
}

func TestAStoreThatIsLostAtAnyMomentOfARollout(t *testing.T) {
	for at := 10 * second; at < 9*minute; at += time.Duration(verify.Target(50, 200)) * second {
		for _, lost := range []bool{false, true} {
			t.Run(fmt.Sprint(at, lost), func(t *testing.T) {
				play(t, 3, func(w *world) {
					w.db().Shape.Image = "v2"
					w.reload()
					w.pass(at / 2)
					backup := w.backUp()
					if w.pass(at / 2); lost {
						backup = new(fakebackend.Store)
					}
					w.restore(backup)
					w.pass(40 * minute)
					w.expectWell(3, w.erased())
					require.Zero(w.t, w.dbDown)
				})
			})
		}
	}
}

func TestTheLatestStoreCanStillBePutBack(t *testing.T) {
	play(t, 3, func(w *world) {
		latest := w.config.Store
		w.config.Store = new(fakebackend.Store)
		w.db().Count = 1
		for range 2 {
			w.reload()
			w.pass(20 * minute)
		}
		w.config.Store, w.db().Count = latest, 3
		w.reload()
		w.pass(minute)
		w.expectWell(3, 0)
	})
}

func TestMembersThatAreOffAreTakenBackOneByOne(t *testing.T) {
	bothSizes(t, func(w *world, count int) {
		w.do(func() { w.secret = "password" })
		w.each("db", switchOff)
		w.loseStore()
		w.pass(90 * minute)
		text, red := w.status()
		require.True(w.t, red)
		require.Contains(w.t, text, "Switch on")
		w.reload()
		for i := range count {
			w.each(fmt.Sprint("db-", i), switchOn)
			w.pass(6 * minute)
		}
		w.expectWell(count, 0)
	})
}

func TestAMemberThatStaysOffIsReplaced(t *testing.T) {
	play(t, 3, func(w *world) {
		w.each("db-1", switchOff)
		w.loseStore()
		w.pass(30 * minute)
		w.expectWell(3, 1)
		require.Zero(w.t, w.appDown)
	})
}

func TestForgottenMembersAboveTheCountLeaveInTurn(t *testing.T) {
	play(t, 7, func(w *world) {
		w.db().Count = 3
		w.loseStore()
		w.pass(20 * minute)
		w.expectWell(3, 4)
		require.Zero(w.t, w.dbDown)
	})
}

func TestEmptySuccessorsGiveWay(t *testing.T) {
	bothSizes(t, func(w *world, count int) {
		w.strand()
		w.reload()
		w.pass(25 * minute)
		w.expectWell(count, 0)
	})
}

func TestAPersonChoosesAmongSeveralMachinesOfASlot(t *testing.T) {
	play(t, 1, func(w *world) {
		w.strand()
		empty := w.live("db")[1]
		w.loseStore()
		w.pass(80 * minute)
		require.Zero(w.t, w.appDown, "the first client stays while its successors cannot start")
		text, _ := w.status()
		require.Contains(w.t, text, "several forgotten machines")
		require.True(w.t, w.c.Lost(empty.key.Token(), "it is empty"))
		w.pass(15 * minute)
		w.expectWell(1, 0)
	})
}

// The same process ends the attempt and takes it back.
func TestASuccessorThatHasServedGoesOnlyAtAPersonsWord(t *testing.T) {
	play(t, 1, func(w *world) {
		old := w.live("db")[0]
		w.do(func() { w.otherAccount, w.hiddenUpTo, old.cut, w.copyTime = true, 2, true, 0 })
		w.pass(50 * minute)
		w.do(func() { w.otherAccount, old.cut = false, false })
		w.pass(30 * minute)
		require.Equal(w.t, 2, w.copies(), w.String())
		successor := w.live("db")[1]
		require.Equal(w.t, successor.key, members.List(w.c, "db")[0].Key)
		w.do(func() { old.votes, successor.votes = true, false }) // they are two databases
		w.c.Lost(successor.key.Token(), "the old one has more")
		w.pass(15 * minute)
		w.expectWell(1, 1)
		require.False(w.t, old.gone)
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
		"no store": func(w *world) { w.config.Store = new(fakebackend.Store) },
		"old store": func(w *world) {
			backup := w.backUp()
			w.db().Shape.Image = "v2"
			w.reload()
			w.pass(15 * minute)
			w.config.Store = backup
		},
		"empty successors": (*world).strand,
	} {
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			crashes := 0
			for crashed, i := true, 4; crashed; i += verify.Target(1, 13) { // the first commit is that of NewController
				playNow(t, 3, func(w *world) {
					forget(w)
					erased, store := w.erased(), &crashingStore{Store: w.config.Store, lands: i%2 == 1}
					store.left.Store(int64(i / 2))
					w.config.Store = store
					w.stop()
					if w.tryStart() == nil {
						w.pass(30 * second)
						go w.c.Resume(w.t.Context()) // which hangs after the crash
						for end := time.Now().Add(15 * minute); store.left.Load() > 0 && w.c.Driver().StatusOf("db").Up < 3; w.pass(5 * second) {
							require.True(w.t, time.Now().Before(end), "no adoption")
						}
					}
					if crashed = store.left.Load() <= 0; crashed {
						crashes++
					}
					w.config.Store = store.Store
					w.reload()
					w.pass(minute)
					w.press("resume")
					w.pass(25 * minute)
					w.expectWell(3, erased)
					require.Zero(w.t, w.dbDown)
				})
			}
			verify.AtLeast(t, "crashes in an adoption", crashes, verify.Target(8, 1))
		})
	}
}

func TestAForgottenMinorityReturnsOnlyInEdition3(t *testing.T) {
	for edition, erased := range map[int]int{2: 2, 3: 1} {
		t.Run(fmt.Sprint(edition), func(t *testing.T) {
			play(t, 3, func(w *world) {
				w.groups[0].Edition = edition
				backup := w.backUp()
				w.press("retire?id=db-0")
				w.pass(6 * minute)
				w.restore(backup)
				w.pass(40 * minute)
				w.expectWell(3, erased)
			})
		})
	}
}

func TestAnAdoptedMemberThatHasLostItsMarksIsNotEmpty(t *testing.T) {
	play(t, 1, func(w *world) {
		w.each("db", func(m *machine) { m.started, m.served, m.running, m.founder, m.health = false, false, false, false, "" })
		w.do(func() { w.checkFails = func(*machine) bool { return true } })
		w.loseStore()
		w.pass(70 * minute)
		require.Zero(w.t, w.erased(), w.String())
		require.False(w.t, w.live("db")[0].founder)
		w.do(func() { w.checkFails = func(*machine) bool { return false } })
		w.pass(5 * minute)
		w.expectWell(1, 0)
	})
}

// The members have the second image, and the file names a third that no machine has run.
func TestAPresumedSpecDoesNotBecomeTheFallback(t *testing.T) {
	play(t, 3, func(w *world) {
		backup := w.backUp()
		w.db().Shape.Image = "v2"
		w.reload()
		w.pass(15 * minute)
		w.db().Shape.Image = "v3"
		w.restore(backup)
		w.pass(45 * minute)
		w.expectWell(3, 3)
		fallback, _ := w.c.Fallback("db")
		require.Equal(w.t, "v1", fallback.Shape.Image)
	})
}

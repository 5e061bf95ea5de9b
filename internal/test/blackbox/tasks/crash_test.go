// This file ends the service at each write of its store, and lets the store fail or come from a backup (M14).

package tasks

import (
	"context"
	"errors"
	"fmt"
	"sync"
	"testing"
	"time"

	"github.com/stretchr/testify/assert"
	"github.com/stretchr/testify/require"

	"github.com/swactor/provisioning"
	"github.com/swactor/provisioning/fakebackend"
	"github.com/swactor/provisioning/internal/test/verify"
	"github.com/swactor/provisioning/members"
	"github.com/swactor/provisioning/phonehome"
	"github.com/swactor/provisioning/service"
)

var errCrashed = errors.New("the process has crashed")

// crashingStore ends the process that uses it at one commit. From then on it stores nothing, and no machine gets an answer.
type crashingStore struct {
	provisioning.Store
	w     *world
	at    int  // the number of that commit, from 1; 0 for none
	lands bool // it is stored, although the process never learns that

	mu      sync.Mutex
	armed   bool
	commits int
}

func (s *crashingStore) Commit(ctx context.Context, changes []provisioning.Record) error {
	s.mu.Lock()
	defer s.mu.Unlock()
	if s.armed {
		s.commits++
	}
	switch {
	case s.at == 0 || s.commits < s.at:
		return s.Store.Commit(ctx, changes)
	case s.commits == s.at:
		s.w.do(func() { s.w.routes = nil })
		if s.lands {
			return errors.Join(errCrashed, s.Store.Commit(ctx, changes))
		}
	}
	return errCrashed
}

func (s *crashingStore) hasCrashed() bool {
	s.mu.Lock()
	defer s.mu.Unlock()
	return s.at > 0 && s.commits >= s.at
}

// crashStory is a task whose course does not depend on when the service runs.
type crashStory struct {
	setUp            func(*world)
	retries          bool // the first run fails, and a person retries it
	machines, starts int
	done, failures   int
}

var crashStories = map[string]crashStory{
	// Rank 1 is done early. Then rank 0 fails once, so both start again.
	"gang": {machines: 2, starts: 4, done: 2, failures: 1, setUp: func(w *world) {
		w.addTask(2, members.Gang, members.Task{MaxRestarts: 1})
		w.exit = func(m *machine) (int, bool) {
			if m.is("g-1") {
				return 0, m.age() > 10*second
			}
			return max(0, 2-m.starts), m.age() > 30*second
		}
	}},
	// The shares end in the order of their slots, and share 1 fails once.
	"shares": {machines: 3, starts: 4, done: 3, failures: 1, setUp: func(w *world) {
		w.addTask(3, "", members.Task{MaxRestarts: 1})
		w.exit = func(m *machine) (int, bool) {
			if m.is("g-1") && m.starts == 1 {
				return 1, true
			}
			return 0, m.age() > second+25*second*time.Duration(m.spec.Index)
		}
	}},
	"sidecar": {machines: 3, starts: 3, done: 1, setUp: func(w *world) {
		w.addSidecar()
		w.addTask(2, members.Gang, members.Task{Leader: true}, "head")
		w.exit = func(m *machine) (int, bool) { return 0, m.is("g-0") && m.age() > 30*second }
	}},
	// Share 1 fails on its first machine. The retry leaves share 0 alone.
	"retry": {retries: true, machines: 3, starts: 3, done: 2, setUp: func(w *world) {
		w.addTask(2, "", members.Task{})
		w.exit = func(m *machine) (int, bool) {
			if m.is("g-1") && len(w.machines) == 2 {
				return 1, true
			}
			return 0, true
		}
	}},
}

// play runs the story with one crash, and returns how many commits the first process has made.
func (c crashStory) play(t *testing.T, at int, lands bool) (commits int) {
	play(t, func(w *world) {
		store := &crashingStore{Store: w.config.Store, w: w, at: at, lands: lands}
		w.config.Store = store
		c.setUp(w)
		w.start()
		store.mu.Lock()
		store.armed = true
		store.mu.Unlock()
		restarted := false
		for range 15 * 12 {
			if w.pass(5 * second); store.hasCrashed() && !restarted {
				w.stop()
				w.config.Store, restarted = store.Store, true
				w.start()
			} else if r := w.result(); c.retries && r.Failure != "" {
				ctx, cancel := context.WithTimeout(w.t.Context(), second)
				if err := members.Retry(ctx, w.c, "g"); err != nil {
					require.True(w.t, store.hasCrashed(), "%v", err)
				}
				cancel()
			} else if r.Ended {
				break
			}
		}
		r := w.result()
		assert.Equal(w.t, [3]any{true, c.done, c.failures}, [3]any{r.Ended, r.Done, r.Failures}, "ended, done, failures")
		assert.Zero(w.t, w.cloud.LiveTotal(), "machines that are billed when the result says that none is")

		w.stop()
		w.config.Store = store.Store
		w.start()
		w.pass(15 * second)
		w.expect(0, c.machines, c.starts)
		if commits = store.commits; at > 0 && !store.hasCrashed() {
			commits = 0
		}
	})
	return commits
}

func TestNoCrashRunsATaskAgainOrLeavesItBilled(t *testing.T) {
	verify.Slow(t)
	for name, story := range crashStories {
		t.Run(name, func(t *testing.T) {
			writes, crashes := story.play(t, 0, false), 0
			stride := verify.Target(1, 5) // the short form leaves writes out
			for at := 1; at <= writes; at += stride {
				for _, lands := range []bool{false, true} {
					t.Run(fmt.Sprint(at, "/", lands), func(t *testing.T) {
						if story.play(t, at, lands) > 0 {
							crashes++
						}
					})
				}
			}
			// Calls that run at the same time may share a commit, so a run may have a few fewer than the first.
			verify.AtLeast(t, "crashes", crashes, max(2*writes/stride*3/4, 10))
		})
	}
}

func TestMachinesGoOnlyOnceTheResultIsStored(t *testing.T) {
	for _, kind := range []members.Membership{"", members.Gang} {
		play(t, func(w *world) {
			store := w.config.Store.(*fakebackend.Store)
			w.addTask(2, kind, members.Task{})
			w.settle(2)
			store.Fail(assert.AnError)
			w.exit = exitAtOnce(0)
			w.pass(5 * minute)
			require.Zero(w.t, w.working())
			assert.False(w.t, w.result().Ended)
			assert.Equal(w.t, 2, w.cloud.LiveTotal())

			w.stop() // and so forgets the exits
			store.Fail(nil)
			w.start()
			w.pass(minute)
			w.expect(0, 2, 2)
		})
	}
}

func (w *world) backUp() *fakebackend.Store {
	backup := new(fakebackend.Store)
	for record, err := range w.config.Store.Load(w.t.Context()) {
		require.NoError(w.t, err)
		require.NoError(w.t, backup.Commit(w.t.Context(), []provisioning.Record{record}))
	}
	return backup
}

func TestAKnownResultOutlastsAnOldStore(t *testing.T) {
	for _, age := range []string{"empty", "from the middle of the run"} {
		t.Run(age, func(t *testing.T) {
			play(t, func(w *world) {
				w.addSidecar()
				w.addTask(2, members.Gang, members.Task{}, "head")
				w.settle(3)
				backup := w.backUp()
				if age == "empty" {
					backup = new(fakebackend.Store)
				}
				w.exit = func(m *machine) (int, bool) { return 0, m.is("g") }
				w.pass(2 * minute)
				known := w.result()
				require.True(w.t, known.Ended)

				w.stop()
				w.config.Store, w.config.FirstAttempt, w.task().Known = backup, 100, known
				w.start()
				w.pass(5 * minute)
				w.expect(0, 3, 3)
				assert.Equal(w.t, known, w.result())

				w.retry() // the result of the last run must not end this one
				w.restart()
				w.pass(5 * minute)
				w.expect(0, 6, 6)
			})
		})
	}
}

func TestAResultIsKnownBeforeItsMachinesAreGone(t *testing.T) {
	playEachKind(t, func(w *world, kind members.Membership) {
		w.addTask(2, kind, members.Task{})
		w.settle(2)
		backup := w.backUp()
		require.False(w.t, w.result().Over)
		w.exit = exitAtOnce(0)
		for began := time.Now(); !w.result().Over && time.Since(began) < hour; {
			w.pass(time.Second / 10)
		}
		known := w.result()
		require.Equal(w.t, [2]bool{true, false}, [2]bool{known.Over, known.Ended})
		w.pass(2 * minute)

		w.stop()
		w.config.Store, w.config.FirstAttempt, w.task().Known = backup, 100, known
		w.start()
		w.pass(15 * minute)
		w.expect(0, 2, 2)
	})
}

func TestAMemoThatCannotBeReadFailsTheTask(t *testing.T) {
	play(t, func(w *world) {
		w.addTask(1, "", members.Task{})
		w.exit = exitAtOnce(0)
		w.start()
		w.pass(4 * minute)
		require.NoError(w.t, w.c.SetMemos(w.t.Context(), provisioning.Record{Key: "members/g/task", Value: []byte("{")}))
		w.restart()
		w.pass(minute)
		w.expect(1, 1, 1)
		assert.Contains(w.t, w.result().Failure, "cannot be read")
	})
}

// Replicas configure one keeper, and give it a new controller whenever they lead. Another replica has led in between.
func TestAReplicaThatLeadsAgainHasTheResultOfTheOther(t *testing.T) {
	play(t, func(w *world) {
		w.addTask(2, members.Gang, members.Task{})
		keeper, err := members.New(w.groups...)
		require.NoError(w.t, err)
		backend, err := phonehome.New(fakebackend.Lister{Backend: w.cloud}, home)
		require.NoError(w.t, err)
		config := w.config
		config.Backend = backend
		config = service.Safe(keeper.Configure(config))
		lead := func() {
			w.c, err = provisioning.NewController(config)
			require.NoError(w.t, err)
			assert.Zero(w.t, w.result())
			go w.c.Run(w.t.Context())
			w.pass(30 * second)
		}
		lead()
		require.Equal(w.t, 2, w.cloud.LiveTotal())
		w.exit = exitAtOnce(0)
		w.restart()
		w.pass(4 * minute)
		w.stop()
		lead()
		w.expect(0, 2, 2)
	})
}

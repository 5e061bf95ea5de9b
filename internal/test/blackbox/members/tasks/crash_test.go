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
	"github.com/swactor/provisioning/internal/test/memberworld"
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
		s.w.Do(func() { s.w.Routes = nil })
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
		w.Exit = func(m *machine) (int, bool) {
			if m.Is("g-1") {
				return 0, m.Age() > 10*second
			}
			return max(0, 2-m.Starts), m.Age() > 30*second
		}
	}},
	// The shares end in the order of their slots, and share 1 fails once.
	"shares": {machines: 3, starts: 4, done: 3, failures: 1, setUp: func(w *world) {
		w.addTask(3, "", members.Task{MaxRestarts: 1})
		w.Exit = func(m *machine) (int, bool) {
			if m.Is("g-1") && m.Starts == 1 {
				return 1, true
			}
			return 0, m.Age() > second+25*second*time.Duration(m.Spec.Index)
		}
	}},
	"sidecar": {machines: 3, starts: 3, done: 1, setUp: func(w *world) {
		w.addSidecar()
		w.addTask(2, members.Gang, members.Task{Leader: true}, "head")
		w.Exit = func(m *machine) (int, bool) { return 0, m.Is("g-0") && m.Age() > 30*second }
	}},
	// Share 1 fails on its first machine. The retry leaves share 0 alone.
	"retry": {retries: true, machines: 3, starts: 3, done: 2, setUp: func(w *world) {
		w.addTask(2, "", members.Task{})
		w.Exit = func(m *machine) (int, bool) {
			if m.Is("g-1") && len(w.Machines) == 2 {
				return 1, true
			}
			return 0, true
		}
	}},
}

// play runs the story with one crash, and returns how many commits the first process has made.
func (c crashStory) play(t *testing.T, at int, lands bool) (commits int) {
	play(t, func(w *world) {
		store := &crashingStore{Store: w.Config.Store, w: w, at: at, lands: lands}
		w.Config.Store = store
		c.setUp(w)
		w.Start()
		store.mu.Lock()
		store.armed = true
		store.mu.Unlock()
		restarted := false
		for range 15 * 12 {
			if w.Pass(5 * second); store.hasCrashed() && !restarted {
				w.Stop()
				w.Config.Store, restarted = store.Store, true
				w.Start()
			} else if r := w.result(); c.retries && r.Failure != "" {
				ctx, cancel := context.WithTimeout(w.T.Context(), second)
				if err := members.Retry(ctx, w.Controller, "g"); err != nil {
					require.True(w.T, store.hasCrashed(), "%v", err)
				}
				cancel()
			} else if r.Ended {
				break
			}
		}
		r := w.result()
		assert.Equal(w.T, [3]any{true, c.done, c.failures}, [3]any{r.Ended, r.Done, r.Failures}, "ended, done, failures")
		assert.Zero(w.T, w.Cloud.LiveTotal(), "machines that are billed when the result says that none is")

		w.Stop()
		w.Config.Store = store.Store
		w.Start()
		w.Pass(15 * second)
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
			store := w.Config.Store.(*fakebackend.Store)
			w.addTask(2, kind, members.Task{})
			w.Settle(2)
			store.Fail(assert.AnError)
			w.Exit = exitAtOnce(0)
			w.Pass(5 * minute)
			require.Zero(w.T, w.Working())
			assert.False(w.T, w.result().Ended)
			assert.Equal(w.T, 2, w.Cloud.LiveTotal())

			w.Stop() // and so forgets the exits
			store.Fail(nil)
			w.Start()
			w.Pass(minute)
			w.expect(0, 2, 2)
		})
	}
}

func TestAKnownResultOutlastsAnOldStore(t *testing.T) {
	for _, age := range []string{"empty", "from the middle of the run"} {
		t.Run(age, func(t *testing.T) {
			play(t, func(w *world) {
				w.addSidecar()
				w.addTask(2, members.Gang, members.Task{}, "head")
				w.Settle(3)
				backup := w.BackUp()
				if age == "empty" {
					backup = new(fakebackend.Store)
				}
				w.Exit = func(m *machine) (int, bool) { return 0, m.Is("g") }
				w.Pass(2 * minute)
				known := w.result()
				require.True(w.T, known.Ended)

				w.Stop()
				w.Config.Store, w.Config.FirstAttempt, w.task().Known = backup, 100, known
				w.Start()
				w.Pass(5 * minute)
				w.expect(0, 3, 3)
				assert.Equal(w.T, known, w.result())

				w.retry() // the result of the last run must not end this one
				w.Restart()
				w.Pass(5 * minute)
				w.expect(0, 6, 6)
			})
		})
	}
}

func TestAResultIsKnownBeforeItsMachinesAreGone(t *testing.T) {
	playEachKind(t, func(w *world, kind members.Membership) {
		w.addTask(2, kind, members.Task{})
		w.Settle(2)
		backup := w.BackUp()
		require.False(w.T, w.result().Over)
		w.Exit = exitAtOnce(0)
		for began := time.Now(); !w.result().Over && time.Since(began) < hour; {
			w.Pass(time.Second / 10)
		}
		known := w.result()
		require.Equal(w.T, [2]bool{true, false}, [2]bool{known.Over, known.Ended})
		w.Pass(2 * minute)

		w.Stop()
		w.Config.Store, w.Config.FirstAttempt, w.task().Known = backup, 100, known
		w.Start()
		w.Pass(15 * minute)
		w.expect(0, 2, 2)
	})
}

func TestAMemoThatCannotBeReadFailsTheTask(t *testing.T) {
	play(t, func(w *world) {
		w.addTask(1, "", members.Task{})
		w.Exit = exitAtOnce(0)
		w.Start()
		w.Pass(4 * minute)
		require.NoError(w.T, w.Controller.SetMemos(w.T.Context(), provisioning.Record{Key: "members/g/task", Value: []byte("{")}))
		w.Restart()
		w.Pass(minute)
		w.expect(1, 1, 1)
		assert.Contains(w.T, w.result().Failure, "cannot be read")
	})
}

// Replicas configure one keeper, and give it a new controller whenever they lead. Another replica has led in between.
func TestAReplicaThatLeadsAgainHasTheResultOfTheOther(t *testing.T) {
	play(t, func(w *world) {
		w.addTask(2, members.Gang, members.Task{})
		keeper, err := members.New(w.Groups...)
		require.NoError(w.T, err)
		backend, err := phonehome.New(fakebackend.Lister{Backend: w.Cloud}, memberworld.Home)
		require.NoError(w.T, err)
		config := w.Config
		config.Backend = backend
		config = service.Safe(keeper.Configure(config))
		lead := func() {
			w.Controller, err = provisioning.NewController(config)
			require.NoError(w.T, err)
			assert.Zero(w.T, w.result())
			go w.Controller.Run(w.T.Context())
			w.Pass(30 * second)
		}
		lead()
		require.Equal(w.T, 2, w.Cloud.LiveTotal())
		w.Exit = exitAtOnce(0)
		w.Restart()
		w.Pass(4 * minute)
		w.Stop()
		lead()
		w.expect(0, 2, 2)
	})
}

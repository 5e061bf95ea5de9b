package defaults_test

import (
	"context"
	"testing"
	"time"

	"github.com/stretchr/testify/assert"
	"github.com/stretchr/testify/require"

	"github.com/swactor/provisioning"
	"github.com/swactor/provisioning/fakebackend"
	"github.com/swactor/provisioning/internal/test/jobworld"
	"github.com/swactor/provisioning/internal/test/verify"
	"github.com/swactor/provisioning/pool"
)

func (w *world) useOtherAccount(isOther bool) { w.Do(func() { w.isInOtherAccount = isOther }) }

// tearDown gives up after three hours.
func (w *world) tearDown() error {
	ctx, cancel := context.WithTimeout(w.T.Context(), 3*time.Hour)
	defer cancel()
	return w.Controller().Teardown(ctx)
}

// startToTearDown begins a process that calls Teardown at once.
func (w *world) startToTearDown() error {
	w.Stop()
	s := w.NewProcess()
	s.Open(s.Configure(s.Config))
	return w.tearDown()
}

func TestTheCredentialsOfAnotherAccountLeakNothing(t *testing.T) {
	verify.Slow(t)
	for name, story := range map[string]func(*testing.T, *world){
		"a start":             func(_ *testing.T, w *world) { w.Start() },
		"a start after a 503": func(_ *testing.T, w *world) { w.Do(func() { w.failingLists = 1 }); w.Start() },
		"a deploy":            func(_ *testing.T, w *world) { w.deploy("v2") },
		"a lower count":       func(_ *testing.T, w *world) { w.resize(2); w.Start() },
		"a higher count":      func(_ *testing.T, w *world) { w.resize(20); w.Start() },
		"while it runs":       func(_ *testing.T, w *world) { w.Run(6 * time.Minute); w.infect(2, crashed) },
		"a teardown": func(t *testing.T, w *world) {
			assert.ErrorContains(t, w.startToTearDown(), "the credentials are probably those of another account")
			w.Start()
		},
		"a teardown after a 503": func(t *testing.T, w *world) {
			w.Do(func() { w.failingLists = 1 })
			assert.Error(t, w.startToTearDown())
			w.Start()
		},
	} {
		t.Run(name, func(t *testing.T) {
			playEach(t, allKinds, program{Size: 6}, func(t *testing.T, w *world) {
				w.useOtherAccount(true)
				story(t, w)
				w.Run(2 * time.Hour)
				assert.Zero(t, jobworld.Read(w.World, func() int { return w.misdirected }), "creates and destroys in the other account")
				assert.Len(t, w.Controller().Billed(), 6)
				assert.Contains(t, w.Controller().ExplainCluster().String(), "the credentials are probably those of another account")

				w.useOtherAccount(false)
				require.NoError(t, w.startToTearDown())
				assert.Empty(t, w.Live())
			})
		})
	}
}

func TestTheRightCredentialsEndTheHoldWithoutARestart(t *testing.T) {
	playEach(t, allKinds, program{Size: 4}, func(t *testing.T, w *world) {
		w.useOtherAccount(true)
		w.deploy("v2")
		w.Run(3 * time.Hour)
		w.useOtherAccount(false)
		w.minutesUntil(time.Hour, func() bool { return w.workingWith("v2") == 4 && len(w.Live()) == 4 })
	})
}

func TestTheTimeOfADrainStandsStillInAnotherAccount(t *testing.T) {
	play(t, program{Size: 3}, func(t *testing.T, w *world) {
		w.Config.Retry.DrainTimeout = time.Hour
		w.Start()
		w.startJobs(3, 3*time.Hour+30*time.Minute)
		w.setCount(0)
		w.Run(time.Minute)
		w.useOtherAccount(true)
		w.Run(3 * time.Hour)
		w.useOtherAccount(false)
		w.Run(time.Hour)
		assert.Empty(t, w.Cloud.Jobs(fakebackend.JobKilled))
		assert.Empty(t, w.Live())
	})
}

// Somebody else has got the addresses of machines that are gone, so their checks pass.
func TestMachinesThatAreGoneAreReplacedAlthoughAnAddressAnswers(t *testing.T) {
	vanish := func(w *world, reused int) []*jobworld.Host {
		w.Stop()
		old := w.Live()
		for i, h := range old {
			w.Do(func() { h.Dead, w.isReused[h.Key] = true, i < reused })
			w.Cloud.Remove(h.Key.Node)
		}
		w.Start()
		return old
	}
	play(t, program{Size: 3}, func(_ *testing.T, w *world) {
		vanish(w, 1)
		w.minutesUntil(20*time.Minute, func() bool { return w.lacks() == 0 })
	})
	for _, tearsDown := range []bool{false, true} {
		play(t, program{Size: 3}, func(t *testing.T, w *world) {
			old := vanish(w, 3)
			w.Run(time.Hour)
			for _, h := range old {
				require.True(t, w.Controller().Lost(h.Key.Token(), "it is gone"))
			}
			if tearsDown {
				require.NoError(t, w.tearDown())
				return
			}
			w.minutesUntil(6*time.Minute, func() bool { return w.lacks() == 0 })
		})
	}
}

// The machines have lost their labels, for example.
func TestAnEmptyListHoldsNothingUpIfTheProviderKnowsTheMachines(t *testing.T) {
	play(t, program{Size: 3}, func(t *testing.T, w *world) {
		w.Do(func() { w.listsNothing = true })
		require.NoError(t, w.startToTearDown())
		assert.Empty(t, w.Live())
	})
}

func TestListsThatKeepFailingHoldUpNoDestroyForLong(t *testing.T) {
	play(t, program{Size: 3}, func(_ *testing.T, w *world) {
		w.Do(func() { w.failingLists = 1_000_000 })
		w.resize(1)
		w.Start()
		w.minutesUntil(4*time.Minute, func() bool { return len(w.Live()) == 1 })
	})
}

func TestOneWrongAccountDoesNotStopAnotherProvider(t *testing.T) {
	prepare(t, program{Size: 2}, func(t *testing.T, w *world) {
		good := fakebackend.New(fakebackend.Config{})
		go good.Run(t.Context())
		other := group("other", 10, "v1")
		other.Provider = "good"
		w.OnProcess = func(s *jobworld.Process) {
			s.Config.Shape.Groups = append(s.Config.Shape.Groups, other)
			s.Config.Backend = provisioning.ByProvider{"": s.Config.Backend, "good": fakebackend.Lister{Backend: good}}
		}
		w.Start()
		w.Run(time.Hour)
		w.useOtherAccount(true)
		other.Count = 1
		w.resize(0)
		w.Start()
		good.Kill("other-0")
		w.Run(time.Hour)
		assert.Equal(t, 1, good.LiveTotal())
		assert.Equal(t, 2, good.Created("other-0"))
		assert.Len(t, w.Controller().Billed(), 3)
	})
}

// A second service has the RunID of the first, and a store of its own.
func TestATeardownSparesTheMachinesThatHaveMadeTheClusterPause(t *testing.T) {
	for name, tearDown := range map[string]func(*testing.T, *world){
		"at a start": func(t *testing.T, w *world) {
			assert.ErrorIs(t, w.startToTearDown(), provisioning.ErrForgottenMachines)
		},
		"while it runs": func(t *testing.T, w *world) { assert.ErrorIs(t, w.tearDown(), provisioning.ErrForgottenMachines) },
		"through the driver": func(t *testing.T, w *world) {
			require.NoError(t, w.Controller().Driver().Teardown(t.Context()))
			w.Run(time.Hour)
			assert.ErrorIs(t, w.tearDown(), provisioning.ErrForgottenMachines)
		},
	} {
		for _, ranFor := range []time.Duration{0, 2 * time.Minute, time.Hour} {
			t.Run(name+"/"+ranFor.String(), func(t *testing.T) {
				play(t, program{Size: 3}, func(t *testing.T, w *world) {
					theirs := w.Live()
					w.Stop()
					w.Store = new(fakebackend.Store)
					w.deploy("v2")
					w.Run(ranFor)
					tearDown(t, w)
					w.Run(time.Hour)
					assert.Equal(t, theirs, w.Live())
					assert.Empty(t, jobworld.Read(w.World, func() map[provisioning.ExternalKey]bool { return w.cordoned }))
				})
			})
		}
	}
}

func TestATeardownAfterARestoreGivesTheKnownMachinesBackAndTheOthersAfterResume(t *testing.T) {
	play(t, program{Size: 10}, func(t *testing.T, w *world) {
		backup := w.Store.Snapshot()
		w.setCount(11)
		w.Run(time.Hour)
		w.Stop()
		w.Store = backup
		w.Start()
		w.Run(time.Hour)
		require.ErrorIs(t, w.tearDown(), provisioning.ErrForgottenMachines)
		assert.Len(t, w.Live(), 1)

		require.NoError(t, w.Controller().Resume(t.Context()))
		w.Run(6 * time.Minute)
		assert.NoError(t, w.tearDown())
		assert.Empty(t, w.Live())
	})
}

func TestAPauseOfTheOperatorSparesNoOrphanInATeardown(t *testing.T) {
	play(t, program{Size: 3}, func(t *testing.T, w *world) {
		first := w.Live()[0]
		require.NoError(t, w.Controller().Retire(t.Context(), first.Key, "for the test"))
		w.Run(10 * time.Minute)
		require.NoError(t, w.Controller().Pause(t.Context()))
		_, err := w.Cloud.CreateLease(t.Context(), provisioning.CreateLeaseRequest{Key: first.Key, Spec: first.Spec}) // a late create
		require.NoError(t, err)
		w.Run(time.Hour)
		require.Equal(t, 1, w.Controller().Status().Orphans)
		require.NoError(t, w.tearDown())
		assert.Zero(t, w.Cloud.LiveTotal())
	})
}

// A reserve passes the checks of its stopped machines without asking them.
func TestStoppedMachinesSayNothingAboutTheAccount(t *testing.T) {
	withReserve := func(story func(*testing.T, *world)) {
		prepare(t, program{Kind: warmPool, Size: 4}, func(t *testing.T, w *world) {
			w.Can, w.Pool = jobworld.CanStop, &pool.Config{Max: 20, Warm: 1, Reserve: 10, MaxJobTime: time.Hour}
			w.Start()
			w.Run(2 * time.Hour)
			require.Len(t, w.Live(), 11)
			story(t, w)
		})
	}
	withReserve(func(t *testing.T, w *world) {
		for _, h := range w.Live() {
			if jobworld.Read(w.World, func() bool { return !h.StoppedAt.IsZero() }) {
				w.Take(h.Key)
			}
		}
		w.Run(30 * time.Minute)
		require.NoError(t, w.tearDown())
		assert.Empty(t, w.Live())
	})
	withReserve(func(t *testing.T, w *world) {
		w.useOtherAccount(true)
		assert.ErrorContains(t, w.startToTearDown(), "another account")
		assert.Len(t, w.Controller().Billed(), 11)
	})
}

func TestALookUpEndsADoubtWhileListsFail(t *testing.T) {
	play(t, program{Size: 3}, func(t *testing.T, w *world) {
		w.useOtherAccount(true)
		w.Run(10 * time.Minute)
		w.Do(func() { w.failingLists = 1_000_000 })
		w.setCount(1)
		w.Run(time.Hour)
		assert.Len(t, w.Controller().Billed(), 3)
		w.useOtherAccount(false)
		w.minutesUntil(5*time.Minute, func() bool { return len(w.Live()) == 1 })
	})
}

// This file tests the drains that a tenant holds with ErrDrainHeld. Tenants may hang here, so the
// world runs in a synctest bubble instead of being stepped.

package leaving_test

import (
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"iter"
	"slices"
	"strings"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"

	"github.com/stretchr/testify/assert"
	"github.com/stretchr/testify/require"

	"github.com/swactor/provisioning"
	"github.com/swactor/provisioning/internal/test/jobworld"
	"github.com/swactor/provisioning/internal/test/verify"
)

const (
	drainLimit   = 5 * time.Minute
	holdInterval = 5 * time.Second
	holdReason   = "w-1 has not caught up"
)

var errHeld = fmt.Errorf("%w: %s", provisioning.ErrDrainHeld, holdReason)

// database is a world with a group of two, and also the tenant of that group. The machine of w-0 has
// the only copy of some data.
type database struct {
	*jobworld.World
	only  *machine
	reply atomic.Pointer[func(context.Context) error]
	asked atomic.Int64 // calls of the tenant
	hides atomic.Bool  // lists lack all machines
}

// withDatabase runs a story in a cluster that is up, and whose tenant holds every drain.
func withDatabase(t *testing.T, story func(*testing.T, *database)) {
	synctest.Test(t, func(t *testing.T) {
		db := &database{World: jobworld.New(t, jobworld.Options{})}
		db.Group.Count, db.Config.Retry.DrainTimeout = 2, drainLimit
		db.Config.Tenants = map[provisioning.NodeGroupID]provisioning.Tenant{"w": db}
		db.Wrap = func(b jobworld.Backend) jobworld.Backend { return hiding{b, &db.hides} }
		db.answer(errHeld)
		db.Start()
		db.Run(time.Hour)
		require.True(t, db.Controller().Status().Converged)
		db.only = db.Host(db.Cloud.Machines()[0].Key)
		story(t, db)
	})
}

// withHold is like withDatabase, but w-0 was retired a minute ago.
func withHold(t *testing.T, story func(*testing.T, *database)) {
	withDatabase(t, func(t *testing.T, db *database) {
		db.retire()
		db.Run(time.Minute)
		db.expectHeld(holdReason)
		story(t, db)
	})
}

func (*database) Serve(context.Context, *provisioning.Controller) {}

func (db *database) DrainNode(ctx context.Context, _ provisioning.DrainNodeRequest) error {
	db.asked.Add(1)
	return (*db.reply.Load())(ctx)
}

// answer lets the tenant return these errors, and repeat the last.
func (db *database) answer(errs ...error) {
	var calls atomic.Int64
	db.replyWith(func(context.Context) error { return errs[min(int(calls.Add(1)), len(errs))-1] })
}

func (db *database) replyWith(reply func(context.Context) error) { db.reply.Store(&reply) }

// askedIn lets time pass, and returns how often the tenant was called meanwhile.
func (db *database) askedIn(d time.Duration) int {
	before := db.asked.Load()
	db.Run(d)
	return int(db.asked.Load() - before)
}

func (db *database) retire() {
	require.NoError(db.T, db.Controller().Retire(db.T.Context(), db.only.Key, "a new kernel"))
}

// dropTenant starts a process without the tenant.
func (db *database) dropTenant() {
	db.Config.Tenants, db.Config.Retry.DrainTimeout = nil, 0
	db.Start()
}

func (db *database) backendDrains() int { return db.Cloud.Calls("w-0", provisioning.DrainNode) }

func (db *database) explain() string {
	e, _ := db.Controller().Explain("w-0")
	return e.String()
}

// expectHeld fails unless the machine exists, its agent has heard nothing, and the state has the hold.
func (db *database) expectHeld(reason string) {
	db.T.Helper()
	require.True(db.T, db.Exists(db.only), "the only copy is gone")
	require.Zero(db.T, db.backendDrains())
	state := db.Controller().Snapshot()
	require.NoError(db.T, state.Check())
	n, _ := state.Node("w-0")
	require.Contains(db.T, n.Record.Leaving.Held, reason)
}

// expectGoneIn fails unless the machine is destroyed between two times from now.
func (db *database) expectGoneIn(earliest, latest time.Duration) {
	db.T.Helper()
	db.Run(earliest)
	require.True(db.T, db.Exists(db.only), "it is gone too early")
	db.Run(latest - earliest)
	require.False(db.T, db.Exists(db.only), db.explain())
}

// expectRelease ends the hold, and fails unless the drain then ends without running out. The drain of another
// machine may have run out, for example that of a stand-in whose boot was cut short by a crash.
func (db *database) expectRelease() {
	db.T.Helper()
	db.answer(nil)
	db.expectGoneIn(0, 4*time.Minute)
	for _, e := range jobworld.Read(db.World, func() []provisioning.Event { return db.Events }) {
		if e.Kind == provisioning.EventDrainExpired {
			require.NotEqual(db.T, db.only.Key.Node, e.Node, e.Reason)
		}
	}
}

// hiding is a backend whose lists may be empty although its machines run.
type hiding struct {
	jobworld.Backend
	hides *atomic.Bool
}

func (h hiding) ListMachines(ctx context.Context, run provisioning.RunID) iter.Seq2[provisioning.Machine, error] {
	if h.hides.Load() {
		return func(func(provisioning.Machine, error) bool) {}
	}
	return h.Backend.ListMachines(ctx, run)
}

func TestAHeldDrainDoesNotTimeOutAndSaysWhy(t *testing.T) {
	withHold(t, func(t *testing.T, db *database) {
		assert.InDelta(t, 720, db.askedIn(time.Hour), 1, "one call in 5 seconds")
		db.expectHeld(holdReason)
		assert.Contains(t, db.explain(), "the drain is held: "+holdReason)
		e, _ := db.Controller().Explain("w-0")
		assert.Contains(t, e.WaitingFor(), "the end of the hold, which has no deadline")

		db.answer(fmt.Errorf("%w: w-1 is down", provisioning.ErrDrainHeld))
		db.Run(holdInterval)
		assert.Contains(t, db.explain(), "w-1 is down")
		db.expectRelease()
		assert.Equal(t, 1, db.backendDrains())
	})
}

func TestARetryAfterOnlyLengthensTheIntervalOfAHold(t *testing.T) {
	withHold(t, func(t *testing.T, db *database) {
		db.answer(provisioning.RetryAfter(errHeld, time.Second))
		assert.InDelta(t, 120, db.askedIn(10*time.Minute), 1)
		db.answer(provisioning.RetryAfter(errHeld, time.Minute))
		assert.InDelta(t, 8, db.askedIn(10*time.Minute), 2, "a minute, and some jitter")
		db.expectHeld(holdReason)
	})
}

func TestEveryDrainCanBeHeld(t *testing.T) {
	verify.Slow(t)
	for reason, leave := range map[provisioning.LeaveReason]func(*database){
		"retired":   (*database).retire,
		"undesired": func(db *database) { db.Deploy(func(g *provisioning.NodeGroupSpec) { g.Count = 0 }) },
		"outdated":  func(db *database) { db.SetImage("v2") },
		"aged": func(db *database) {
			db.Deploy(func(g *provisioning.NodeGroupSpec) { g.Health.MaxAgeSeconds, g.Rollout.MaxUnavailable = 3600, 2 })
		},
		"ending": func(db *database) { db.Controller().LeaseEnds(db.only.Key.Token(), 2*time.Minute) },
		"replaced": func(db *database) {
			_, err := db.Controller().Replace("w-0", "it is slow")
			require.NoError(db.T, err)
		},
		"failed": func(db *database) {
			db.Controller().Deliver(provisioning.Observation{Kind: provisioning.AgentFailed, Node: "w-0", Attempt: db.only.Key.Attempt})
		},
		"suspected": func(db *database) {
			db.Deploy(func(g *provisioning.NodeGroupSpec) {
				g.Health = provisioning.Health{ToleranceSeconds: 180, KeepFailedSeconds: 60}
			})
			db.Do(func() { db.only.Cut = true })
			db.After(10*time.Minute, func() { db.only.Cut = false })
		},
	} {
		t.Run(string(reason), func(t *testing.T) {
			withDatabase(t, func(t *testing.T, db *database) {
				leave(db)
				db.Run(time.Hour)
				db.expectHeld(holdReason)
				e, _ := db.Controller().Explain("w-0")
				assert.Equal(t, reason, e.Leaving)
				db.expectRelease()
			})
		})
	}
}

// No slot remembers the machine, as after the restore of a backup.
func TestTheDrainOfAnOrphanCanBeHeld(t *testing.T) {
	withDatabase(t, func(t *testing.T, db *database) {
		orphan := db.Cloud.Add(provisioning.ExternalKey{Run: "r", Node: "w-7", Attempt: 1})
		db.Run(time.Hour)
		db.Start()
		db.Run(3 * time.Hour)
		require.Positive(t, db.asked.Load())
		require.Equal(t, 1, db.Cloud.LiveKey(orphan.Key))
		db.answer(nil)
		db.Run(time.Minute)
		require.Zero(t, db.Cloud.LiveKey(orphan.Key))
	})
}

// Each trouble lasts for many times the limit of the drain. It also checks that it has happened.
func TestWhatAHoldOutlasts(t *testing.T) {
	verify.Slow(t)
	const long = time.Hour
	failWith := func(reply func(context.Context) error, shown string) func(*testing.T, *database) {
		return func(t *testing.T, db *database) {
			db.replyWith(reply)
			require.Positive(t, db.askedIn(long))
			assert.Contains(t, db.explain(), holdReason)
			assert.Contains(t, db.explain(), shown)
		}
	}
	returns := func(err error) func(context.Context) error { return func(context.Context) error { return err } }
	pause := func(begin func(*provisioning.Controller, context.Context) error) func(*testing.T, *database) {
		return func(t *testing.T, db *database) {
			require.NoError(t, begin(db.Controller(), t.Context()))
			db.Run(long)
			require.NoError(t, db.Controller().Resume(t.Context()))
		}
	}
	for name, trouble := range map[string]func(*testing.T, *database){
		"an error":  failWith(returns(errors.New("no leader")), "no leader"),
		"a refusal": failWith(returns(provisioning.NotStarted(errors.New("no leader"))), "no leader"),
		"throttling": func(t *testing.T, db *database) {
			db.answer(provisioning.ErrThrottled)
			require.Positive(t, db.askedIn(long))
		},
		"a panic":              failWith(func(context.Context) error { panic("no leader") }, "no leader"),
		"a timeout":            failWith(func(ctx context.Context) error { <-ctx.Done(); return ctx.Err() }, "in a row"),
		"a yes that is late":   failWith(func(ctx context.Context) error { <-ctx.Done(); time.Sleep(time.Second); return nil }, "in a row"),
		"a call that hangs":    failWith(func(context.Context) error { time.Sleep(long); return nil }, "in a row"),
		"a hold with an error": failWith(returns(errors.Join(provisioning.LeaseLost(errors.New("no leader")), errHeld)), "no leader"),
		"Pause":                pause((*provisioning.Controller).Pause),
		"PauseAll":             pause((*provisioning.Controller).PauseAll),
		"a downtime": func(_ *testing.T, db *database) {
			db.Process().Kill()
			db.Run(long)
			db.Start()
		},
		"a restart into a tenant that fails": func(t *testing.T, db *database) {
			db.Process().Kill()
			db.answer(errors.New("no leader"))
			db.Start()
			require.Positive(t, db.askedIn(long))
		},
		"a restart that turns drains off": func(t *testing.T, db *database) {
			db.Config.Retry.DrainTimeout = -1
			db.Start()
			require.Positive(t, db.askedIn(long))
		},
		"crashes at any step": func(t *testing.T, db *database) {
			ctx, cancel := context.WithTimeout(t.Context(), long)
			defer cancel()
			db.Crash(ctx, 8, time.Minute, 2*time.Minute)
			require.Positive(t, db.TornCommits)
		},
		"gaps between calls of Run": func(t *testing.T, db *database) {
			db.Stop()
			db.answer(errors.New("no leader"))
			s := db.NewProcess()
			s.Open(s.Config)
			for range 12 {
				require.NoError(t, db.RunFor(s.Controller, time.Minute))
				db.Run(drainLimit)
			}
			db.Start()
		},
		"a store that fails": func(t *testing.T, db *database) {
			db.Store.Fail(errors.New("the disk is full"))
			db.Run(long)
			require.Error(t, db.Controller().Status().StoreErr())
			db.Store.Fail(nil)
		},
		"the exit of the agent": func(t *testing.T, db *database) {
			db.Exit(db.only.Key, "1")
			db.Run(long)
			db.Start()
			n, _ := db.Controller().Driver().Node("w-0")
			require.True(t, n.Record.Leaving.Exited)
		},
		"lists that lack the machine": func(t *testing.T, db *database) {
			before := db.Cloud.Calls("w-0", provisioning.LookupEndpoint)
			db.hides.Store(true)
			db.Run(long)
			require.Greater(t, db.Cloud.Calls("w-0", provisioning.LookupEndpoint), before)
			db.hides.Store(false)
		},
		"an announced end that does not come": func(t *testing.T, db *database) {
			require.True(t, db.Controller().LeaseEnds(db.only.Key.Token(), time.Minute))
		},
		"the removal of the group": func(t *testing.T, db *database) {
			require.NoError(t, db.Controller().Update(t.Context(), func(s *provisioning.ClusterShape) { s.Groups[0].GroupID = "other" }))
		},
	} {
		t.Run(name, func(t *testing.T) {
			withHold(t, func(t *testing.T, db *database) {
				trouble(t, db)
				db.answer(errHeld)
				db.Run(time.Second)
				db.expectHeld(holdReason)
				db.Run(long)
				db.expectHeld(holdReason)
				db.expectRelease()
			})
		})
	}
}

func TestPauseAllDoesNotAskAboutAHeldNode(t *testing.T) {
	withDatabase(t, func(t *testing.T, db *database) {
		db.Deploy(func(g *provisioning.NodeGroupSpec) { g.Count = 0 })
		db.Run(time.Minute)
		require.NoError(t, db.Controller().PauseAll(t.Context()))
		db.answer(nil)
		require.Zero(t, db.askedIn(time.Hour))
		db.expectHeld(holdReason)
		require.NoError(t, db.Controller().Resume(t.Context()))
		db.expectRelease()
	})
}

func TestAHoldEndsWithItsMachine(t *testing.T) {
	for name, row := range map[string]struct {
		lose   func(*database)
		within time.Duration
	}{
		"Lost":            {func(db *database) { db.Controller().Lost(db.only.Key.Token(), "its rack has burned") }, time.Second},
		"LeaseLost":       {func(db *database) { db.answer(provisioning.LeaseLost(errors.New("it is gone"))) }, holdInterval},
		"listed as dead":  {func(db *database) { db.Cloud.Kill("w-0") }, 6 * time.Minute},
		"no longer there": {func(db *database) { db.Take(db.only.Key) }, 6 * time.Minute},
		"taken as announced": {func(db *database) {
			db.Controller().LeaseEnds(db.only.Key.Token(), time.Minute)
			db.Run(59 * time.Second)
			db.Take(db.only.Key)
		}, time.Second + holdInterval},
	} {
		t.Run(name, func(t *testing.T) {
			withHold(t, func(t *testing.T, db *database) {
				row.lose(db)
				db.Run(row.within + db.DestroyTime + time.Second)
				n, _ := db.Controller().Driver().Node("w-0")
				assert.NotEqual(t, db.only.Key.Attempt, n.Attempt, db.explain())
				assert.Empty(t, n.Record.Leaving.Held)
				assert.False(t, db.Exists(db.only))
			})
		})
	}
}

func TestTheTenantIsAskedOnceMoreAfterAHold(t *testing.T) {
	for name, end := range map[string]error{"nil": nil, "still working": provisioning.ErrStillWorking} {
		t.Run(name, func(t *testing.T) {
			withHold(t, func(t *testing.T, db *database) {
				db.answer(end, errHeld)
				require.Equal(t, 2, db.askedIn(holdInterval))
				db.Run(time.Hour)
				db.expectHeld(holdReason)

				db.answer(end, nil)
				require.Equal(t, 2, db.askedIn(holdInterval))
				assert.Equal(t, 1, db.backendDrains())
			})
		})
	}
}

// Nobody is left to ask, so the machine must not wait for the limit of its drain.
func TestAMachineWhoseAgentHasExitedGoesWithItsHold(t *testing.T) {
	withHold(t, func(t *testing.T, db *database) {
		db.Exit(db.only.Key, "0")
		db.answer(nil)
		db.expectGoneIn(0, holdInterval+db.DestroyTime+time.Second)
		assert.Zero(t, db.backendDrains())
	})
}

// In each row the drain runs out after the hold, which has lasted for an hour.
func TestTimeOfADrainAfterAHold(t *testing.T) {
	verify.Slow(t)
	endlessJob := func(db *database) { db.only.BusyUntil = db.Now().Add(day) }
	cut := func(db *database) { db.only.Cut = true }
	for name, row := range map[string]struct {
		trouble func(*database)
		before  error // the answer of the tenant before the hold
		drained time.Duration
		left    time.Duration
	}{
		"a job":                            {endlessJob, errHeld, time.Minute, drainLimit},
		"a silent machine":                 {cut, errHeld, time.Minute, drainLimit},
		"a job keeps the rest of its time": {endlessJob, nil, 2 * time.Minute, 3 * time.Minute},
		"a tenant that failed costs none":  {cut, errors.New("no leader"), 3 * time.Minute, drainLimit},
		"a doubled time to answer is kept": {cut, provisioning.NotStarted(errors.New("no leader")), time.Minute, 9 * time.Minute},
	} {
		t.Run(name, func(t *testing.T) {
			withDatabase(t, func(t *testing.T, db *database) {
				db.MayKill = true
				db.Do(func() { row.trouble(db) })
				db.answer(row.before)
				db.retire()
				db.Run(row.drained)
				db.answer(errHeld)
				db.Run(time.Hour)
				db.answer(nil)
				db.expectGoneIn(row.left-75*time.Second, row.left+30*time.Second) // the hold begins with the next call
				assert.Equal(t, 1, db.Saw(provisioning.EventDrainExpired))
			})
		})
	}
}

func TestATenantThatNeverAnswersHoldsNothing(t *testing.T) {
	withDatabase(t, func(t *testing.T, db *database) {
		db.answer(errors.New("no leader"))
		db.retire()
		db.expectGoneIn(drainLimit, drainLimit+time.Minute)
	})
}

func TestATeardownWaitsForAHold(t *testing.T) {
	withHold(t, func(t *testing.T, db *database) {
		done := make(chan error, 1)
		go func() { done <- db.Controller().Teardown(t.Context()) }()
		db.Run(time.Hour)
		db.expectHeld(holdReason)
		require.Equal(t, 2, db.Cloud.LiveTotal())
		require.Empty(t, done)
		db.expectRelease()
		require.NoError(t, <-done)
	})
}

func TestAHoldOutlastsItsTenant(t *testing.T) {
	verify.Slow(t)
	ends := map[string]func(*testing.T, *database){
		"the tenant is back": func(t *testing.T, db *database) {
			db.Config.Tenants = map[provisioning.NodeGroupID]provisioning.Tenant{"w": db}
			db.Start()
			db.Run(time.Minute)
			db.expectHeld(holdReason)
			db.expectRelease()
		},
		"Lost": func(t *testing.T, db *database) {
			require.True(t, db.Controller().Lost(db.only.Key.Token(), "the data is copied"))
			db.expectGoneIn(0, time.Minute)
		},
		"a teardown": func(t *testing.T, db *database) {
			ctx, cancel := context.WithTimeout(t.Context(), time.Hour)
			defer cancel()
			require.NoError(t, db.Controller().Teardown(ctx))
			require.Zero(t, db.Cloud.LiveTotal())
		},
	}
	for backend, can := range map[string]jobworld.Ability{"no Drainer": jobworld.CanList, "Drainer": jobworld.CanDrain, "Checker": jobworld.CanCheck} {
		for name, end := range ends {
			t.Run(backend+"/"+name, func(t *testing.T) {
				withHold(t, func(t *testing.T, db *database) {
					db.Can = can
					db.dropTenant()
					db.Run(2 * time.Hour)
					db.Start()
					db.Run(time.Minute)
					db.expectHeld("no longer configured")
					end(t, db)
				})
			})
		}
	}
}

func TestJournalsWithAHoldReplay(t *testing.T) {
	withDatabase(t, func(t *testing.T, db *database) {
		var journals [2]jobworld.Buffer
		db.Config.Journal = &journals[0]
		db.Start()
		db.retire()
		db.Run(2 * drainLimit)
		db.Exit(db.only.Key, "1")
		db.Run(time.Minute)
		db.Config.Journal = &journals[1] // it begins with a stored hold
		db.Start()
		db.Run(time.Minute)
		db.expectRelease()
		db.Stop()
		for i := range journals {
			require.Contains(t, journals[i].String(), holdReason)
			report, err := provisioning.Replay(strings.NewReader(journals[i].String()))
			require.NoError(t, err)
			require.NoError(t, report.Difference)
		}
	})
}

func TestDecideAndSimulateKnowOfAHold(t *testing.T) {
	withHold(t, func(t *testing.T, db *database) {
		db.Run(time.Hour)
		c := db.Controller()
		text, err := json.Marshal(c.Snapshot())
		require.NoError(t, err)
		var state provisioning.ClusterState
		require.NoError(t, json.Unmarshal(text, &state))
		desired, err := provisioning.Expand(c.Shape())
		require.NoError(t, err)
		now := c.Driver().Clock(db.Now())
		assert.Equal(t, c.Plan().Actions, provisioning.Decide(&state, desired, now).Actions)
		later := provisioning.Decide(&state, desired, now.Add(day)).Actions
		assert.True(t, slices.ContainsFunc(later, func(a provisioning.Action) bool {
			return a.Node == "w-0" && a.Operation == provisioning.DrainNode
		}), "a day later it is still asked, and not destroyed: %v", later)

		forecast, err := c.Simulate(c.Shape(), provisioning.Assumptions{})
		require.NoError(t, err)
		assert.True(t, forecast.Converged)
		assert.Less(t, forecast.Takes, time.Minute)
		db.expectHeld(holdReason)
	})
}

// The brake lets one suspected node go at a time. A hold may last for ever, so it must not take that place.
func TestAHoldDoesNotBlockTheBrake(t *testing.T) {
	withDatabase(t, func(t *testing.T, db *database) {
		db.Deploy(func(g *provisioning.NodeGroupSpec) { g.Count = 6 })
		db.Config.CheckInterval = -1 // Good checks would withdraw the suspicions.
		db.Group.Count = 6
		db.Start()
		db.Run(time.Hour)
		for _, m := range db.Cloud.Machines()[:2] {
			db.Controller().Deliver(provisioning.Observation{Kind: provisioning.NodeSuspected, Node: m.Key.Node, Attempt: m.Key.Attempt})
		}
		db.Run(11 * time.Minute)
		for _, e := range db.Controller().Slots()[:2] {
			assert.Contains(t, e.String(), holdReason)
		}
	})
}

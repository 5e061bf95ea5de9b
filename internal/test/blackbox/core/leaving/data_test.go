// This file tests the gate for machines with data (G17), with a plain tenant of one's own.

package leaving_test

import (
	"context"
	"encoding/json"
	"errors"
	"os"
	"strings"
	"testing"
	"time"

	"github.com/stretchr/testify/assert"
	"github.com/stretchr/testify/require"
	_ "github.com/swactor/provisioning/internal/test/seed"
	"pgregory.net/rapid"

	"github.com/swactor/provisioning"
	"github.com/swactor/provisioning/fakebackend"
	"github.com/swactor/provisioning/internal/test/jobworld"
	"github.com/swactor/provisioning/internal/test/verify"
)

// waysToAnEnd has what would end a machine without data. Each story begins before the start of the service.
var waysToAnEnd = []struct {
	name   string
	reason provisioning.LeaveReason
	story  func(*disks)
}{
	{"Retire", "retired", func(db *disks) { db.up().tell(provisioning.RetireRequested, db.only) }},
	{"Replace", "replaced", func(db *disks) { db.up().tell(provisioning.ReplaceRequested, db.only) }},
	{"a lower count", "undesired", func(db *disks) { db.up().setCount("w", 0) }},
	{"a new image", "outdated", func(db *disks) { db.up().setImage("v2") }},
	{"its age", "aged", func(db *disks) {
		db.spec().Health.MaxAgeSeconds, db.spec().Rollout.MaxUnavailable = 3600, 1
		db.up()
	}},
	{"an early notice", "noticed", func(db *disks) {
		db.spec().Rollout.MaxUnavailable = 1
		db.up().c.LeaseEnds(db.only.Key.Token(), time.Hour)
	}},
	{"a late notice", "ending", func(db *disks) { db.up().c.LeaseEnds(db.only.Key.Token(), 2*time.Minute) }},
	{"the end of a lease without a drain", "lost", func(db *disks) {
		db.Config.Retry.DrainTimeout = -1
		db.up().c.LeaseEnds(db.only.Key.Token(), 2*time.Minute)
	}},
	{"checks that fail", "suspected", func(db *disks) { db.up().only.Cut = true }},
	{"AgentFailed", "failed", func(db *disks) { db.up().tell(provisioning.AgentFailed, db.only) }},
	{"an exit with status 1", "lost", func(db *disks) { db.up().sink(db.only).Exited("1") }},
	{"an exit with status 0", "lost", func(db *disks) { db.up().sink(db.only).Exited("0") }},
	{"an exit after the last job", "finished", func(db *disks) {
		db.up().tell(provisioning.EndExpected, db.only)
		db.sink(db.only).Exited("0")
	}},
	{"NodeLost", "lost", func(db *disks) { db.up().tell(provisioning.NodeLost, db.only) }},
	{"a power cut", "suspected", func(db *disks) {
		db.up().untilAListIsDue()
		db.switchOff()
	}},
	{"a power cut that a check notices before a list", "lost", func(db *disks) {
		db.up().untilAListIsDue()
		db.run(time.Second)
		db.switchOff()
	}},
	{"a power cut during a hold", "retired", func(db *disks) {
		db.up().tell(provisioning.RetireRequested, db.only)
		db.run(time.Minute)
		db.switchOff()
	}},
	{"a power cut during the boot", "lost", func(db *disks) { db.begin(time.Minute).switchOff() }},
	{"a power cut of the service too", "lost", func(db *disks) {
		db.begin(time.Minute).switchOff()
		db.restart(time.Second)
	}},
	{"a boot that takes too long", "failed", func(db *disks) {
		db.failFirst(provisioning.StartBootstrap, fakebackend.NoJoin())
		db.begin(time.Minute)
	}},
	{"a start that is rejected", "failed", func(db *disks) {
		db.failFirst(provisioning.StartBootstrap, fakebackend.Rejected())
		db.begin(time.Minute)
	}},
	{"a session that is abandoned", "failed", func(db *disks) {
		db.OnCall = failing(provisioning.StartBootstrap, "", fakebackend.Ambiguous())
		db.begin(time.Minute)
	}},
	{"an orphan", "orphan", func(db *disks) { db.forget() }},
	{"an orphan that is off", "orphan", func(db *disks) { db.forget().switchOff() }},
	{"a backup without the address of a machine that is off", "lost", func(db *disks) { db.restoreWithoutAddress().switchOff() }},
	{"the same without drains", "lost", func(db *disks) {
		db.Config.Retry.DrainTimeout = -1
		db.restoreWithoutAddress().switchOff()
	}},
	{"a backup without the address of a machine that has lost it", "failed", func(db *disks) { db.restoreWithoutAddress().blank = true }},
	{"a backup with an open create of a machine that is off", "lost", func(db *disks) {
		db.failFirst(provisioning.CreateLease, fakebackend.DoneAmbiguous())
		db.restoreFrom(time.Millisecond).switchOff()
	}},
}

// forget starts the service with a backup from before the first machine, and ends the pause that follows.
func (db *disks) forget() *disks {
	db.spec().Count = 0
	db.start()
	db.run(time.Minute)
	backup := db.backup()
	db.setCount("w", 1)
	db.run(15 * time.Minute)
	db.only, db.Store = db.in("w-0"), backup
	db.restart(time.Minute)
	db.run(time.Minute)
	require.NoError(db.t, db.c.Resume(db.t.Context()))
	return db
}

// restoreFrom lets the machine come up, and then starts the service with a backup from so early in its boot.
func (db *disks) restoreFrom(age time.Duration) *disks {
	backup := db.begin(age).backup()
	db.blank = false
	db.run(15 * time.Minute)
	require.True(db.t, db.record().Ready)
	db.Store = backup
	db.restart(time.Minute)
	require.Nil(db.t, db.record().Connection)
	return db
}

func (db *disks) restoreWithoutAddress() *disks {
	db.failFirst(provisioning.CreateLease, fakebackend.OKNoEndpoint())
	db.blank = true
	return db.restoreFrom(10 * time.Second)
}

func TestEveryWayToAnEndLeadsToTheGate(t *testing.T) {
	verify.Slow(t)
	for _, way := range waysToAnEnd {
		for word, open := range map[string]func(*disks){
			"the tenant agrees": func(db *disks) {
				db.answer = nil
				db.expectDestroyed(3*drainLimit + 2*time.Minute)
			},
			"a person gives it up": func(db *disks) {
				require.True(db.t, db.c.Lost(db.only.Key.Token(), "the data is copied"))
				db.expectDestroyed(time.Second)
			},
			"it is gone": func(db *disks) {
				db.Cloud.Remove("w-0")
				db.expectDestroyed(provisioning.DefaultSettleTime + 3*provisioning.DefaultInventoryInterval)
			},
		} {
			t.Run(way.name+"/"+word, func(t *testing.T) {
				db := newDisks(t)
				way.story(db)
				db.expectHeld()
				assert.Equal(t, way.reason, db.record().Leaving.Reason)
				assert.Contains(t, db.record().Leaving.Held, holdReason)
				open(db)
			})
		}
	}
}

func TestOnlyNilIsTheWordOfATenant(t *testing.T) {
	for name, answer := range map[string]error{
		"an error": errors.New("no leader"), "LeaseLost": errOff, "ErrStillWorking": provisioning.ErrStillWorking,
		"a refusal": provisioning.Rejected(errors.New("no")),
	} {
		t.Run(name, func(t *testing.T) {
			db := newDisks(t).up()
			db.answer = answer
			db.sink(db.only).Exited("1")
			db.expectHeld()
			require.Positive(t, db.asked)
			db.answer = nil
			db.expectDestroyed(2 * time.Minute)
		})
	}
}

func TestARestartAsksTheTenantAgain(t *testing.T) {
	db := newDisks(t).up()
	db.answer = nil
	db.job("w-0", time.Hour)
	db.setCount("w", 0)
	db.run(time.Minute)
	require.Positive(t, db.touched[db.only.Key], "its drain has begun")
	db.answer = errors.New("no leader")
	db.restart(time.Minute)
	clear(db.touched)
	db.expectHeld()

	db.setCount("w", 1)
	db.expectHeld() // its agent has been told to end, so it does not come back
	db.answer = nil
	db.expectDestroyed(2 * time.Minute)
}

func TestTheWordOfAPersonOutlastsAPauseAndARestart(t *testing.T) {
	db := newDisks(t).up()
	db.setCount("w", 0)
	db.run(time.Minute)
	require.NoError(t, db.c.PauseAll(t.Context()))
	db.failFirst(provisioning.DestroyLease, fakebackend.Error())
	require.True(t, db.c.Lost(db.only.Key.Token(), "the data is copied"))
	db.run(time.Millisecond)
	require.True(t, db.exists(db.only))
	db.restart(time.Minute)
	db.expectDestroyed(time.Minute)
}

func TestAMachineThatListsHaveLackedIsNotGoneIfTheyShowItAgain(t *testing.T) {
	for hidden := 4 * time.Minute; hidden < 8*time.Minute; hidden += 20 * time.Second {
		db := newDisks(t)
		db.Config.InventoryInterval = 20 * time.Second
		db.Config.SettleTime = 5 * time.Minute
		db.Config.Backend = struct{ drainer }{db}
		db.up().untilAListIsDue() // and so is one when the machine is no longer hidden
		db.unlisted = func(provisioning.Machine) bool { return true }
		db.run(hidden)
		db.unlisted = nil
		db.run(time.Nanosecond)
		db.switchOff()
		db.run(10 * time.Minute)
		require.True(t, db.exists(db.only), "after %v", hidden)
	}
}

func TestANodeComesBackWhenItsReasonIsOver(t *testing.T) {
	prove := func(db *disks) { db.switchOn(); db.only.Cut = false; db.tell(provisioning.NodeProven, db.only) }
	for name, row := range map[string]struct{ begin, end func(*disks) }{
		"a power cut":      {(*disks).switchOff, prove},
		"checks that fail": {func(db *disks) { db.only.Cut = true }, prove},
		"an exit":          {func(db *disks) { db.sink(db.only).Exited("1") }, prove},
		"AgentFailed":      {func(db *disks) { db.tell(provisioning.AgentFailed, db.only) }, prove},
		"a lower count":    {func(db *disks) { db.setCount("w", 0) }, func(db *disks) { db.setCount("w", 1) }},
		"a new image":      {func(db *disks) { db.setImage("v2") }, func(db *disks) { db.setImage("v1") }},
		"a slip":           {func(db *disks) { db.rename("w", "x") }, func(db *disks) { db.rename("x", "w") }},
		"a slip and a power cut": {func(db *disks) { db.rename("w", "x"); db.switchOff() }, func(db *disks) {
			db.rename("x", "w")
			db.expectHeld() // it does not count as ready while it is off
			db.switchOn()
		}},
	} {
		t.Run(name, func(t *testing.T) {
			db := newDisks(t).up()
			row.begin(db)
			db.expectHeld()
			row.end(db)
			db.expectBack()
		})
	}
}

func TestANodeThatWasAskedToEndDoesNotComeBack(t *testing.T) {
	db := newDisks(t).up()
	db.tell(provisioning.RetireRequested, db.only)
	db.run(time.Minute)
	db.tell(provisioning.NodeProven, db.only)
	db.expectHeld()
}

func TestAStatefulGroupIsCheckedWithoutAHealthPolicy(t *testing.T) {
	db := newDisks(t).up()
	db.only.Cut = true
	db.run(9 * time.Minute)
	require.Equal(t, 1, db.c.Status().Groups[0].Suspected)
	require.Zero(t, db.asked)
	db.run(5 * time.Minute)
	require.Positive(t, db.asked)
}

func TestWithoutACheckerTheListBringsANodeBack(t *testing.T) {
	db := newDisks(t)
	db.Config.Backend = struct{ drainer }{db}
	db.up().switchOff()
	db.expectHeld()
	db.switchOn()
	db.expectBack()

	db.answer = errKeep
	db.switchOff()
	db.expectHeld()
	db.sink(db.only).Exited("1")
	db.switchOn()
	db.expectHeld() // a list says nothing about the agent
}

func TestWithoutAListerNothingProvesThatAMachineIsGone(t *testing.T) {
	db := newDisks(t)
	db.Config.Backend, db.Config.Retry.DrainTimeout = struct{ provisioning.EffectBackend }{db}, 0
	db.up().tell(provisioning.NodeLost, db.only)
	db.expectHeld()
	db.Cloud.Remove("w-0")
	db.run(longHold)
	require.NotEmpty(t, db.record().Leaving.Held)
	require.True(t, db.c.Lost(db.only.Key.Token(), "it is gone"))
	db.expectDestroyed(time.Second)
}

// Both machines have the same user data, so the program may run on either.
func TestTheSecondMachineOfAnAttemptWaitsUntilTheGroupIsUp(t *testing.T) {
	db := newDisks(t)
	db.spec().Count = 2
	db.failFirst(provisioning.CreateLease, fakebackend.Ambiguous())
	db.up().tell(provisioning.NodeLost, db.in("w-1"))
	db.Cloud.Add(db.only.Key)
	db.run(longHold)
	require.Equal(t, 2, db.Cloud.LiveKey(db.only.Key))

	db.tell(provisioning.NodeProven, db.in("w-1"))
	db.run(20 * time.Minute)
	require.Equal(t, 1, db.Cloud.LiveKey(db.only.Key))
	require.True(t, db.record().Ready)
	require.Equal(t, db.record().Lease, db.Cloud.Machines()[0].Lease)
}

func TestATeardownAsksTheTenant(t *testing.T) {
	db := newRetained(t).up()
	db.answer = errKeep
	db.switchOff()
	db.after(longHold, func() {
		assert.True(t, db.exists(db.only))
		db.answer = nil
	})
	db.tearDown(longHold + 3*drainLimit)
}

// This part tests the groups that stay when the shape lacks them.

// newRetained returns a world whose tenant agrees to everything.
func newRetained(t *testing.T) *disks {
	db := newDisks(t)
	db.answer = nil
	return db
}

// dropTenant lets the next process be a program that knows nothing of the data.
func (db *disks) dropTenant() {
	db.Config.Tenants, db.Config.Stateful = nil, nil
}

func TestARetainedGroupOutlastsASlip(t *testing.T) {
	verify.Slow(t)
	for name, slip := range map[string]func(*disks){
		"in an update": func(db *disks) { db.rename("w", "x") },
		"at a start":   func(db *disks) { db.spec().GroupID = "x"; db.restart(time.Minute) },
		"in the whole program": func(db *disks) {
			db.spec().GroupID = "x"
			db.dropTenant()
			db.restart(time.Minute)
		},
	} {
		for outcome, mend := range map[string]func(*disks){
			"it is put back": func(db *disks) {
				db.switchOn()
				db.run(10 * time.Minute)
				db.rename("x", "w")
				db.expectBack()
			},
			"a count of 0": func(db *disks) {
				db.update(func(s *provisioning.ClusterShape) { s.Groups = append(s.Groups, group("w", 0, provisioning.Rollout{})) })
				db.expectDestroyed(2 * drainLimit)
			},
			"a teardown": func(db *disks) { db.tearDown(2 * drainLimit) },
		} {
			t.Run(name+"/"+outcome, func(t *testing.T) {
				db := newRetained(t).up()
				slip(db)
				db.switchOff()
				db.expectHeld()
				assert.Contains(t, db.record().Leaving.Held, "missing from the desired state")
				assert.Zero(t, db.asked)
				assert.True(t, db.c.Status().Groups[0].Retained)
				mend(db)
			})
		}
	}
}

// The shape is mended between the dispatch of a call and its start.
func TestATenantIsNotAskedAboutASlipThatIsOver(t *testing.T) {
	db := newRetained(t)
	start, isDue := db.Config.Go, false
	db.Config.Go = func(call func()) {
		start(func() {
			if isDue {
				isDue = false
				db.update(func(s *provisioning.ClusterShape) { s.Groups = db.Config.Shape.Groups })
			}
			call()
		})
	}
	db.up().update(func(s *provisioning.ClusterShape) { s.Groups = []provisioning.NodeGroupSpec{} })
	db.run(time.Minute)
	db.onEvent = func(e provisioning.Event) {
		isDue = isDue || e.Kind == provisioning.EventDispatch && e.Operation == provisioning.DrainNode
	}
	db.expectBack()
	assert.Zero(t, db.asked)
}

func TestTheStoreRemembersARetainedGroupThatHasOnlyOrphans(t *testing.T) {
	db := newRetained(t)
	db.answer = errKeep
	db.forget().run(time.Hour)
	db.spec().GroupID = "x"
	db.dropTenant()
	db.restart(time.Minute)
	db.switchOff()
	db.expectHeld()
}

// This part tests the settings, the store, and the tools that read a state.

func TestAStatefulGroupNeedsATenant(t *testing.T) {
	db := newDisks(t)
	db.Config.Stateful = []provisioning.NodeGroupID{"w", "x"}
	_, err := provisioning.NewController(db.Config)
	require.ErrorIs(t, err, provisioning.ErrInvalidConfig)
	assert.ErrorContains(t, err, `Stateful names the group "x", which has no tenant`)
	assert.NotContains(t, err.Error(), `"w"`)
}

// A state has no settings, and an orphan no address. Decide still plans what the pass does.
func TestDecideAndSimulateKnowOfTheGate(t *testing.T) {
	db := newDisks(t).forget()
	db.expectHeld()
	text, err := json.Marshal(db.c.Snapshot())
	require.NoError(t, err)
	var state provisioning.ClusterState
	require.NoError(t, json.Unmarshal(text, &state))
	desired, err := provisioning.Expand(db.c.Shape())
	require.NoError(t, err)
	plan := provisioning.Decide(&state, desired, db.c.Driver().Clock(db.Now()).Add(day))
	require.Len(t, plan.Actions, 1)
	assert.Equal(t, provisioning.DrainNode, plan.Actions[0].Operation)

	db = newDisks(t).up()
	db.setImage("v2")
	db.expectHeld()
	forecast, err := db.c.Simulate(db.c.Shape(), provisioning.Assumptions{})
	require.NoError(t, err)
	assert.True(t, forecast.Converged && forecast.Attempts == 1, "a held drain ends with its next call: %+v", forecast)
	back := db.c.Shape()
	back.Generation++
	back.Group("w").Shape.Image = "v1"
	forecast, err = db.c.Simulate(back, provisioning.Assumptions{})
	require.NoError(t, err)
	assert.True(t, forecast.Converged && forecast.Attempts == 0, "it comes back: %+v", forecast)
	db.expectHeld()
}

func expectReplay(t require.TestingT, journal string) {
	report, err := provisioning.Replay(strings.NewReader(journal))
	require.NoError(t, err)
	require.NoError(t, report.Difference)
}

// The release wrote this journal for a group in AskDuringBoot. Its tenant held one boot and agreed to the cancel of
// another. Then a list showed a held machine as dead, and a person called Lost.
func TestAJournalFromBeforeTheGateReplays(t *testing.T) {
	journal, err := os.ReadFile("testdata/85e4f813-boot.jsonl")
	require.NoError(t, err)
	require.Contains(t, string(journal), holdReason)
	expectReplay(t, string(journal))
}

// accidents can hit the only machine in any order.
var accidents = []func(*disks){
	(*disks).switchOff,
	(*disks).switchOn,
	func(db *disks) { db.only.Cut = !db.only.Cut },
	func(db *disks) { db.sink(db.only).Exited("1") },
	func(db *disks) { db.tell(provisioning.NodeLost, db.only) },
	func(db *disks) { db.tell(provisioning.AgentFailed, db.only) },
	func(db *disks) { db.tell(provisioning.RetireRequested, db.only) },
	func(db *disks) { db.tell(provisioning.NodeProven, db.only) },
	func(db *disks) { db.switchOn(); db.tell(provisioning.NodeProven, db.only) },
	func(db *disks) { db.c.LeaseEnds(db.only.Key.Token(), 3*time.Minute) },
	func(db *disks) { db.setImage("v2") },
	func(db *disks) { db.setImage("v1") },
	func(db *disks) { db.setCount("w", 0) },
	func(db *disks) { db.setCount("w", 3) },
	func(db *disks) { db.answer = errors.New("no leader") },
	func(db *disks) { db.answer = errKeep },
	func(db *disks) { require.NoError(db.t, db.c.PauseAll(context.Background())) },
	func(db *disks) { require.NoError(db.t, db.c.Resume(context.Background())) },
}

// Accidents, changes of the shape and crashes touch no machine whose tenant never agrees. The journals of all
// processes replay, and once the tenant agrees, the group comes to rest.
func TestProp_G17NoAccidentTouchesAMachineWithData(t *testing.T) {
	verify.Slow(t)
	verify.Checks(t, 30)
	rapid.Check(t, func(r *rapid.T) {
		db := newDisks(t)
		db.spec().Count = rapid.IntRange(1, 3).Draw(r, "count")
		db.spec().Rollout = rapid.SampledFrom([]provisioning.Rollout{{}, {MaxUnavailable: 1}, recommended}).Draw(r, "rollout")
		db.spec().Health.KeepFailedSeconds = rapid.SampledFrom([]int{0, 600}).Draw(r, "keep")
		journals := []*jobworld.Buffer{db.keepJournal()}
		db.begin(rapid.SampledFrom([]time.Duration{time.Minute, 15 * time.Minute}).Draw(r, "age"))
		first := db.Cloud.Machines()
		for range rapid.IntRange(1, 12).Draw(r, "steps") {
			db.only = db.Host(rapid.SampledFrom(first).Draw(r, "machine").Key)
			if i := rapid.IntRange(0, len(accidents)).Draw(r, "accident"); i < len(accidents) {
				accidents[i](db)
			} else {
				journals = append(journals, db.keepJournal())
				db.restart(time.Minute)
			}
			db.run(rapid.SampledFrom([]time.Duration{time.Second, 2 * time.Minute, 20 * time.Minute}).Draw(r, "time"))
			for _, m := range first {
				require.Zero(r, db.touched[m.Key], m.Key.Node)
			}
		}
		db.answer = nil
		require.NoError(r, db.c.Resume(t.Context()))
		db.run(2 * time.Hour)
		require.True(r, db.c.Status().Converged, db.c.ExplainCluster())
		require.Equal(r, db.c.Status().Desired, db.Cloud.LiveTotal())
		for _, journal := range journals {
			expectReplay(r, journal.String())
		}
	})
}

func TestJournalsOfTheGateReplay(t *testing.T) {
	for name, end := range map[string]func(*disks){
		"a person gives it up": func(db *disks) { db.c.Lost(db.only.Key.Token(), "the data is copied") },
		"it is gone":           func(db *disks) { db.Cloud.Remove("w-0") },
	} {
		t.Run(name, func(t *testing.T) {
			db := newRetained(t).up()
			db.spec().GroupID = "x"
			db.dropTenant()
			journal := db.keepJournal() // of a process that knows of the data only from its store
			db.restart(time.Minute)
			db.switchOff()
			db.run(20 * time.Minute)
			require.True(t, db.exists(db.only))
			end(db)
			db.expectDestroyed(30 * time.Minute)
			expectReplay(t, journal.String())
		})
	}
}

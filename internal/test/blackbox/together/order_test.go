// This file tests that a group which goes altogether waits for those that need it (M13).

package together

import (
	"testing"
	"time"

	"github.com/stretchr/testify/assert"
	"github.com/stretchr/testify/require"

	"github.com/swactor/provisioning"
	"github.com/swactor/provisioning/agents"
	"github.com/swactor/provisioning/internal/test/verify"
	"github.com/swactor/provisioning/members"
)

// inBothKindsOfQueue plays a story with a job that has been running for a few minutes. add adds the broker.
func inBothKindsOfQueue(t *testing.T, add func(*world), takes time.Duration, story func(*world, *job)) {
	for name, canClose := range map[string]bool{"signal": false, "drain": true} {
		t.Run(name, func(t *testing.T) {
			play(t, func(w *world) {
				add(w)
				w.addWorkers(agents.Config{Max: 2, Warm: 1, MaxExits: 3})
				w.canClose = canClose
				w.start()
				j := w.submit(1, takes)
				w.pass(7 * minute)
				require.Equal(w.t, 1, j.runs)
				story(w, j)
			})
		})
	}
}

func oneBroker(w *world) { w.add("broker", 1, "") }

func TestABrokerThatGoesWaitsForTheJobsAndTheirRemoval(t *testing.T) {
	verify.Slow(t)
	removal := func(w *world) { w.update(func(s *provisioning.ClusterShape) { s.Groups = s.Groups[:0] }) }
	quorum := func(w *world) { w.add("broker", 3, members.Quorum) }
	for name, c := range map[string]struct{ add, end func(*world) }{
		"teardown":            {oneBroker, (*world).tearDown},
		"count 0":             {oneBroker, func(w *world) { w.setCount("broker", 0) }},
		"removal":             {oneBroker, removal},
		"removal of only it":  {oneBroker, func(w *world) { w.remove("broker") }},
		"teardown of a gang":  {func(w *world) { w.add("broker", 2, members.Gang) }, (*world).tearDown},
		"count 0 of a quorum": {quorum, func(w *world) { w.setCount("broker", 0) }},
		"count 0 in a pause": {oneBroker, func(w *world) {
			require.NoError(w.t, w.c.Pause(w.t.Context()))
			w.setCount("broker", 0)
		}},
	} {
		t.Run(name, func(t *testing.T) {
			inBothKindsOfQueue(t, c.add, 20*minute, func(w *world, j *job) {
				workers := w.live("w-")
				c.end(w)
				w.pass(5 * minute)
				concerns := members.Concerns(w.c, "broker")
				require.Len(w.t, concerns, 1)
				assert.Contains(w.t, concerns[0].Text, "The group broker goes after w, which needs it. It waits for the drain of w-")
				w.pass(15 * minute)
				w.requireDone(j)
				assert.Empty(w.t, w.live(""))
				assert.Len(w.t, w.removed, len(workers))
				assert.Empty(w.t, w.told)
			})
		})
	}
}

func TestAHoldOutlastsTheDrainTimeoutAndARestart(t *testing.T) {
	verify.Slow(t)
	inBothKindsOfQueue(t, oneBroker, 80*minute, func(w *world, j *job) {
		w.tearDown()
		w.pass(70 * minute)
		w.restart()
		w.tearDown()
		w.pass(10 * minute)
		w.requireDone(j)
		assert.Empty(w.t, w.live(""))
	})
}

func TestABrokerThatIsCutOffFromTheServiceWaitsToo(t *testing.T) {
	verify.Slow(t)
	inBothKindsOfQueue(t, oneBroker, 50*minute, func(w *world, j *job) {
		broker := w.in("broker")
		w.do(func() { broker.cut = true })
		w.pass(2 * minute)
		w.tearDown()
		w.pass(65 * minute) // the scaler gives a silent broker an hour
		w.requireDone(j)
		assert.Empty(w.t, w.live(""))
	})
}

func TestAnEndThatIsTakenBackStillWaitsForTheJobs(t *testing.T) {
	inBothKindsOfQueue(t, oneBroker, 20*minute, func(w *world, j *job) {
		w.setCount("broker", 0)
		w.pass(minute)
		w.setCount("broker", 1)
		w.pass(25 * minute)
		w.requireDone(j)
		assert.Equal(w.t, w.in("broker").host, w.in("w-").given)
	})
}

func TestATeardownEndsThoughTheBrokerIsDead(t *testing.T) {
	verify.Slow(t)
	for name, before := range map[string]bool{"before": true, "during": false} {
		t.Run(name, func(t *testing.T) {
			inBothKindsOfQueue(t, oneBroker, 20*minute, func(w *world, j *job) {
				if !before {
					w.tearDown()
					w.pass(minute)
				}
				w.do(func() { w.queueIsDown, w.healthy = true, func(*machine) bool { return false } })
				if w.pass(minute); before {
					w.tearDown()
				}
				w.pass(22 * minute)
				assert.NotZero(w.t, j.doneAt)
				assert.Empty(w.t, w.live(""))
			})
		})
	}
}

func TestABrokerDoesNotWaitForARemovalThatCannotSucceed(t *testing.T) {
	for name, spoil := range map[string]func(*world){
		"remove fails":  func(w *world) { w.removeErr = errRefused },
		"destroy fails": func(w *world) { w.keepsWorkers = true },
	} {
		t.Run(name, func(t *testing.T) {
			inBothKindsOfQueue(t, oneBroker, 5*minute, func(w *world, j *job) {
				w.do(func() { spoil(w) })
				w.setCount("broker", 0)
				w.pass(12 * minute)
				w.requireDone(j)
				assert.Empty(w.t, w.live("broker"))
				assert.Equal(w.t, w.keepsWorkers, len(w.live("w-")) > 0)
				assert.Equal(w.t, w.keepsWorkers, len(w.removed) == 0)
			})
		})
	}
}

func TestAChainGoesInOrder(t *testing.T) {
	verify.Slow(t)
	play(t, func(w *world) {
		w.add("q", 3, members.Quorum)
		w.add("api", 1, "", "q")
		w.add("app", 2, "", "api")
		w.settle(6)
		q, api, app := w.live("q"), w.in("api"), w.in("app")
		w.do(func() { app.jobs = []*job{{takes: 20 * minute, began: app.startedAt}} })
		w.tearDown()
		w.pass(5 * minute)
		w.stop()
		w.start()
		w.tearDown()
		w.pass(25 * minute)
		assert.Empty(t, w.live(""))
		assert.True(t, api.termAt.After(app.startedAt.Add(20*minute)))
		for _, m := range q {
			assert.True(t, m.termAt.After(api.termAt))
		}
	})
}

func TestNothingWaitsForAFixedGroupThatStays(t *testing.T) {
	play(t, func(w *world) {
		w.add("db", 1, "")
		w.add("app", 2, "", "db")
		w.settle(3)
		w.update(func(s *provisioning.ClusterShape) { s.Group("db").Count = 0 })
		w.pass(minute)
		assert.Empty(t, w.live("db"))
	})
}

func TestAQuorumThatTheShapeLacksStaysForBothSides(t *testing.T) {
	play(t, func(w *world) {
		w.add("db", 1, "")
		w.add("broker", 3, members.Quorum, "db")
		w.groups[1].Retained = true
		w.addWorkers(agents.Config{Max: 1, Warm: 1})
		w.start()
		w.pass(9 * minute)
		worker := w.in("w-")
		w.remove("broker")
		j := w.submit(1, minute)
		w.pass(5 * minute)
		w.requireDone(j)
		assert.Zero(t, worker.termAt, "its workers go on")

		w.setCount("db", 0)
		w.pass(minute)
		assert.Empty(t, w.live("db"), "nothing waits for it")
		assert.Len(t, w.live("broker"), 3)
	})
}

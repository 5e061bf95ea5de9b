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
				w.Start()
				j := w.submit(1, takes)
				w.Pass(7 * minute)
				require.Equal(w.T, 1, j.runs)
				story(w, j)
			})
		})
	}
}

func oneBroker(w *world) { w.Add("broker", 1, "") }

func TestABrokerThatGoesWaitsForTheJobsAndTheirRemoval(t *testing.T) {
	verify.Slow(t)
	removal := func(w *world) { w.update(func(s *provisioning.ClusterShape) { s.Groups = s.Groups[:0] }) }
	quorum := func(w *world) { w.Add("broker", 3, members.Quorum) }
	for name, c := range map[string]struct{ add, end func(*world) }{
		"teardown":             {oneBroker, (*world).tearDown},
		"count 0":              {oneBroker, func(w *world) { w.setCount("broker", 0) }},
		"removal":              {oneBroker, removal},
		"removal of only it":   {oneBroker, func(w *world) { w.remove("broker") }},
		"teardown of a gang":   {func(w *world) { w.Add("broker", 2, members.Gang) }, (*world).tearDown},
		"teardown of a quorum": {quorum, (*world).tearDown},
		"count 0 in a pause": {oneBroker, func(w *world) {
			require.NoError(w.T, w.Controller.Pause(w.T.Context()))
			w.setCount("broker", 0)
		}},
	} {
		t.Run(name, func(t *testing.T) {
			inBothKindsOfQueue(t, c.add, 20*minute, func(w *world, j *job) {
				workers := w.Live("w-")
				c.end(w)
				w.Pass(5 * minute)
				concerns := members.Concerns(w.Controller, "broker")
				require.Len(w.T, concerns, 1)
				assert.Contains(w.T, concerns[0].Text, "The group broker goes after w, which needs it. It waits for the drain of w-")
				w.Pass(15 * minute)
				w.requireDone(j)
				assert.Empty(w.T, w.Live(""))
				assert.Len(w.T, w.removed, len(workers))
				assert.Empty(w.T, w.Told)
			})
		})
	}
}

func TestAHoldOutlastsTheDrainTimeoutAndARestart(t *testing.T) {
	verify.Slow(t)
	inBothKindsOfQueue(t, oneBroker, 80*minute, func(w *world, j *job) {
		w.tearDown()
		w.Pass(70 * minute)
		w.Restart()
		w.tearDown()
		w.Pass(10 * minute)
		w.requireDone(j)
		assert.Empty(w.T, w.Live(""))
	})
}

func TestABrokerThatIsCutOffFromTheServiceWaitsToo(t *testing.T) {
	verify.Slow(t)
	inBothKindsOfQueue(t, oneBroker, 50*minute, func(w *world, j *job) {
		broker := w.In("broker")
		w.Do(func() { broker.Cut = true })
		w.Pass(2 * minute)
		w.tearDown()
		w.Pass(65 * minute) // the scaler gives a silent broker an hour
		w.requireDone(j)
		assert.Empty(w.T, w.Live(""))
	})
}

func TestAnEndThatIsTakenBackStillWaitsForTheJobs(t *testing.T) {
	inBothKindsOfQueue(t, oneBroker, 20*minute, func(w *world, j *job) {
		w.setCount("broker", 0)
		w.Pass(minute)
		w.setCount("broker", 1)
		w.Pass(25 * minute)
		w.requireDone(j)
		assert.Equal(w.T, w.In("broker").Host, w.In("w-").Given)
	})
}

func TestATeardownEndsThoughTheBrokerIsDead(t *testing.T) {
	verify.Slow(t)
	for name, before := range map[string]bool{"before": true, "during": false} {
		t.Run(name, func(t *testing.T) {
			inBothKindsOfQueue(t, oneBroker, 20*minute, func(w *world, j *job) {
				if !before {
					w.tearDown()
					w.Pass(minute)
				}
				w.Do(func() { w.queueIsDown, w.Healthy = true, func(*machine) bool { return false } })
				if w.Pass(minute); before {
					w.tearDown()
				}
				w.Pass(22 * minute)
				assert.NotZero(w.T, j.doneAt)
				assert.Empty(w.T, w.Live(""))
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
				w.Do(func() { spoil(w) })
				w.setCount("broker", 0)
				w.Pass(12 * minute)
				w.requireDone(j)
				assert.Empty(w.T, w.Live("broker"))
				assert.Equal(w.T, w.keepsWorkers, len(w.Live("w-")) > 0)
				assert.Equal(w.T, w.keepsWorkers, len(w.removed) == 0)
			})
		})
	}
}

func TestAChainGoesInOrder(t *testing.T) {
	verify.Slow(t)
	play(t, func(w *world) {
		w.Add("q", 3, members.Quorum)
		w.Add("api", 1, "", "q")
		w.Add("app", 2, "", "api")
		w.Settle(6)
		q, api, app := w.Live("q"), w.In("api"), w.In("app")
		w.Do(func() { app.jobs = []*job{{takes: 20 * minute, began: app.StartedAt}} })
		w.tearDown()
		w.Pass(5 * minute)
		w.Stop()
		w.Start()
		w.tearDown()
		w.Pass(25 * minute)
		assert.Empty(t, w.Live(""))
		assert.True(t, api.TermAt.After(app.StartedAt.Add(20*minute)))
		for _, m := range q {
			assert.True(t, m.TermAt.After(api.TermAt))
		}
	})
}

func TestNothingWaitsForAFixedGroupThatStays(t *testing.T) {
	play(t, func(w *world) {
		w.Add("db", 1, "")
		w.Add("app", 2, "", "db")
		w.Settle(3)
		w.update(func(s *provisioning.ClusterShape) { s.Group("db").Count = 0 })
		w.Pass(minute)
		assert.Empty(t, w.Live("db"))
	})
}

func TestAQuorumThatTheShapeLacksStaysForBothSides(t *testing.T) {
	play(t, func(w *world) {
		w.Add("db", 1, "")
		w.Add("broker", 3, members.Quorum, "db")
		w.addWorkers(agents.Config{Max: 1, Warm: 1})
		w.Start()
		w.Pass(9 * minute)
		worker := w.In("w-")
		w.remove("broker")
		j := w.submit(1, minute)
		w.Pass(5 * minute)
		w.requireDone(j)
		assert.Zero(t, worker.TermAt, "its workers go on")

		w.setCount("db", 0)
		w.Pass(minute)
		assert.Empty(t, w.Live("db"), "nothing waits for it")
		assert.Len(t, w.Live("broker"), 3)
	})
}

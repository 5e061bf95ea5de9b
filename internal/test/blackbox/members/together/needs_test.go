package together

import (
	"slices"
	"testing"

	"github.com/stretchr/testify/assert"
	"github.com/stretchr/testify/require"

	"github.com/swactor/provisioning"
	"github.com/swactor/provisioning/agents"
	"github.com/swactor/provisioning/internal/test/verify"
	"github.com/swactor/provisioning/members"
)

// addBrokerAndWorkers is all that a Go program declares.
func (w *world) addBrokerAndWorkers(config agents.Config) {
	w.Add("broker", 1, "")
	w.addWorkers(config)
}

func (w *world) addWorkers(config agents.Config) {
	w.addQueue(config, true)
	w.Groups = append(w.Groups, members.Group{ID: "w", Needs: []provisioning.NodeGroupID{"broker"}})
}

func (w *world) update(change func(*provisioning.ClusterShape)) {
	require.NoError(w.T, w.Controller.Update(w.T.Context(), change))
}

func (w *world) deploy(group provisioning.NodeGroupID, image string) {
	w.update(func(s *provisioning.ClusterShape) { s.Group(group).Shape.Image = image })
}

func (w *world) setCount(group provisioning.NodeGroupID, count int) {
	w.update(func(s *provisioning.ClusterShape) { s.Group(group).Count = count })
}

func (w *world) remove(group provisioning.NodeGroupID) {
	w.update(func(s *provisioning.ClusterShape) {
		s.Groups = slices.DeleteFunc(s.Groups, func(g provisioning.NodeGroupSpec) bool { return g.GroupID == group })
	})
}

// setOutage takes the queue away, or brings it back. The workers exit without it, as plain clients do.
func (w *world) setOutage(lasts bool) {
	w.Do(func() { w.queueIsDown, w.Exit = lasts, func(m *machine) (int, bool) { return 1, lasts && m.Is("w-") } })
}

// requireDone checks that a job has run once, and that its broker was there to take the result.
func (w *world) requireDone(j *job) {
	w.T.Helper()
	require.NotZero(w.T, j.doneAt, "the job has not ended")
	require.Equal(w.T, 1, j.runs, "runs of the job")
	require.True(w.T, j.stored, "the result is lost")
}

func (w *world) halted() bool { return w.Controller.Driver().StatusOf("w").Halted > 0 }

func (w *world) tearDown() { go w.Controller.Teardown(w.T.Context()) }

func TestNothingIsRentedOrBlamedBeforeTheBrokerIsUp(t *testing.T) {
	play(t, func(w *world) {
		w.addBrokerAndWorkers(agents.Config{Max: 2, Warm: 1})
		w.Healthy = func(m *machine) bool { return m.Age() > 10*minute }
		j := w.submit(1, minute)
		w.Start()
		w.Pass(10 * minute)
		assert.Empty(t, w.Live("w-"))
		assert.NoError(t, w.scaler.Stats().Err)
		assert.Contains(t, w.scaler.Stats().Detail, `waits for the group "broker"`)
		w.Pass(7 * minute)
		w.requireDone(j)
		worker, broker := w.In("w-"), w.In("broker")
		assert.Equal(t, []string{broker.Host, broker.Host, worker.Host}, []string{w.surveyedAt, worker.Given, worker.own})
	})
}

// A service begins with the stored shape, and then applies its own.
func TestNothingIsRentedBeforeABrokerThatIsAddedLater(t *testing.T) {
	play(t, func(w *world) {
		w.addBrokerAndWorkers(agents.Config{Max: 2, Warm: 1})
		groups := w.Config.Shape.Groups
		w.Config.Shape.Groups = nil
		w.Start()
		w.Pass(5 * second)
		w.update(func(s *provisioning.ClusterShape) { s.Groups = groups })
		w.Pass(minute)
		assert.Empty(t, w.Live("w-"))
		w.Pass(5 * minute)
		assert.True(t, w.In("w-").Running)
		assert.Empty(t, w.Told)
	})
}

// The new broker has never heard of the old workers, so it confirms their drains at once.
func TestWorkersFinishTheirJobsAndFollowANewBroker(t *testing.T) {
	verify.Slow(t)
	for name, prepare := range map[string]func(*world){
		"signal":         func(*world) {},
		"drain":          func(w *world) { w.canClose = true },
		"drain no probe": func(w *world) { w.canClose, w.Config.Shape.Group("w").Boot = true, agents.Boot("worker") },
		"single use":     func(w *world) { w.scaled.SingleUse, w.scaled.MaxExits = true, 0 },
	} {
		t.Run(name, func(t *testing.T) {
			play(t, func(w *world) {
				w.addBrokerAndWorkers(agents.Config{Max: 3, Warm: 1, MaxExits: 3})
				prepare(w)
				w.Start()
				j := w.submit(1, 30*minute)
				w.Pass(10 * minute)
				old := w.Live("w-")
				w.Take(w.In("broker"))
				w.Pass(minute)
				w.Restart()
				w.Pass(30 * minute)
				assert.NotZero(t, j.doneAt)
				assert.Equal(t, 1, j.runs)
				assert.Zero(t, kept(old))
				assert.Equal(t, w.In("broker").Host, w.In("w-").Given)
				assert.Subset(t, []string{"agents: cannot survey the job system: connection refused"}, w.Told, "until the broker is suspected")
			})
		})
	}
}

func TestAWorkerThatHasExitedFollowsANewBrokerOnItsMachine(t *testing.T) {
	for _, enrolled := range []map[string]string{nil, {"TOKEN": "of the old broker"}} {
		play(t, func(w *world) {
			w.addBrokerAndWorkers(agents.Config{Max: 1, Warm: 1, MaxExits: 1})
			w.enrolled, w.Exit = enrolled, func(m *machine) (int, bool) { return 1, m.Is("w-") && !w.serves(m.Given) }
			w.Start()
			w.Pass(7 * minute)
			old := w.In("w-")
			w.Take(w.In("broker"))
			w.Pass(25 * minute)
			assert.Equal(t, enrolled == nil, w.In("w-") == old)
			assert.Equal(t, w.In("broker").Host, w.In("w-").Given)
			assert.True(t, w.In("w-").Running)
		})
	}
}

func TestWorkersStayWhileOneOfTheirAddressesIsUp(t *testing.T) {
	verify.Slow(t)
	play(t, func(w *world) {
		w.Add("broker", 3, members.Quorum)
		w.addWorkers(agents.Config{Max: 2, Warm: 1, MaxExits: 3})
		w.Start()
		w.Pass(7 * minute)
		old, worker := w.Live("broker"), w.In("w-")
		w.deploy("broker", "v2")
		w.Pass(20 * minute)
		require.Zero(w.T, kept(old))
		slices.SortFunc(old, func(a, b *machine) int { return a.TermAt.Compare(b.TermAt) })
		assert.WithinRange(t, worker.TermAt, old[1].GoneAt, old[2].TermAt, "the last broker waits for the worker, and only that one")
		assert.NotSame(t, worker, w.In("w-"))
		j := w.submit(1, minute)
		w.Pass(2 * minute)
		w.requireDone(j)
	})
}

func TestAPauseKeepsTheWorkersOfABrokerThatHasMoved(t *testing.T) {
	play(t, func(w *world) {
		w.addBrokerAndWorkers(agents.Config{Max: 2, Warm: 1})
		w.Start()
		w.Pass(7 * minute)
		worker := w.In("w-")
		w.setCount("broker", 2)
		w.Pass(4 * minute)
		require.NoError(w.T, w.Controller.Pause(w.T.Context()))
		w.Take(w.In("broker-0"))
		w.Pass(10 * minute)
		require.NotEqual(w.T, worker.Given, w.surveyedAt)
		assert.Zero(t, worker.TermAt)
		require.NoError(w.T, w.Controller.Resume(w.T.Context()))
		w.Pass(5 * minute)
		assert.NotZero(t, worker.GoneAt)
		assert.True(t, w.serves(w.In("w-").Given))
	})
}

func TestAnOldStoreEndsNoJob(t *testing.T) {
	play(t, func(w *world) {
		w.addBrokerAndWorkers(agents.Config{Max: 2, Warm: 1, MaxExits: 3})
		w.Start()
		w.Pass(7 * minute)
		backup := w.BackUp()
		w.deploy("broker", "v2")
		w.Pass(10 * minute)
		j := w.submit(1, 30*minute)
		w.Pass(4 * minute)
		all, latest := w.Live(""), w.Config.Store
		w.Config.Store = backup
		w.Restart()
		w.Pass(15 * minute)
		require.NotEmpty(w.T, w.Controller.Status().PauseReason)
		assert.Equal(t, len(all), kept(all))
		w.Config.Store, w.Config.Shape.Group("broker").Shape.Image = latest, "v2"
		w.Restart()
		w.Pass(15 * minute)
		w.requireDone(j)
	})
}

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
	w.add("broker", 1, "")
	w.addWorkers(config)
}

func (w *world) addWorkers(config agents.Config) {
	w.addQueue(config, true)
	w.groups = append(w.groups, members.Group{ID: "w", Needs: []provisioning.NodeGroupID{"broker"}})
}

func (w *world) update(change func(*provisioning.ClusterShape)) {
	require.NoError(w.t, w.c.Update(w.t.Context(), change))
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

func (w *world) restart() {
	w.stop()
	w.start()
}

// setOutage takes the queue away, or brings it back. The workers exit without it, as plain clients do.
func (w *world) setOutage(lasts bool) {
	w.do(func() { w.queueIsDown, w.exit = lasts, func(m *machine) (int, bool) { return 1, lasts && m.is("w-") } })
}

// requireDone checks that a job has run once, and that its broker was there to take the result.
func (w *world) requireDone(j *job) {
	w.t.Helper()
	require.NotZero(w.t, j.doneAt, "the job has not ended")
	require.Equal(w.t, 1, j.runs, "runs of the job")
	require.True(w.t, j.stored, "the result is lost")
}

func (w *world) halted() bool { return w.c.Driver().StatusOf("w").Halted > 0 }

func (w *world) tearDown() { go w.c.Teardown(w.t.Context()) }

func TestNothingIsRentedOrBlamedBeforeTheBrokerIsUp(t *testing.T) {
	play(t, func(w *world) {
		w.addBrokerAndWorkers(agents.Config{Max: 2, Warm: 1})
		w.healthy = func(m *machine) bool { return m.age() > 10*minute }
		j := w.submit(1, minute)
		w.start()
		w.pass(10 * minute)
		assert.Empty(t, w.live("w-"))
		assert.NoError(t, w.scaler.Stats().Err)
		assert.Contains(t, w.scaler.Stats().Detail, `waits for the group "broker"`)
		w.pass(7 * minute)
		w.requireDone(j)
		worker, broker := w.in("w-"), w.in("broker")
		assert.Equal(t, []string{broker.host, broker.host, worker.host}, []string{w.surveyedAt, worker.given, worker.own})
	})
}

// A service begins with the stored shape, and then applies its own.
func TestNothingIsRentedBeforeABrokerThatIsAddedLater(t *testing.T) {
	play(t, func(w *world) {
		w.addBrokerAndWorkers(agents.Config{Max: 2, Warm: 1})
		groups := w.config.Shape.Groups
		w.config.Shape.Groups = nil
		w.start()
		w.pass(5 * second)
		w.update(func(s *provisioning.ClusterShape) { s.Groups = groups })
		w.pass(minute)
		assert.Empty(t, w.live("w-"))
		w.pass(5 * minute)
		assert.True(t, w.in("w-").running)
		assert.Empty(t, w.told)
	})
}

// The new broker has never heard of the old workers, so it confirms their drains at once.
func TestWorkersFinishTheirJobsAndFollowANewBroker(t *testing.T) {
	verify.Slow(t)
	for name, prepare := range map[string]func(*world){
		"signal":         func(*world) {},
		"drain":          func(w *world) { w.canClose = true },
		"drain no probe": func(w *world) { w.canClose, w.config.Shape.Group("w").Boot = true, agents.Boot("worker") },
		"single use":     func(w *world) { w.scaled.SingleUse, w.scaled.MaxExits = true, 0 },
	} {
		t.Run(name, func(t *testing.T) {
			play(t, func(w *world) {
				w.addBrokerAndWorkers(agents.Config{Max: 3, Warm: 1, MaxExits: 3})
				prepare(w)
				w.start()
				j := w.submit(1, 30*minute)
				w.pass(10 * minute)
				old := w.live("w-")
				w.take(w.in("broker"))
				w.pass(minute)
				w.restart()
				w.pass(30 * minute)
				assert.NotZero(t, j.doneAt)
				assert.Equal(t, 1, j.runs)
				assert.Zero(t, kept(old))
				assert.Equal(t, w.in("broker").host, w.in("w-").given)
				assert.Subset(t, []string{"agents: cannot survey the job system: connection refused"}, w.told, "until the broker is suspected")
			})
		})
	}
}

func TestAWorkerThatHasExitedFollowsANewBrokerOnItsMachine(t *testing.T) {
	for _, enrolled := range []map[string]string{nil, {"TOKEN": "of the old broker"}} {
		play(t, func(w *world) {
			w.addBrokerAndWorkers(agents.Config{Max: 1, Warm: 1, MaxExits: 1})
			w.enrolled, w.exit = enrolled, func(m *machine) (int, bool) { return 1, m.is("w-") && !w.serves(m.given) }
			w.start()
			w.pass(7 * minute)
			old := w.in("w-")
			w.take(w.in("broker"))
			w.pass(25 * minute)
			assert.Equal(t, enrolled == nil, w.in("w-") == old)
			assert.Equal(t, w.in("broker").host, w.in("w-").given)
			assert.True(t, w.in("w-").running)
		})
	}
}

func TestWorkersStayWhileOneOfTheirAddressesIsUp(t *testing.T) {
	verify.Slow(t)
	play(t, func(w *world) {
		w.add("broker", 3, members.Quorum)
		w.addWorkers(agents.Config{Max: 2, Warm: 1, MaxExits: 3})
		w.start()
		w.pass(7 * minute)
		old, worker := w.live("broker"), w.in("w-")
		w.deploy("broker", "v2")
		w.pass(20 * minute)
		require.Zero(w.t, kept(old))
		last := slices.MaxFunc(old, func(a, b *machine) int { return a.termAt.Compare(b.termAt) })
		assert.WithinDuration(t, last.termAt, worker.termAt, 30*second)
		assert.NotSame(t, worker, w.in("w-"))
		j := w.submit(1, minute)
		w.pass(2 * minute)
		w.requireDone(j)
	})
}

func TestAPauseKeepsTheWorkersOfABrokerThatHasMoved(t *testing.T) {
	play(t, func(w *world) {
		w.addBrokerAndWorkers(agents.Config{Max: 2, Warm: 1})
		w.start()
		w.pass(7 * minute)
		worker := w.in("w-")
		w.setCount("broker", 2)
		w.pass(4 * minute)
		require.NoError(w.t, w.c.Pause(w.t.Context()))
		w.take(w.in("broker-0"))
		w.pass(10 * minute)
		require.NotEqual(w.t, worker.given, w.surveyedAt)
		assert.Zero(t, worker.termAt)
		require.NoError(w.t, w.c.Resume(w.t.Context()))
		w.pass(5 * minute)
		assert.NotZero(t, worker.goneAt)
		assert.True(t, w.serves(w.in("w-").given))
	})
}

func TestAnOldStoreEndsNoJob(t *testing.T) {
	play(t, func(w *world) {
		w.addBrokerAndWorkers(agents.Config{Max: 2, Warm: 1, MaxExits: 3})
		w.start()
		w.pass(7 * minute)
		backup := w.backUp()
		w.deploy("broker", "v2")
		w.pass(10 * minute)
		j := w.submit(1, 30*minute)
		w.pass(4 * minute)
		all, latest := w.live(""), w.config.Store
		w.config.Store = backup
		w.restart()
		w.pass(15 * minute)
		require.NotEmpty(w.t, w.c.Status().PauseReason)
		assert.Equal(t, len(all), kept(all))
		w.config.Store, w.config.Shape.Group("broker").Shape.Image = latest, "v2"
		w.restart()
		w.pass(15 * minute)
		w.requireDone(j)
	})
}

package provisioning

import (
	"testing"
	"time"

	"github.com/stretchr/testify/require"
)

// htGroup returns a group of one that is checked and keeps a failed machine.
func htGroup() NodeGroupSpec {
	g := dtGroup("w", 1, "v1")
	g.Rollout.MaxUnavailable, g.Health = 1, Health{ToleranceSeconds: 600, KeepFailedSeconds: 7200}
	return g
}

func TestFailedCheckAtTheEndOfTheToleranceIsNews(t *testing.T) {
	end := nearestInstant(ftNow)
	l := loss{checked: true, tolerance: time.Hour, since: end - instant(time.Hour), reportedAt: end - instant(time.Second)}
	require.False(t, l.takesReport(time.Minute, end-1))
	require.True(t, l.takesReport(time.Minute, end))
}

func TestOnlyReadyNodesAreChecked(t *testing.T) {
	for _, checker := range []bool{false, true} {
		w := dtTell(t, Config{checks: checker}, htGroup())
		w.d.toCheck = new(checkOrders)
		w.climb(BootstrapConvergenceObserved)
		require.Empty(t, w.d.toCheck.nodes)
		w.end(BootstrapConvergenceObserved, ClassNone)
		require.Equal(t, checker, len(w.d.toCheck.nodes) > 0)
	}
}

func TestFirstChecksAfterARestart(t *testing.T) {
	restartWith := func(groups ...NodeGroupSpec) *dtStory {
		config := Config{checks: true, Store: rtStore{}}
		w := dtTell(t, config, htGroup())
		w.ready()
		var err error
		w.d, err = NewClusterDriver(dtShape(2, groups...), config)
		require.NoError(t, err)
		w.drive()
		return w
	}
	require.Equal(t, Deleting, dtNode(t, restartWith().d, "w-0").Intent, "a removed group waits for no check")

	g := htGroup()
	g.Shape.Image = "v2"
	w := restartWith(g)
	require.Equal(t, Active, dtNode(t, w.d, "w-0").Intent)
	w.d.Deliver(Observation{Kind: GroupChecked, Node: "w"})
	w.drive()
	require.Equal(t, Deleting, dtNode(t, w.d, "w-0").Intent)
}

// Without a policy, the node needs no turn, so only the end of the checks wakes it.
func TestFirstChecksWakeAHeldNode(t *testing.T) {
	w := itReady(t, Config{}, 1)
	w.d.state.group("w").desired.unchecked = true
	w.update(dtGroup("w", 1, "v2"))
	w.drive()
	require.Equal(t, 1, w.countReady())
	w.d.Deliver(Observation{Kind: GroupChecked, Node: "w"})
	w.drive()
	require.Zero(t, w.countReady())
}

func TestEndOfChecksWithdrawsNoConfirmedLoss(t *testing.T) {
	for before, after := range map[LossState]LossState{LossDoubtful: NoLoss, LossConfirmed: LossConfirmed} {
		w := itReady(t, Config{}, 1)
		n := w.d.state.at("w", 0)
		n.ofItsOwn().loss = loss{state: before, checked: true}
		w.d.timeHealth(n, nearestInstant(w.now))
		require.Equal(t, after, n.loss.state)
	}
}

func TestKeptMachineGetsTwoFullDrains(t *testing.T) {
	events := map[EventKind]Event{}
	w := dtTell(t, Config{Drains: true, OnEvent: func(e Event) { events[e.Kind] = e }}, htGroup())
	w.ready()
	w.say(Observation{Kind: NodeSuspected})
	w.now = w.now.Add(10 * time.Minute)
	w.drive()
	require.Contains(t, events[EventKept].Reason, "is kept for 2h0m0s")
	w.end(DrainNode, ClassAmbiguous)
	w.now = w.now.Add(time.Hour)
	w.drive()
	require.Zero(t, dtNode(t, w.d, "w-0").Retry.DrainBy)

	clear(events)
	w.d.Deliver(Observation{Kind: RetryRequested, Node: "w"})
	w.drive()
	require.Contains(t, events, EventObserved)
	w.end(DrainNode, ClassAmbiguous)
	drain := dtNode(t, w.d, "w-0").Retry
	require.WithinDuration(t, w.now, drain.DrainSince, 0)
	require.WithinDuration(t, w.now.Add(time.Hour), drain.DrainBy, 0)
}

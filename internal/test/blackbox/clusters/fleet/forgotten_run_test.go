// This file loses the store of a service that then applies its Specs again, as an operator of Kubernetes does.

package fleet

import (
	"testing"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/swactor/provisioning"
	"github.com/swactor/provisioning/clusters"
	"github.com/swactor/provisioning/condition"
	"github.com/swactor/provisioning/internal/test/verify"
)

// applyAfterLoss returns the run that the store has lost, with its machines. The service restarts once the new machines have
// booted, and the old ones get through only some time later.
func (w world) applyAfterLoss(groups clusters.Groups, silence time.Duration) (provisioning.RunID, keys) {
	w.Start()
	w.reach(groups, "acme")
	lost, machines := w.get("acme").RunID, w.billed("acme")
	w.Cut(func(provisioning.ExternalKey) bool { return true })
	w.Restore(nil)
	require.NoError(w.T, w.Put("acme", groups))
	time.Sleep(2 * time.Minute)
	w.Start()
	w.Cut(func(key provisioning.ExternalKey) bool { return machines[key] })
	time.Sleep(silence)
	w.Cut(nil)
	time.Sleep(time.Hour)

	c := w.Conditions()["acme"]
	require.Equal(w.T, condition.Blocked, c.State)
	require.Equal(w.T, condition.ForgottenRun, c.Reason)
	require.Regexp(w.T, string(lost)+".*-0, .*-1, .*-2.*adopt.*reclaim", c.Message)
	return lost, machines
}

func TestNoDatabaseIsFoundedBesideAForgottenOne(t *testing.T) {
	verify.Slow(t)
	for name, remedy := range map[string]func(*testing.T, world, provisioning.RunID, keys){
		"it is adopted": func(t *testing.T, w world, lost provisioning.RunID, machines keys) {
			w.remove("acme")
			require.NoError(t, w.Adopt(w.Process, "acme", lost, clusters.Spec{Groups: database(3)}))
			require.NoError(t, w.get("acme").Controller.Resume(w.Process))
			w.reach(database(3), "acme")
			require.Equal(t, machines, w.billed("acme"))
		},
		"it is reclaimed": func(t *testing.T, w world, lost provisioning.RunID, machines keys) {
			require.NoError(t, provisioning.Reclaim(t.Context(), w.Config.Backend, lost))
			time.Sleep(5 * time.Minute)
			w.reach(database(3), "acme")
			require.Equal(t, 3, w.countUp(machines, "acme"))
		},
	} {
		t.Run(name, func(t *testing.T) {
			play(t, func(t *testing.T, w world) {
				lost, machines := w.applyAfterLoss(database(3), 25*time.Second)
				require.Len(t, w.Started("db"), 3)
				_, err := w.Await("acme")
				require.ErrorIs(t, err, clusters.ErrNeedsPerson)
				remedy(t, w, lost, machines)
			})
		})
	}
}

// The address of the service leads to it only minutes after its start, and the new machines are the first to notice.
func TestALateAddressFoundsNoSecondDatabase(t *testing.T) {
	for phase := time.Duration(0); phase < 10*time.Second; phase += 3 * time.Second {
		lateAddress(t, phase)
	}
}

func lateAddress(t *testing.T, phase time.Duration) {
	play(t, func(t *testing.T, w world) {
		w.Start()
		w.reach(database(3), "acme")
		machines := w.billed("acme")
		w.Cut(func(provisioning.ExternalKey) bool { return true })
		w.Restore(nil)
		require.NoError(t, w.Put("acme", database(3)))
		time.Sleep(4*time.Minute + phase)
		w.Cut(func(key provisioning.ExternalKey) bool { return machines[key] })
		time.Sleep(2 * time.Second)
		w.Cut(nil)
		time.Sleep(10 * time.Minute)
		require.Equal(t, condition.ForgottenRun, w.Conditions()["acme"].Reason)
		require.Len(t, w.Started("db"), 3)
	})
}

// A new process listens for forgotten databases while the founders boot, and for one interval after their first report.
func TestTheFirstDatabaseOfAProcessIsFoundedAtMostTwoReportsLater(t *testing.T) {
	play(t, func(t *testing.T, w world) {
		w.Start()
		const reportInterval = 10 * time.Second
		first, later := w.reach(database(1), "first"), w.reach(database(1), "second")
		require.LessOrEqual(t, (first - later).Round(reportInterval), 2*reportInterval)
	})
}

func TestAClusterNamesTheMachinesOfItsLostRun(t *testing.T) {
	verify.Slow(t)
	play(t, func(t *testing.T, w world) {
		lost, _ := w.applyAfterLoss(web(3), 10*time.Minute)
		_, err := w.Await("acme")
		require.NoError(t, err, "the new machines work")
		require.NoError(t, provisioning.Reclaim(t.Context(), w.Config.Backend, lost))
		within(t, 3*time.Minute, "the cluster is ready", func() bool { return w.Conditions()["acme"].State == condition.Ready })
	})
}

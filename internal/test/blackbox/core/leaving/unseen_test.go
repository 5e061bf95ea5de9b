// This file tests what happens to nodes while the service cannot see them.

package leaving_test

import (
	"testing"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/swactor/provisioning"
	"github.com/swactor/provisioning/fakebackend"
)

// silent reports machines as suspected once a minute, while the service runs.
func (w *world) silent(machines ...*machine) {
	w.after(time.Minute, func() {
		for _, m := range machines {
			if w.c != nil {
				w.suspect(m)
			}
		}
		w.silent(machines...)
	})
}

// The agent joins its swarm, but neither that report nor a cancel gets through.
func TestJoinBehindANetworkCut(t *testing.T) {
	for _, o := range []fakebackend.Outcome{fakebackend.Error(), fakebackend.Ambiguous(), fakebackend.Refuse()} {
		t.Run(o.String(), func(t *testing.T) {
			w := newWorld(t, group("w", 1, recommended))
			w.Cloud.Script("w-0", provisioning.StartBootstrap, fakebackend.NoJoin())
			w.OnCall = failing(provisioning.CancelBootstrap, "", o)
			w.start()
			w.run(5 * time.Minute)
			w.in("w-0").BusyUntil = w.Now().Add(50 * time.Minute)
			w.tearDown(time.Hour)
			w.expectNoJobKilled()
		})
	}
}

func TestBackupFromBeforeTheStart(t *testing.T) {
	for name, create := range map[string]fakebackend.Outcome{"no lease": fakebackend.DoneSlow(time.Minute), "no address": fakebackend.OKNoEndpoint()} {
		t.Run(name, func(t *testing.T) {
			w := newWorld(t, group("w", 1, recommended))
			w.Cloud.Script("w-0", provisioning.CreateLease, create)
			w.Cloud.Script("w-0", provisioning.LookupEndpoint, fakebackend.NotReady())
			w.start()
			w.run(time.Second)
			backup := w.backup()
			w.run(time.Hour)
			w.job("w-0", 30*time.Minute)
			w.Store = backup
			w.restart(time.Minute)
			w.tearDown(time.Hour)
			w.expectNoJobKilled()
		})
	}
}

func TestMachineWithoutAnAddressHasNoWork(t *testing.T) {
	w := newWorld(t, group("w", 1, recommended))
	w.Cloud.Script("w-0", provisioning.CreateLease, fakebackend.OKNoEndpoint())
	w.OnCall = failing(provisioning.LookupEndpoint, "", fakebackend.NotReady())
	w.start()
	w.run(time.Minute)
	w.restart(time.Minute)
	w.tearDown(time.Minute)
}

func TestSuspicionDoesNotLapseInADowntime(t *testing.T) {
	w := newWorld(t, group("w", 2, recommended)).up()
	w.silent(w.in("w-0"), w.in("w-1"))
	w.run(10 * time.Minute)
	w.restart(time.Hour)
	w.run(10 * time.Second)
	require.Equal(t, 2, w.c.Status().SeemLost)
}

func TestRefusedSpecDoesNotBlockTheBrake(t *testing.T) {
	g := group("w", 3, provisioning.Rollout{MaxUnavailable: 1, HaltAfter: 3})
	g.Health.MaxUnreplaced = provisioning.Percent(100) // The limit would keep the last machine.
	w := newWorld(t, g).up()
	w.OnCall = failing(provisioning.CreateLease, "typo", fakebackend.Rejected())
	w.setImage("typo")
	w.run(time.Hour)
	first, second := w.in("w-1"), w.in("w-2")
	w.silent(first, second)
	w.run(6 * time.Hour)
	require.False(t, w.exists(first) || w.exists(second), "a dead agent is still billed")
}

// The provider lists a machine that hangs as running.
func TestNodeThatHungInADowntimeProvesNothing(t *testing.T) {
	w := newWorld(t, group("w", 1, recommended)).up()
	w.setImage("hangs")
	w.run(10 * time.Minute)
	require.True(t, w.c.Status().Converged)
	w.restart(time.Hour)
	w.silent(w.in("w-0"))
	w.onReady = func(m *machine) {
		if m.Image == "hangs" {
			w.silent(m)
		}
	}
	w.run(3 * time.Hour)
	require.Equal(t, 1, w.serving("v1"))
}

func TestOrphanOutlastsExpiredCredentials(t *testing.T) {
	w := newWorld(t, group("w", 1, recommended)).up()
	backup := w.backup()
	w.setCount("w", 2)
	w.run(time.Hour)
	w.Store = backup
	w.restart(time.Minute)
	w.run(20 * time.Minute)
	orphan := w.job("w-1", 150*time.Minute)
	w.Cloud.FailLists(provisioning.ErrRejected)
	w.OnCall = func(fakebackend.Call) fakebackend.Outcome { return fakebackend.Rejected() }
	require.NoError(t, w.c.Resume(t.Context()))
	w.run(2 * time.Hour)
	w.Cloud.FailLists(nil)
	w.OnCall = nil
	w.run(time.Hour)
	require.False(t, w.exists(orphan))
	w.expectNoJobKilled()
}

// The join arrives while a cancel waits behind a call that hangs. Sending it would end the agent.
func TestJoinWithdrawsAQueuedCancel(t *testing.T) {
	w := newWorld(t, group("w", 1, recommended))
	var calls []provisioning.OperationKind
	w.start()
	w.run(bootTime - 40*time.Second)
	w.OnCall = func(c fakebackend.Call) fakebackend.Outcome {
		if calls = append(calls, c.Kind); len(calls) == 1 {
			return fakebackend.Slow(50 * time.Second)
		}
		return c.Outcome
	}
	w.tearDown(time.Hour)
	require.Equal(t, []provisioning.OperationKind{provisioning.CancelBootstrap, provisioning.DrainNode}, calls[:2])
}

package trouble

import (
	"context"
	"testing"

	"github.com/stretchr/testify/require"

	"github.com/swactor/provisioning"
	"github.com/swactor/provisioning/fakebackend"
)

// mnRun is one of several runs that share a provider. It has its own driver and
// executor.
type mnRun struct {
	*provisioning.ClusterDriver
	fake     *fakebackend.Backend
	executor *provisioning.Executor
}

func mnNewRun(t *testing.T, fake *fakebackend.Backend, shape provisioning.ClusterShape) mnRun {
	driver, err := provisioning.NewClusterDriver(shape, provisioning.Config{})
	require.NoError(t, err)
	executor, err := provisioning.NewExecutor(fake, provisioning.ExecutorConfig{
		Deliver: driver.Deliver,
		Go:      func(f func()) { f() },
	})
	require.NoError(t, err)
	return mnRun{driver, fake, executor}
}

// drive runs passes until nothing is left to do now.
func (r mnRun) drive(t *testing.T) {
	_, err := r.DriveUntilBlocked(r.fake.Now(), r.executor)
	require.NoError(t, err)
}

// settle drives until there is nothing left to wait for.
func (r mnRun) settle(t *testing.T) {
	for range 100 {
		r.drive(t)
		next, waits := r.RequeueAt()
		if !waits {
			return
		}
		r.fake.AdvanceTo(next)
	}
	t.Fatal("the run never comes to rest")
}

// json returns the whole state of the run.
func (r mnRun) json(t *testing.T) string {
	text, err := r.Snapshot().MarshalJSON()
	require.NoError(t, err)
	return string(text)
}

func mnShape(run provisioning.RunID, generation uint64, group provisioning.NodeGroupID, count int) provisioning.ClusterShape {
	return provisioning.ClusterShape{RunID: run, Generation: generation, Groups: []provisioning.NodeGroupSpec{
		{GroupID: group, Count: count, Shape: provisioning.NodeShape{Image: "v1"}},
	}}
}

// Two services use one provider account. Their slots have the same names and
// their attempts the same IDs. Neither may touch the machines of the other.
func TestTwoRunsOneProvider(t *testing.T) {
	for _, class := range []fakebackend.Class{fakebackend.Token, fakebackend.Name, fakebackend.Label} {
		t.Run(class.String(), func(t *testing.T) {
			calls := make(map[provisioning.RunID]int)
			fake := fakebackend.New(fakebackend.Config{Class: class, Inline: true, OnCall: func(c fakebackend.Call) fakebackend.Outcome {
				calls[c.Key.Run]++
				return c.Outcome
			}})
			keyA := provisioning.ExternalKey{Run: "A", Node: "w-0", Attempt: 1}
			keyB := provisioning.ExternalKey{Run: "B", Node: "w-0", Attempt: 1}
			a := mnNewRun(t, fake, mnShape("A", 1, "w", 1))
			b := mnNewRun(t, fake, mnShape("B", 1, "w", 1))

			// Both have made a machine, and both answers were lost.
			fake.Script("w-0", provisioning.CreateLease, fakebackend.DoneAmbiguous(), fakebackend.DoneAmbiguous())
			a.drive(t)
			b.drive(t)
			require.Empty(t, fake.Scripted("w-0", provisioning.CreateLease), "a lost answer for each")
			require.Equal(t, []provisioning.BilledSlot{{Key: keyA, Unresolved: true}}, a.Billed())
			require.Equal(t, []provisioning.BilledSlot{{Key: keyB, Unresolved: true}}, b.Billed())

			// B retries first, while the machine of A exists. Each must adopt
			// its own machine.
			b.settle(t)
			a.settle(t)
			leases := make(map[provisioning.ExternalKey]provisioning.ProviderLeaseID)
			for _, m := range fake.Machines() {
				leases[m.Key] = m.Lease
			}
			require.Len(t, fake.Machines(), 2)
			require.NotEqual(t, leases[keyA], leases[keyB])
			for key, run := range map[provisioning.ExternalKey]mnRun{keyA: a, keyB: b} {
				require.True(t, run.Converged(1), key)
				require.Equal(t, []provisioning.BilledSlot{{Key: key, Lease: leases[key]}}, run.Billed())
				require.Equal(t, 1, fake.CreatedKey(key), key)
			}

			// The desired state of B becomes empty. A keeps its machine and
			// bootstrap and has nothing to do.
			stateOfA, callsOfA := a.json(t), calls["A"]
			require.NoError(t, b.UpdateDesired(context.Background(), mnShape("B", 2, "w", 0)))
			b.settle(t)
			require.True(t, b.Converged(2))
			require.Equal(t, 1, fake.DestroyedKey(keyB))
			a.Trigger()
			a.settle(t)
			require.Equal(t, stateOfA, a.json(t))
			require.Equal(t, callsOfA, calls["A"])
			require.Equal(t, 1, fake.LiveKey(keyA))
			require.Zero(t, fake.DestroyedKey(keyA))
			require.Equal(t, 1, fake.LiveTotal())
		})
	}
}

// Joined run, group and index give the same text for both runs.
func TestTwoRunsWhoseNamesRunTogether(t *testing.T) {
	fake := fakebackend.New(fakebackend.Config{Inline: true})
	first := mnNewRun(t, fake, mnShape("A", 1, "w-w", 1))
	second := mnNewRun(t, fake, mnShape("A-w", 1, "w", 1))
	first.settle(t)
	second.settle(t)
	machines := fake.Machines()
	require.Len(t, machines, 2)
	a, b := machines[0].Key, machines[1].Key
	require.Equal(t, string(a.Run)+"-"+string(a.Node), string(b.Run)+"-"+string(b.Node), "the case is only hard while these agree")
	require.Equal(t, a.Attempt, b.Attempt)
	require.NotEqual(t, a, b)
	require.NotEqual(t, a.Token(), b.Token())
	require.NotEqual(t, a.UUID(), b.UUID())
	require.NotEqual(t, a.Name(63), b.Name(63))
	require.NotEqual(t, a.TokenFor("disk"), b.TokenFor("disk"))
}

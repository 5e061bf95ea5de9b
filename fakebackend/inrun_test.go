package fakebackend_test

import (
	"testing"
	"testing/synctest"

	"github.com/stretchr/testify/assert"
	"github.com/stretchr/testify/require"

	"github.com/swactor/provisioning"
	"github.com/swactor/provisioning/fakebackend"
)

func createInRun(t *testing.T, fake *fakebackend.Backend, run provisioning.RunID) (provisioning.CreateLeaseResult, error) {
	return fake.CreateLease(t.Context(), provisioning.CreateLeaseRequest{Key: provisioning.ExternalKey{Run: run, Node: "w-0", Attempt: 1}})
}

func TestInRunEndsTheMachinesOfOneRun(t *testing.T) {
	fake := fakebackend.New(fakebackend.Config{})
	for _, run := range []provisioning.RunID{"blue", "green", "red"} {
		made, err := createInRun(t, fake, run)
		require.NoError(t, err)
		_, err = fake.StartBootstrap(t.Context(), provisioning.StartBootstrapRequest{
			Key: provisioning.ExternalKey{Run: run, Node: "w-0", Attempt: 1}, Lease: made.Lease, Endpoint: *made.Endpoint,
		})
		require.NoError(t, err)
	}
	blue, green := fakebackend.InRun("blue", "w-0"), fakebackend.InRun("green", "w-0")

	require.Equal(t, 1, fake.KillAgent(blue))
	require.Equal(t, 1, fake.Kill(blue))
	require.Equal(t, 1, fake.Remove(green))
	require.Equal(t, []int{1, 0, 2}, []int{fake.Live(blue), fake.Live(green), fake.Live("w-0")})
	require.Equal(t, []int{1, 3}, []int{fake.Created(green), fake.Created("w-0")})
	for _, m := range fake.Machines() {
		require.Equal(t, m.Key.Run == "blue", m.Dead, m.Key)
	}
	require.Equal(t, 2, fake.Kill("w-0"), "a plain name means every run")
	require.Panics(t, func() { fakebackend.InRun("", "w-0") })
}

func TestInRunScriptsOneRun(t *testing.T) {
	fake, blue := fakebackend.New(fakebackend.Config{}), fakebackend.InRun("blue", "w-0")
	fake.Script(blue, provisioning.CreateLease, fakebackend.Quota())
	_, err := createInRun(t, fake, "green")
	require.NoError(t, err)
	require.Len(t, fake.Scripted(blue, provisioning.CreateLease), 1)

	fake.Script("w-0", provisioning.CreateLease, fakebackend.OutOfCapacity())
	for _, want := range []error{provisioning.ErrQuota, provisioning.ErrCapacity, nil} {
		_, err = createInRun(t, fake, "blue")
		require.ErrorIs(t, err, want)
	}
	require.Equal(t, 3, fake.Calls(blue, provisioning.CreateLease))
	require.Equal(t, 4, fake.Calls("w-0", provisioning.CreateLease))
}

func TestInRunReleasesTheCallOfOneRun(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		fake, green := fakebackend.New(fakebackend.Config{}), fakebackend.InRun("green", "w-0")
		defer fake.Close()
		fake.Script("w-0", provisioning.CreateLease, fakebackend.Hang(), fakebackend.Hang())
		for _, run := range []provisioning.RunID{"blue", "green"} {
			go func() {
				_, err := createInRun(t, fake, run)
				assert.Equal(t, run == "green", err == nil, run)
			}()
			synctest.Wait()
		}
		require.Equal(t, 1, fake.Hanging(green, provisioning.CreateLease))
		require.NoError(t, fake.Release(green, provisioning.CreateLease, fakebackend.OK()))
		require.ErrorIs(t, fake.Release(green, provisioning.CreateLease, fakebackend.OK()), fakebackend.ErrNotHanging)
		require.Equal(t, 1, fake.Hanging("w-0", provisioning.CreateLease))
	})
}

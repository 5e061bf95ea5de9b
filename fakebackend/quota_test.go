package fakebackend_test

import (
	"errors"
	"testing"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/swactor/provisioning"
	"github.com/swactor/provisioning/fakebackend"
)

func TestTheQuotaLimitsTheMachinesOfAllRuns(t *testing.T) {
	fake := fakebackend.New(fakebackend.Config{})
	create := func(run provisioning.RunID) error {
		_, err := createInRun(t, fake, run)
		return err
	}
	fake.SetQuota(2)
	require.NoError(t, create("blue"))
	require.NoError(t, create("green"))
	require.ErrorIs(t, create("red"), provisioning.ErrQuota)
	require.NoError(t, create("blue"), "a repeated create needs no room")

	fake.Kill(fakebackend.InRun("blue", "w-0"))
	require.ErrorIs(t, create("red"), provisioning.ErrQuota, "a dead machine counts")
	fake.Remove(fakebackend.InRun("blue", "w-0"))
	require.NoError(t, create("red"))

	fake.SetQuota(0)
	require.ErrorIs(t, create("white"), provisioning.ErrQuota)
	require.Equal(t, 2, fake.LiveTotal())
	fake.SetQuota(-1)
	require.NoError(t, create("white"))
}

func TestALateCreateTakesItsPartOfTheQuotaAtOnce(t *testing.T) {
	fake := fakebackend.New(fakebackend.Config{})
	fake.SetQuota(1)
	fake.Script("w-0", provisioning.CreateLease, fakebackend.Late(time.Minute), fakebackend.Late(time.Minute))
	_, err := createInRun(t, fake, "blue")
	require.NotErrorIs(t, err, provisioning.ErrQuota)
	_, err = createInRun(t, fake, "green")
	require.ErrorIs(t, err, provisioning.ErrQuota)
	fake.AdvanceTo(fake.Now().Add(time.Hour))
	require.Equal(t, 1, fake.LiveTotal())
}

func TestASnapshotIsIndependentOfItsStore(t *testing.T) {
	put := func(s *fakebackend.Store, key, value string) {
		require.NoError(t, s.Commit(t.Context(), []provisioning.Record{{Key: key, Value: []byte(value)}}))
	}
	content := func(s *fakebackend.Store) map[string]string {
		all := make(map[string]string)
		for r, err := range s.Load(t.Context()) {
			require.NoError(t, err)
			all[r.Key] = string(r.Value)
		}
		return all
	}
	store := new(fakebackend.Store)
	put(store.Snapshot(), "a", "in the snapshot of an empty store")
	put(store, "a", "old")
	store.Fail(errors.New("the disk is full"))
	backup := store.Snapshot()
	store.Fail(nil)
	put(store, "a", "new")
	put(backup, "b", "only here")
	require.Equal(t, map[string]string{"a": "new"}, content(store))
	require.Equal(t, map[string]string{"a": "old", "b": "only here"}, content(backup))
}

package main

import (
	"errors"
	"net/http"
	"net/http/httptest"
	"testing"
	"testing/synctest"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/swactor/provisioning"
	"github.com/swactor/provisioning/fakebackend"
)

func TestAPI(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		provider := fakebackend.New(fakebackend.Config{})
		api := handler(open(t, Config{Backend: fakebackend.Drainer{Backend: provider}, Quota: 5, Spare: 1, Stores: &memoryStores{}, Logger: quiet}))
		expect := func(status int, method, target string) string {
			t.Helper()
			w := httptest.NewRecorder()
			api.ServeHTTP(w, httptest.NewRequest(method, target, nil))
			require.Equal(t, status, w.Code, "%s %s: %s", method, target, w.Body)
			time.Sleep(time.Minute)
			return w.Body.String()
		}
		for _, bad := range []string{"a", "a?size=0", "a?size=-1", "a?size=x", "A?size=1", "..%2Fa?size=1"} {
			expect(http.StatusBadRequest, "PUT", "/clusters/"+bad)
		}
		expect(http.StatusNotFound, "DELETE", "/clusters/a")
		expect(http.StatusConflict, "PUT", "/clusters/a?size=5")
		expect(http.StatusAccepted, "PUT", "/clusters/a?size=4")
		expect(http.StatusAccepted, "PUT", "/clusters/a?size=4")
		require.JSONEq(t, `{"a": {"size": 4, "ready": 4}}`, expect(http.StatusOK, "GET", "/clusters"))

		// A job holds one machine up, and with it the name and its part of the quota.
		first := provider.Machines()[0].Key
		job, err := provider.StartJob(first, 0)
		require.NoError(t, err)
		expect(http.StatusAccepted, "DELETE", "/clusters/a")
		expect(http.StatusAccepted, "DELETE", "/clusters/a")
		require.JSONEq(t, `{"a": {"size": 0, "ready": 0, "deleting": true}}`, expect(http.StatusOK, "GET", "/clusters"))
		require.Contains(t, expect(http.StatusConflict, "PUT", "/clusters/a?size=1"), ErrDeleting.Error())
		require.Contains(t, expect(http.StatusConflict, "PUT", "/clusters/b?size=4"), ErrNoRoom.Error())
		require.Equal(t, fakebackend.JobRunning, job.State())

		job.Finish()
		time.Sleep(5 * time.Minute)
		expect(http.StatusAccepted, "PUT", "/clusters/a?size=4")
		require.Equal(t, 4, provider.LiveTotal())
		require.NotEqual(t, first.Run, provider.Machines()[0].Key.Run)
	})
}

func TestARequestThatIsNotStoredChangesNothing(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		provider, stores, full := fakebackend.New(fakebackend.Config{}), &memoryStores{}, errors.New("the disk is full")
		s := open(t, Config{Backend: provider, Quota: 5, Stores: stores, Logger: quiet})
		require.NoError(t, s.Put(t.Context(), "a", 1))
		time.Sleep(time.Minute)
		for _, name := range []string{"a", "b"} {
			stores.Store(name).(*fakebackend.Store).Fail(full)
			require.ErrorIs(t, s.Put(t.Context(), name, 2), provisioning.ErrStore)
		}
		require.ErrorIs(t, s.Delete(t.Context(), "a"), provisioning.ErrStore)
		time.Sleep(time.Minute)

		require.Equal(t, 1, provider.LiveTotal())
		require.Contains(t, s.List()["a"].Error, full.Error())
		names, err := stores.Names()
		require.NoError(t, err)
		require.Equal(t, []string{"a"}, names)
	})
}

// The service cannot tell whether a failed commit has taken effect, so the next process may find the larger size.
func TestAFailedResizeHoldsItsRoom(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		stores := &memoryStores{}
		s := open(t, Config{Backend: fakebackend.New(fakebackend.Config{}), Quota: 6, Stores: stores, Logger: quiet})
		require.NoError(t, s.Put(t.Context(), "a", 1))
		time.Sleep(time.Minute)
		store := stores.Store("a").(*fakebackend.Store)
		store.Fail(errors.New("the connection was reset"))
		for range 2 { // the room is the customer's own, so it does not stand in the way of a second try
			require.ErrorIs(t, s.Put(t.Context(), "a", 5), provisioning.ErrStore)
		}
		require.ErrorIs(t, s.Put(t.Context(), "b", 5), ErrNoRoom)

		store.Fail(nil)
		time.Sleep(time.Minute)
		require.NoError(t, s.Put(t.Context(), "a", 1))
		require.NoError(t, s.Put(t.Context(), "b", 5))
	})
}

package main

import (
	"maps"
	"net/http"
	"os"
	"slices"
	"testing"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/swactor/provisioning/condition"
)

// A client writes all the time, while the service first gets a store from before its database, and then loses the store.
func TestAForgottenEtcdComesBack(t *testing.T) {
	if !*full {
		t.Skip("it runs with -verify")
	}
	t.Parallel()
	site := newSite(t)
	service, api, store := site.startService(8080, 8443), site.customer(""), site.state+"/store"
	operator := customer{t: t, url: "http://" + service.api + "/restore/"}
	api.ask("PUT", "older?wait", `{"size": 3}`, http.StatusOK)
	service.stop()
	backup := must(os.ReadFile(store))
	service.start()
	founders := api.ask("PUT", "acme?wait", `{"size": 3, "quotaMB": 1024}`, http.StatusOK).Endpoints
	checkWrites, etcds := keepWriting(t, founders), site.etcds()
	require.Len(t, etcds, 6)
	require.NotContains(t, slices.Collect(maps.Values(etcds)), "")

	for _, accident := range []struct {
		name      string
		happen    func() error
		forgotten []string
	}{
		{"an old store", func() error { return os.WriteFile(store, backup, 0o600) }, []string{"acme"}},
		{"no store", func() error { return os.Remove(store) }, []string{"acme", "older"}},
	} {
		service.kill()
		require.NoError(t, accident.happen())
		service.start()
		for _, name := range accident.forgotten {
			api.ask("GET", name, "", http.StatusNotFound)
			api.ask("PUT", name, `{"size": 3}`, http.StatusConflict)
			operator.ask("POST", name, "", http.StatusOK)
		}
		require.Equal(t, founders, api.ask("GET", "acme?wait", "", http.StatusOK).Endpoints, accident.name)
		require.Len(t, api.ask("GET", "older?wait", "", http.StatusOK).Endpoints, 3, accident.name)
		require.Equal(t, etcds, site.etcds(), accident.name)
	}

	api.ask("DELETE", "older?wait", "", http.StatusNoContent)
	grown := api.ask("PUT", "acme?wait", `{"size": 4, "quotaMB": 1024}`, http.StatusOK).Endpoints
	require.Len(t, grown, 4)
	checkWrites(grown) // so the new member has joined, and founded nothing
	api.ask("DELETE", "acme?wait", "", http.StatusNoContent)
	require.Empty(t, site.etcds())
}

// The backup is older than a patch that has replaced all members, and than another database. The service is killed twice in the restore.
func TestAPatchedEtcdOutlastsARestore(t *testing.T) {
	if !*full {
		t.Skip("it runs with -verify")
	}
	t.Parallel()
	site := newSite(t)
	service, api, store := site.startService(8080, 8443), site.customer(""), site.state+"/store"
	founders := api.ask("PUT", "acme?wait", `{"size": 3, "image": "old"}`, http.StatusOK).Endpoints
	checkWrites := keepWritingTo(t, api.endpointsOf("acme"))
	service.stop()
	backup := must(os.ReadFile(store))
	service.start()
	api.ask("PUT", "young", `{"size": 1}`, http.StatusOK)
	patched := api.ask("PUT", "acme?wait", `{"size": 3, "image": "patched"}`, http.StatusOK).Endpoints
	require.NotEqual(t, founders, patched)
	api.ask("GET", "young?wait", "", http.StatusOK)
	etcds := site.etcds()
	require.Len(t, etcds, 4)
	require.NotContains(t, slices.Collect(maps.Values(etcds)), "")

	service.kill()
	mark := site.state + "/records/restore"
	require.NoError(t, os.WriteFile(store, backup, 0o600))
	require.NoError(t, os.WriteFile(mark, nil, 0o600))
	for _, life := range []time.Duration{0, time.Second} {
		service.start()
		time.Sleep(life)
		service.kill()
	}
	service.start()
	await(t, "the restore has ended", func() bool { return service.countInLog("the restore has ended") > 0 })
	require.NoFileExists(t, mark)
	restored := api.ask("GET", "acme?wait", "", http.StatusOK)
	require.Equal(t, condition.Presumed, restored.Condition.Reason)
	require.Equal(t, patched, restored.Endpoints)
	require.Len(t, api.ask("GET", "young?wait", "", http.StatusOK).Endpoints, 1)
	time.Sleep(time.Minute) // time for a member to get its turn to leave
	require.Equal(t, etcds, site.etcds())
	checkWrites(patched)
	for _, name := range []string{"acme", "young"} {
		api.ask("DELETE", name+"?wait", "", http.StatusNoContent)
	}
}

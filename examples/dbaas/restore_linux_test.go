package main

import (
	"maps"
	"net/http"
	"os"
	"slices"
	"testing"

	"github.com/stretchr/testify/require"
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

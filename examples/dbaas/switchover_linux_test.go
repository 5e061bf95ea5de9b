package main

import (
	"net/http"
	"strings"
	"testing"

	"github.com/stretchr/testify/require"
)

// A client writes all the time, while a single member gets a new image, becomes a pair that gets another, and is single again.
func TestASmallEtcdSwitchesOver(t *testing.T) {
	if !*full {
		t.Skip("it runs with -verify")
	}
	t.Parallel()
	site := newSite(t)
	service, api := site.startService(8080, 8443), site.customer("")
	first := api.ask("PUT", "acme?wait", `{"size": 1, "image": "v1"}`, http.StatusOK).Endpoints
	checkWrites := keepWritingTo(t, api.endpointsOf("acme"))
	// requireVoters requires that etcd has just these members, and no learner.
	requireVoters := func(endpoints []string, size int) []string {
		require.Len(t, endpoints, size)
		await(t, "etcd has no other members", func() bool {
			list := etcdctl(t, endpoints[0], "member", "list")
			return strings.Count(list, "\n") == size && strings.Count(list, ", false\n") == size
		})
		require.Len(t, site.etcds(), size)
		return endpoints
	}

	// The first successor is dropped as soon as it has joined. That must not stop the writes, nor keep the next one from joining.
	hasLearner := func() bool { return strings.Contains(etcdctl(t, first[0], "member", "list"), "2379, true") }
	api.ask("PUT", "acme", `{"size": 1, "image": "v2"}`, http.StatusOK)
	await(t, "the successor is a learner", hasLearner)
	require.Equal(t, first, requireVoters(api.ask("PUT", "acme?wait", `{"size": 1, "image": "v1"}`, http.StatusOK).Endpoints, 1))

	api.ask("PUT", "acme", `{"size": 1, "image": "v2"}`, http.StatusOK)
	await(t, "the next successor is a learner", hasLearner)
	service.kill()
	service.start()
	moved := requireVoters(api.ask("GET", "acme?wait", "", http.StatusOK).Endpoints, 1)
	require.NotEqual(t, first, moved)

	pair := requireVoters(api.ask("PUT", "acme?wait", `{"size": 2, "image": "v2"}`, http.StatusOK).Endpoints, 2)
	require.Contains(t, pair, moved[0])
	patched := requireVoters(api.ask("PUT", "acme?wait", `{"size": 2, "image": "v3"}`, http.StatusOK).Endpoints, 2)
	require.NotEqual(t, pair, patched)
	checkWrites(requireVoters(api.ask("PUT", "acme?wait", `{"size": 1, "image": "v3"}`, http.StatusOK).Endpoints, 1))
	api.ask("DELETE", "acme?wait", "", http.StatusNoContent)
}

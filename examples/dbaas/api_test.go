package main

import (
	"net/http"
	"net/http/httptest"
	"testing"
	"testing/synctest"
	"time"

	"github.com/stretchr/testify/assert"
	"github.com/stretchr/testify/require"

	"github.com/swactor/provisioning/fakebackend"
)

func TestAnOutageShowsInTheAPIThePageAndTheMetrics(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		cloud := fakebackend.New(fakebackend.Config{DistinctAddresses: true})
		s := simulate(t, t.TempDir(), cloud, playEtcd)
		api := s.API()
		get := func(path string, code int) string {
			answer := httptest.NewRecorder()
			api.ServeHTTP(answer, httptest.NewRequest(http.MethodGet, path, nil))
			require.Equal(t, code, answer.Code, path)
			return answer.Body.String()
		}
		require.NoError(t, s.PutDatabase(t.Context(), "zenith", Database{Size: 3}))
		assert.Contains(t, get("/databases/zenith?wait", 200), `"state":"ready"`)
		for _, m := range cloud.Machines() {
			s.machines.PowerOff(m.Key)
		}
		require.NoError(t, s.PutDatabase(t.Context(), "acme", Database{Size: 3}))
		time.Sleep(5 * time.Minute)

		for _, path := range []string{"/databases/zenith", "/fleet/clusters.json", "/fleet/cluster=zenith/status.json"} {
			assert.Contains(t, get(path, 200), `"state":"blocked","reason":"MembersOff"`)
		}
		assert.Regexp(t, `(?s)>zenith<.*switch on.*>acme<`, get("/fleet/", 200))
		get("/fleet/cluster=nobody/", 404)
		metrics := get("/metrics", 200)
		assert.Contains(t, metrics, `provisioning_clusters{state="ready"} 1`)
		assert.Contains(t, metrics, `provisioning_cluster_condition{group="etcd",name="zenith",reason="MembersOff",state="blocked"} 1`)
		assert.NotContains(t, metrics, "acme")
	})
}

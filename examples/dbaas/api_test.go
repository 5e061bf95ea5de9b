package main

import (
	"net/http"
	"net/http/httptest"
	"testing"
	"testing/synctest"
	"time"

	"github.com/stretchr/testify/assert"
	"github.com/stretchr/testify/require"

	"github.com/swactor/provisioning/condition"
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

func TestGrowthStopsAtTheLimitOfTheServiceAndAtTheQuota(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		ctx, s := t.Context(), simulateCustomers(t, "a", "b")
		s.maxMembers = 7
		s.restart()
		s.cloud.SetQuota(6)
		require.Equal(t, http.StatusConflict, statusOf(s.PutDatabase(ctx, "a", Database{Size: 5})))
		require.NoError(t, s.PutDatabase(ctx, "a", Database{Size: 4}))
		time.Sleep(12 * time.Minute)
		stalled := summarize(must(s.Get("a")))
		require.Equal(t, condition.NoCapacity, stalled.Condition.Reason)
		require.Len(t, stalled.Endpoints, 3)

		s.cloud.SetQuota(7)
		require.Len(t, summarize(must(s.Wait(ctx, "a"))).Endpoints, 4)
		s.maxMembers = 3
		s.restart()
		require.NoError(t, s.PutDatabase(ctx, "a", Database{Size: 3}), "a customer may always shrink")
	})
}

func TestACustomerGetsNoEndpointOfASilentMember(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		s := simulateCustomers(t, "acme")
		all, silent := summarize(must(s.Get("acme"))).Endpoints, s.cloud.Machines()[0].Key
		s.machines.SetSilent(silent, true)
		time.Sleep(2 * time.Minute)
		meanwhile := summarize(must(s.Get("acme")))
		require.Equal(t, condition.Recovering, meanwhile.Condition.Reason)
		require.Equal(t, all[1:], meanwhile.Endpoints)

		s.machines.SetSilent(silent, false)
		require.Equal(t, all, summarize(must(s.Wait(t.Context(), "acme"))).Endpoints)
	})
}

// A database keeps its machines when it crosses the size at which it gets a switchover.
func TestAnySizeGetsANewImageAndKeepsItsMachinesOtherwise(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		s := simulateCustomers(t, "acme")
		put := func(db Database) []fakebackend.Machine {
			require.NoError(t, s.PutDatabase(t.Context(), "acme", db))
			require.Len(t, summarize(must(s.Wait(t.Context(), "acme"))).Endpoints, db.Size)
			return s.cloud.Machines()
		}
		founders := s.cloud.Machines()
		require.Equal(t, founders[:1], put(Database{Size: 1}))
		moved := put(Database{Size: 1, Image: "patched"})
		require.Len(t, moved, 1)
		require.NotEqual(t, founders[:1], moved)
		require.Subset(t, put(Database{Size: 3, Image: "patched"}), moved)
	})
}

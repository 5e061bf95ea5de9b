package main

import (
	"fmt"
	"io"
	"net/http"
	"os"
	"path/filepath"
	"strings"
	"testing"
	"time"

	"github.com/stretchr/testify/require"
)

// The service is killed just after it has accepted each request, and a client writes in between.
func TestRealEtcdThroughKills(t *testing.T) {
	t.Parallel()
	site := newSite(t)
	service, api, dir := site.startService(8080, 8443), site.customer(""), site.state
	writes := 0
	change := func(path, body string) Summary {
		api.ask("PUT", path, body, http.StatusOK)
		time.Sleep(time.Duration(writes) * time.Second)
		service.kill()
		service.start()
		s := api.ask("GET", "acme?wait", "", http.StatusOK)
		writes++
		etcdctl(t, s.Endpoints[0], "put", fmt.Sprint("key", writes), "written")
		for _, endpoint := range s.Endpoints {
			require.Equal(t, writes, strings.Count(etcdctl(t, endpoint, "get", "--prefix", "key"), "written"))
		}
		return s
	}

	defer func() {
		api.ask("DELETE", "acme", "", http.StatusOK)
		service.kill()
		service.start()
		api.ask("GET", "acme?wait", "", http.StatusNotFound)
		require.Empty(t, must(filepath.Glob(dir+"/machines/*-etcd-*")))
	}()
	api.ask("PUT", "acme", `{"size": 0}`, http.StatusBadRequest)
	founders := change("acme", `{"size": 3}`).Endpoints
	require.Equal(t, founders, change("acme", `{"size": 3, "quotaMB": 1024}`).Endpoints)
	grown := change("acme", `{"size": 4, "quotaMB": 1024}`).Endpoints
	require.Equal(t, founders, grown[:3])
	for _, endpoint := range grown[:4] {
		r := must(http.Get("http://" + endpoint + "/metrics"))
		require.Contains(t, string(must(io.ReadAll(r.Body))), "etcd_server_quota_backend_bytes 1.073741824e+09")
		r.Body.Close()
	}
	backup := change("acme/backups/first", "").Backup
	require.Contains(t, string(must(os.ReadFile(backup.Outputs+"/0/snapshot.db"))), "key3")
	require.Equal(t, backup.Outputs, change("acme/backups/first", "").Backup.Outputs)
	require.Len(t, must(filepath.Glob(dir+"/machines/*-etcd-*")), 4)
}

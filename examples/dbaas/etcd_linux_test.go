package main

import (
	"encoding/json"
	"fmt"
	"io"
	"net"
	"net/http"
	"os"
	"os/exec"
	"path/filepath"
	"strings"
	"testing"
	"time"

	"github.com/stretchr/testify/require"
)

func freeAddress() string {
	l := must(net.Listen("tcp", "127.0.0.1:0"))
	defer l.Close()
	return l.Addr().String()
}

// The service is killed just after it has accepted each request, and a client writes in between.
func TestRealEtcdThroughKills(t *testing.T) {
	t.Parallel()
	if _, err := exec.LookPath("etcd"); err != nil {
		t.Skip("it needs etcd and etcdctl")
	}
	dir, api, home := t.TempDir(), freeAddress(), freeAddress()
	var service *exec.Cmd
	start := func() {
		service = exec.Command(os.Args[0], "-state", dir, "-listen", api, "-home", home)
		service.Env, service.Stderr = append(os.Environ(), asService+"=1"), t.Output()
		require.NoError(t, service.Start())
		require.Eventually(t, func() bool { r, err := http.Get("http://" + api); return err == nil && r.Body.Close() == nil }, time.Minute, 100*time.Millisecond)
	}
	kill := func() {
		require.NoError(t, service.Process.Kill())
		require.ErrorContains(t, service.Wait(), "killed")
	}
	ask := func(method, path, body string, want int) (s Summary) {
		r := must((&http.Client{Timeout: 8 * time.Minute}).Do(must(http.NewRequest(method, "http://"+api+"/databases/"+path, strings.NewReader(body)))))
		defer r.Body.Close()
		text := must(io.ReadAll(r.Body))
		if require.Equal(t, want, r.StatusCode, "%s", text); want == http.StatusOK {
			require.NoError(t, json.Unmarshal(text, &s))
		}
		return s
	}
	etcdctl := func(endpoint string, args ...string) (text string) {
		require.Eventually(t, func() bool {
			out, err := exec.Command("etcdctl", append([]string{"--endpoints", endpoint}, args...)...).Output()
			text = string(out)
			return err == nil
		}, time.Minute, time.Second)
		return text
	}
	writes := 0
	change := func(path, body string) Summary {
		ask("PUT", path, body, http.StatusOK)
		time.Sleep(time.Duration(writes) * time.Second)
		kill()
		start()
		s := ask("GET", "acme?wait", "", http.StatusOK)
		writes++
		etcdctl(s.Endpoints[0], "put", fmt.Sprint("key", writes), "written")
		for _, endpoint := range s.Endpoints {
			require.Equal(t, writes, strings.Count(etcdctl(endpoint, "get", "--prefix", "key"), "written"))
		}
		return s
	}

	start()
	defer kill()
	defer func() {
		ask("DELETE", "acme", "", http.StatusOK)
		kill()
		start()
		ask("GET", "acme?wait", "", http.StatusNotFound)
		require.Empty(t, must(filepath.Glob(dir+"/machines/*-etcd-*")))
	}()
	ask("PUT", "acme", `{"size": 1}`, http.StatusBadRequest)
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

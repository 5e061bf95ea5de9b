//go:build scripts

package fleet

import (
	"context"
	"net/http"
	"net/http/httptest"
	"os"
	"path/filepath"
	"sync/atomic"
	"testing"
	"time"

	"github.com/stretchr/testify/assert"
	"github.com/stretchr/testify/require"

	"github.com/swactor/provisioning"
	"github.com/swactor/provisioning/clusters"
	"github.com/swactor/provisioning/internal/test/clusterworld"
	"github.com/swactor/provisioning/members"
	"github.com/swactor/provisioning/phonehome"
	"github.com/swactor/provisioning/phonehome/localmachine"
)

// A member says whose it is in its first boot, and after a reboot that no service has helped with. This test has real time.
func TestAdoptWorksWithTheRealScripts(t *testing.T) {
	const patience, tick = 5 * time.Minute, 100 * time.Millisecond
	ctx, cancel := context.WithTimeout(t.Context(), 3*patience)
	defer cancel()
	var handler atomic.Pointer[http.Handler]
	server := httptest.NewServer(http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) { (*handler.Load()).ServeHTTP(w, r) }))
	defer server.Close()
	home := phonehome.Config{URL: server.URL + "/home", Secret: clusterworld.Home.Secret, Interval: 2 * time.Second}
	local, err := localmachine.New(localmachine.Config{Dir: t.TempDir(), Script: home.Script, Loopback: true})
	require.NoError(t, err)
	var m *clusters.Manager
	var backend *phonehome.Backend
	stop := func() {}
	startWithoutStore := func() {
		stop()
		backend, err = phonehome.New(local, home)
		require.NoError(t, err)
		m, stop = otherManager(t, backend)
		handler.Store(new(m.Handler(backend)))
	}

	startWithoutStore()
	seen := filepath.Join(t.TempDir(), "seen")
	db := clusterworld.Group(1, "db", clusterworld.Quorum)
	db.Members.Program.Commands = members.Commands{Health: []string{"test", "-s", seen},
		Command: []string{"sh", "-c", `echo "founding=$SWACTOR_FOUNDING" >>rows; cp rows "$0"; exec sleep 900`, seen}}
	spec := clusters.Spec{Groups: clusters.Groups{"db": db}}
	require.NoError(t, m.Apply(ctx, "acme", spec))
	acme, err := m.Wait(ctx, "acme")
	run := acme.RunID
	defer func() { stop(); assert.NoError(t, provisioning.Reclaim(t.Context(), backend, run)) }()
	require.NoError(t, err)
	key := acme.Controller.Billed()[0].Key
	awaitReport := func() {
		require.Eventually(t, func() bool { heard := m.Forgotten(); return len(heard) > 0 && heard[0].HasData }, patience, tick)
		require.Equal(t, []clusters.ForgottenMachine{{Token: key.Token(), Key: key, Cluster: "acme", HasData: true}}, m.Forgotten())
		require.Equal(t, &clusters.ForgottenError{Cluster: "acme", RunID: run}, m.Apply(ctx, "acme", spec))
	}

	startWithoutStore()
	awaitReport()
	require.Eventually(t, func() bool { return local.SwitchOff(ctx, provisioning.FollowRequest{Key: key}) == nil }, patience, tick)
	startWithoutStore()
	require.Eventually(t, func() bool { return local.SwitchOn(ctx, provisioning.FollowRequest{Key: key}) == nil }, patience, tick)
	awaitReport()

	require.NoError(t, m.Adopt(ctx, "acme", run, spec))
	acme, err = m.Get("acme")
	require.NoError(t, err)
	require.NoError(t, acme.Controller.Resume(ctx))
	_, err = m.Wait(ctx, "acme")
	require.NoError(t, err)
	require.Equal(t, key, members.List(acme.Controller, "db")[0].Key)
	rows, err := os.ReadFile(seen)
	require.NoError(t, err)
	require.Equal(t, "founding=1\nfounding=0\n", string(rows))
}

//go:build scripts

package wiring

import (
	"context"
	"net/http"
	"net/http/httptest"
	"os"
	"path/filepath"
	"strings"
	"sync/atomic"
	"testing"
	"time"

	"github.com/swactor/provisioning"
	"github.com/swactor/provisioning/fakebackend"
	"github.com/swactor/provisioning/members"
	"github.com/swactor/provisioning/phonehome"
	"github.com/swactor/provisioning/phonehome/localmachine"
)

const password = "correct-horse-battery"

// logAcrossRestart runs a command on one local machine, and returns its log once that has the word "second".
// The command prints its secret before a restart of the service and after it. Both processes call SetSecrets.
func logAcrossRestart(t *testing.T, g members.Group, logDir string) string {
	dir, store := t.TempDir(), &fakebackend.Store{}
	var routes atomic.Pointer[http.ServeMux]
	routes.Store(http.NewServeMux())
	server := httptest.NewServer(http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) { routes.Load().ServeHTTP(w, r) }))
	defer server.Close()
	boot := members.Boot(members.Commands{Command: []string{"sh", "-c",
		`echo "first $PW."; until [ -e "$GO" ]; do sleep 1; done; echo "second $PW."; exec sleep 600`}})
	boot.Env["GO"] = filepath.Join(dir, "go")

	process := func(word string) string {
		home := phonehome.Config{URL: server.URL + "/home", Secret: []byte("0123456789abcdefghijklmnopqrstuvwxyz"), Interval: time.Second,
			Logs: &phonehome.Logs{Dir: logDir, Keep: func(provisioning.ExternalKey) bool { return logDir != "" }}}
		provider, err := localmachine.New(localmachine.Config{Dir: filepath.Join(dir, "machines"), Script: home.Script})
		must(t, err)
		backend, err := phonehome.New(provider, home)
		must(t, err)
		t.Cleanup(func() {
			for m, err := range provider.ListMachines(context.Background(), "run") {
				if err == nil {
					_ = provider.DestroyLease(context.Background(), provisioning.DestroyLeaseRequest{Key: m.Key, Lease: m.Lease})
				}
			}
		})
		keeper, err := members.New(g)
		must(t, err)
		must(t, keeper.SetSecrets(g.ID, map[string]string{"PW": password}))
		mux := http.NewServeMux()
		mux.Handle("/home", backend)
		mux.Handle("/home/members", keeper.Handler(backend.Authenticate))
		routes.Store(mux)
		controller, err := provisioning.NewController(keeper.Configure(provisioning.ControllerConfig{Backend: backend, Store: store,
			Shape: provisioning.ClusterShape{RunID: "run", Groups: []provisioning.NodeGroupSpec{{GroupID: g.ID, Count: 1, Boot: boot}}}}))
		must(t, err)
		go controller.Run(t.Context())
		defer controller.Close(context.Background())
		defer routes.Store(http.NewServeMux())
		for end := time.Now().Add(2 * time.Minute); time.Now().Before(end); time.Sleep(200 * time.Millisecond) {
			for _, log := range home.Logs.Read(func(provisioning.ExternalKey) bool { return true }, nil) {
				if strings.Contains(log.Text, word) && controller.Status().Ready == 1 {
					return log.Text
				}
			}
		}
		t.Fatalf("the log never has the word %q", word)
		return ""
	}
	if text := process("first"); strings.Contains(text, password) {
		t.Fatalf("the secret shows even before the restart: %q", text)
	}
	must(t, os.WriteFile(boot.Env["GO"], nil, 0o600))
	return process("second")
}

func TestASecretStaysBlankedAfterARestart(t *testing.T) {
	if text := logAcrossRestart(t, members.Group{ID: "app"}, ""); strings.Contains(text, password) {
		t.Fatalf("the log shows the secret: %q", text)
	}
}

// This file holds and tests the service that docs/boot.md and docs/jobs.md show. It needs sh and curl.

package boltstore_test

import (
	"context"
	"errors"
	"io"
	"net"
	"net/http"
	"os"
	"path/filepath"
	"strings"
	"sync"
	"testing"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/swactor/provisioning"
	"github.com/swactor/provisioning/contrib/boltstore"
	"github.com/swactor/provisioning/phonehome"
	"github.com/swactor/provisioning/phonehome/localmachine"
	"github.com/swactor/provisioning/pool"
	"github.com/swactor/provisioning/service"
	"github.com/swactor/provisioning/status"
)

func localBackend(ctx context.Context, store provisioning.Store, dir, addr string) (*phonehome.Backend, error) {
	billed, err := provisioning.BilledInStore(ctx, store)
	if err != nil {
		return nil, err
	}
	home, _, err := phonehome.OpenIdentity(filepath.Join(dir, "identity"), "http://"+addr+"/home", len(billed) > 0)
	if err != nil {
		return nil, err
	}
	home.Interval = time.Second // machines report more often, so the trial is quicker
	provider, err := localmachine.New(localmachine.Config{Dir: filepath.Join(dir, "machines"), Script: home.Script})
	if err != nil {
		return nil, err
	}
	return phonehome.New(provider, home)
}

func serveJobs(ctx context.Context, server service.Server, backend *phonehome.Backend, store provisioning.Store) error {
	const agent = `touch ready
while sleep 1; do
	curl -fs --cacert ca -H @header -o command "$PHONEHOME_URL/task" || continue
	sh command >output 2>&1
	curl -fs --cacert ca -H @header --data-binary @output "$PHONEHOME_URL/task"
done`
	jobs, err := pool.New(pool.Config{Group: "batch", Max: 4, MaxJobTime: time.Hour})
	if err != nil {
		return err
	}
	controller, err := provisioning.NewController(service.Safe(jobs.Configure(provisioning.ControllerConfig{
		Backend: backend, Store: store,
		Shape: provisioning.ClusterShape{RunID: "jobs", Groups: []provisioning.NodeGroupSpec{{
			GroupID: "batch", // it has no Count, because the pool chooses that
			Boot:    provisioning.BootSpec{StartSwactorCommand: "sh", Args: []string{"-c", agent}},
		}}},
	})))
	if err != nil {
		return err
	}

	type task struct {
		command []byte
		output  chan []byte
	}
	var tasks sync.Map // by the key of the machine

	// A user posts a command, and waits for its output.
	users := http.NewServeMux()
	users.Handle("/", status.Handler(controller))
	users.HandleFunc("POST /jobs/{id}", func(w http.ResponseWriter, r *http.Request) {
		command, err := io.ReadAll(r.Body)
		if err != nil {
			http.Error(w, err.Error(), http.StatusBadRequest)
			return
		}
		claim, err := jobs.Acquire(r.Context(), r.PathValue("id")) // waits for a machine
		if err != nil {
			http.Error(w, err.Error(), http.StatusServiceUnavailable)
			return
		}
		t := &task{command, make(chan []byte, 1)}
		tasks.Store(claim.Key, t)
		var output []byte
		select {
		case output = <-t.output:
		case <-claim.Context().Done(): // for example, the machine is lost
			err = context.Cause(claim.Context())
		}
		tasks.CompareAndDelete(claim.Key, t)
		if err = errors.Join(err, claim.Done(ctx)); err != nil {
			http.Error(w, err.Error(), http.StatusServiceUnavailable)
			return
		}
		w.Write(output)
	})

	// An agent gets the command for its machine, and posts the output.
	machines := http.NewServeMux()
	machines.Handle("/", backend)
	machines.HandleFunc("/home/task", func(w http.ResponseWriter, r *http.Request) {
		key, known := backend.Authenticate(r)
		t, assigned := tasks.Load(key)
		if !known || !assigned {
			http.NotFound(w, r)
		} else if r.Method == http.MethodGet {
			w.Write(t.(*task).command)
		} else if output, err := io.ReadAll(r.Body); err == nil && tasks.CompareAndDelete(key, t) {
			t.(*task).output <- output
		}
	})
	return server.Run(ctx, controller, machines, users)
}

func runLocally(ctx context.Context, server service.Server, dir string) error {
	store, err := boltstore.OpenWait(ctx, filepath.Join(dir, "jobs.db"))
	if err != nil {
		return err
	}
	defer store.Close()
	backend, err := localBackend(ctx, store, dir, server.Addr)
	if err != nil {
		return err
	}
	return serveJobs(ctx, server, backend, store)
}

func TestTheFirstPoolOfTheManual(t *testing.T) {
	t.Parallel() // it mostly waits
	ctx, cancel := context.WithTimeout(t.Context(), 5*time.Minute)
	defer cancel()
	dir, addrs := t.TempDir(), freeAddresses(t, 2)
	server := service.Server{Addr: addrs[0], PageAddr: addrs[1], Password: "password"}
	machines := func() int {
		found, err := os.ReadDir(filepath.Join(dir, "machines"))
		require.NoError(t, err)
		return len(found)
	}

	running, stop := context.WithCancel(ctx)
	ended := make(chan error, 1)
	go func() { defer stop(); ended <- runLocally(running, server, dir) }()
	var answer *http.Response
	for ; answer == nil && running.Err() == nil; time.Sleep(50 * time.Millisecond) { // until the port is open
		request, err := http.NewRequestWithContext(running, "POST", "http://:password@"+server.PageAddr+"/jobs/hello", strings.NewReader("echo $SWACTOR_RUN"))
		require.NoError(t, err)
		answer, _ = http.DefaultClient.Do(request)
	}
	if answer == nil {
		t.Fatal("the service has ended without an answer:", <-ended)
	}
	defer answer.Body.Close()
	output, err := io.ReadAll(answer.Body)
	stop()
	require.NoError(t, errors.Join(err, <-ended))
	require.Equal(t, "jobs\n", string(output))
	require.Positive(t, machines(), "the machine outlives the service")

	server.Teardown = true
	require.NoError(t, runLocally(ctx, server, dir))
	require.Zero(t, machines())
}

// freeAddresses holds each port until all are chosen, so that they differ.
func freeAddresses(t *testing.T, n int) (addrs []string) {
	for range n {
		listener, err := net.Listen("tcp", "127.0.0.1:0")
		require.NoError(t, err)
		defer listener.Close()
		addrs = append(addrs, listener.Addr().String())
	}
	return addrs
}

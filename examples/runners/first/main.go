// Command first is a small service with a pool. It takes shell commands over HTTP, and runs them on up to four
// machines, which are processes of your computer and need sh and curl. docs/jobs.md explains pools.
//
//	export PASSWORD=choose-one                                        # in both terminals
//	go run .                                                          # the status page is at http://127.0.0.1:9090
//	curl -u ":$PASSWORD" -d 'uname -s' http://127.0.0.1:9090/jobs/one # in a second terminal; prints Linux
//	go run . -teardown                                                # after Ctrl-C: gives the machines back
//
// A teardown ends the run for good, so delete jobs.db before you start again. For real machines, take the backend and
// the server of docs/boot.md, and give the group a Shape.
//
// This service forgets its commands when it ends, but their claims stay. So if you kill it during a job, post to the
// same ID again, or a teardown waits for that job until MaxJobTime. Also, service.Server cuts a request off after three
// minutes. The service in the parent directory stores its jobs and their results.
package main

import (
	"context"
	"errors"
	"flag"
	"io"
	"log"
	"net/http"
	"os"
	"os/signal"
	"path/filepath"
	"sync"
	"syscall"
	"time"

	"github.com/swactor/provisioning"
	"github.com/swactor/provisioning/contrib/boltstore"
	"github.com/swactor/provisioning/phonehome"
	"github.com/swactor/provisioning/phonehome/localmachine"
	"github.com/swactor/provisioning/pool"
	"github.com/swactor/provisioning/service"
	"github.com/swactor/provisioning/status"
)

func main() {
	server := service.Server{Addr: "127.0.0.1:8080", PageAddr: "127.0.0.1:9090", Password: os.Getenv("PASSWORD")}
	flag.BoolVar(&server.Teardown, "teardown", false, "give all machines back")
	flag.Parse()
	ctx, stop := signal.NotifyContext(context.Background(), os.Interrupt, syscall.SIGTERM)
	defer stop()
	if err := runLocally(ctx, server, "."); err != nil {
		log.Fatal(err)
	}
}

func localBackend(ctx context.Context, store provisioning.Store, dir, addr string) (*phonehome.Backend, error) {
	billed, err := provisioning.BilledInStore(ctx, store)
	if err != nil {
		return nil, err
	}
	home, _, err := phonehome.OpenIdentity(filepath.Join(dir, "identity"), "http://"+addr+"/home", len(billed) > 0)
	if err != nil {
		return nil, err
	}
	home.Interval = time.Second // machines report more often, so the example is quicker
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

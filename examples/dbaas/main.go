// Dbaas runs an etcd for each of its customers, on machines that are processes of this computer. README.md has its requests.
package main

import (
	"context"
	"crypto/tls"
	"errors"
	"flag"
	"log"
	"net"
	"net/http"
	"os"
	"os/signal"
	"path/filepath"
	"syscall"
	"time"

	"github.com/swactor/provisioning/clusters"
	"github.com/swactor/provisioning/contrib/boltstore"
	"github.com/swactor/provisioning/phonehome"
	"github.com/swactor/provisioning/phonehome/localmachine"
	"github.com/swactor/provisioning/service"
)

func main() {
	dir := flag.String("state", "dbaas.state", "the directory for the store, the machines and the backups")
	api := flag.String("listen", "127.0.0.1:8080", "the address for the customers")
	home := flag.String("home", "127.0.0.1:8443", "the address for the machines")
	flag.Parse()
	ctx, stop := signal.NotifyContext(context.Background(), os.Interrupt, syscall.SIGTERM)
	defer stop()
	if err := run(ctx, *dir, *api, *home); err != nil {
		log.Fatal(err)
	}
}

func run(ctx context.Context, dir, apiAddress, homeAddress string) (err error) {
	_, statErr := os.Stat(filepath.Join(dir, "store")) // once there is a store, machines may rely on the identity
	home, certificate, err := phonehome.OpenIdentity(dir, "https://"+homeAddress+"/home", statErr == nil)
	if err != nil {
		return err
	}
	store, err := boltstore.Open(filepath.Join(dir, "store"))
	if err != nil {
		return err
	}
	defer func() { err = errors.Join(err, store.Close()) }()

	// To rent real machines, put a provider from contrib here.
	cloud, err := localmachine.New(localmachine.Config{Dir: filepath.Join(dir, "machines"), Script: home.Script, Loopback: true})
	if err != nil {
		return err
	}
	backend, err := phonehome.New(cloud, home)
	if err != nil {
		return err
	}
	manager, err := clusters.Open(ctx, clusters.Config{Backend: backend, Store: store})
	if err != nil {
		return err
	}
	listener, err := net.Listen("tcp", homeAddress)
	if err != nil {
		return err
	}
	machines, listener := service.Limit(listener, manager.Handler(backend))
	s := &Service{Manager: manager, BackupDir: filepath.Join(dir, "backups")}
	customers := &http.Server{Addr: apiAddress, Handler: s.API(), ReadHeaderTimeout: time.Minute}

	running, fail := context.WithCancelCause(ctx)
	defer fail(nil)
	go func() { fail(machines.Serve(tls.NewListener(listener, certificate))) }()
	go func() { fail(customers.ListenAndServe()) }()
	log.Printf("the databases are at http://%s/databases/NAME", apiAddress)
	if err := manager.Run(running); err != nil || ctx.Err() != nil { // the machines keep running
		return err
	}
	return context.Cause(running)
}

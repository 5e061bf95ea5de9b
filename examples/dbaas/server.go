// This file connects the service to its provider, its store and its two ports.

package main

import (
	"context"
	"crypto/tls"
	"log"
	"net"
	"net/http"
	"path/filepath"
	"time"

	"github.com/swactor/provisioning"
	"github.com/swactor/provisioning/clusters"
	"github.com/swactor/provisioning/phonehome"
	"github.com/swactor/provisioning/phonehome/localmachine"
	"github.com/swactor/provisioning/service"
)

// server has what a process can prepare before it owns the store.
type server struct {
	flags
	shard string // its name, or ""
	home  phonehome.Config
	tls   *tls.Config
	cloud phonehome.Provider
}

// newServer makes a new identity only if there is no store yet, because machines may rely on the old one.
func newServer(f flags, homeURL string, hasStore bool) (*server, error) {
	home, certificate, err := phonehome.OpenIdentity(f.dir, homeURL, hasStore)
	if err != nil {
		return nil, err
	}
	// To rent real machines, put a provider from contrib here.
	cloud, err := localmachine.New(localmachine.Config{Dir: filepath.Join(f.dir, "machines"), Script: home.Script, Loopback: true})
	if err != nil {
		return nil, err
	}
	return &server{flags: f, home: home, tls: certificate, cloud: cloud}, nil
}

// serve returns when ctx ends or another process takes the store over. The machines keep running.
func (s *server) serve(ctx context.Context, store provisioning.Store) error {
	backend, err := phonehome.New(s.cloud, s.home)
	if err != nil {
		return err
	}
	databases := &Service{BackupDir: filepath.Join(s.dir, "backups"), RecordDir: filepath.Join(s.dir, "records", s.shard), Provider: s.cloud,
		MaxMembers: int(s.maxMembers)}
	if err := databases.Open(ctx, clusters.Config{Backend: backend, Store: store}); err != nil {
		return err
	}

	listener, err := net.Listen("tcp", s.homeAddress)
	if err != nil {
		return err
	}
	machines, listener := service.Limit(listener, databases.Handler(backend))
	defer machines.Close()
	customers := &http.Server{Addr: s.apiAddress, Handler: databases.API(), ReadHeaderTimeout: time.Minute}
	defer customers.Close()

	running, fail := context.WithCancelCause(ctx)
	defer fail(nil)
	go func() { fail(machines.Serve(tls.NewListener(listener, s.tls))) }()
	go func() { fail(customers.ListenAndServe()) }()
	go databases.EndOverdueBackups(running)
	log.Printf("the databases are at http://%s/databases/NAME", s.apiAddress)
	if err := databases.Run(running); err != nil || ctx.Err() != nil {
		return err
	}
	return context.Cause(running)
}

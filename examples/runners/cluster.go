// This file drives the cluster with each of the three stores. Keep the one that you need.

package main

import (
	"context"
	"errors"
	"fmt"
	"net/http"
	"sync/atomic"
	"time"

	"github.com/jackc/pgx/v5/pgxpool"
	clientv3 "go.etcd.io/etcd/client/v3"

	"github.com/swactor/provisioning"
	"github.com/swactor/provisioning/contrib/pgstore"
	"github.com/swactor/provisioning/contrib/replicas"
	"github.com/swactor/provisioning/metrics"
	"github.com/swactor/provisioning/status"
)

// Cluster has the methods of a Controller, wherever that runs.
type Cluster struct {
	Run, Teardown func(ctx context.Context) error
	Update        func(ctx context.Context, change func(*provisioning.ClusterShape)) error
	Status        func() provisioning.Status
	Page          http.Handler
	// AtOwner wraps a handler that works only in the process that drives the cluster.
	AtOwner func(http.Handler) http.Handler
}

func clusterOf(c *provisioning.Controller) Cluster {
	run := func(ctx context.Context) error {
		err := c.Run(ctx)
		if errors.Is(err, provisioning.ErrControllerRunning) { // Teardown came first, and runs the passes
			<-ctx.Done()
			return nil
		}
		return err
	}
	return Cluster{run, c.Teardown, c.Update, c.Status, status.Handler(c), func(h http.Handler) http.Handler { return h }}
}

// Own drives the cluster in this process alone.
func (s *Service) Own(run provisioning.RunID, store provisioning.Store) error {
	c, err := provisioning.NewController(s.Configure(provisioning.ControllerConfig{
		Shape: provisioning.ClusterShape{RunID: run}, Backend: s.backend, Store: store}))
	if err == nil {
		s.Cluster = clusterOf(c)
	}
	return err
}

// Share lets several processes drive the cluster. The others reach the API at address.
func (s *Service) Share(run provisioning.RunID, endpoints []string, address string) error {
	etcd, err := clientv3.New(clientv3.Config{Endpoints: endpoints, DialKeepAliveTime: 10 * time.Second, DialKeepAliveTimeout: 3 * time.Second})
	if err != nil {
		return err
	}
	r, err := replicas.New(replicas.Config{Etcd: etcd, Prefix: "runners/", Address: address,
		OnEvent: func(e replicas.Event) { s.log.Info("replica", "run", e.Run, "event", e.Kind, "err", e.Err) },
		Controller: func(id provisioning.RunID) (provisioning.ControllerConfig, error) {
			config := provisioning.ControllerConfig{Backend: s.backend}
			if id == run { // a pool serves one run, and etcd may have earlier ones
				config = s.Configure(config)
			}
			return config, nil
		}})
	if err != nil {
		return errors.Join(err, etcd.Close())
	}
	s.Cluster = Cluster{
		Run:      func(ctx context.Context) error { defer etcd.Close(); return r.Run(ctx) },
		Teardown: func(ctx context.Context) error { return r.Teardown(ctx, run) },
		Update:   func(ctx context.Context, f func(*provisioning.ClusterShape)) error { return r.Update(ctx, run, f) },
		Status:   r.StatusFunc(run),
		Page:     r.StatusPage(run),
		AtOwner:  func(h http.Handler) http.Handler { return r.Forward(run, h) },
	}
	return nil
}

// Lead drives the cluster whenever this process owns its store in PostgreSQL. Until then
// Update and Teardown wait, and requests get 503.
func (s *Service) Lead(run provisioning.RunID, url string) error {
	db, err := pgxpool.New(context.Background(), url)
	if err != nil {
		return err
	}
	var l leader
	store := pgstore.Config{Pool: db, Name: string(run), Monitor: &l.monitor, OnError: func(err error) { s.log.Warn("postgres", "err", err) }}
	config := s.Configure(provisioning.ControllerConfig{Shape: provisioning.ClusterShape{RunID: run}, Backend: s.backend})
	s.Cluster = Cluster{
		Run: func(ctx context.Context) error {
			defer db.Close()
			if err := migrate(ctx, store); err != nil || ctx.Err() != nil {
				return err
			}
			s.log.Info("standing by until this process owns the store")
			return pgstore.Lead(ctx, store, config, l.serve)
		},
		Teardown: func(ctx context.Context) error { return l.do(ctx, func(c *Cluster) error { return c.Teardown(ctx) }) },
		Update: func(ctx context.Context, f func(*provisioning.ClusterShape)) error {
			return l.do(ctx, func(c *Cluster) error { return c.Update(ctx, f) })
		},
		Status:  l.monitor.Status,
		Page:    http.HandlerFunc(l.page),
		AtOwner: l.atOwner,
	}
	return nil
}

// migrate creates the tables. It waits for a database that is down, as a running process does.
func migrate(ctx context.Context, store pgstore.Config) error {
	for ctx.Err() == nil {
		err := pgstore.Migrate(ctx, store.Pool)
		store.Monitor.StandBy(err)
		if err == nil || errors.Is(err, provisioning.ErrInvalidConfig) || errors.Is(err, provisioning.ErrStoreVersion) {
			return err
		}
		store.OnError(err)
		select {
		case <-time.After(time.Second):
		case <-ctx.Done():
		}
	}
	return nil
}

// leader has the cluster while this process owns the store, and nil while it stands by.
type leader struct {
	atomic.Pointer[Cluster]
	monitor metrics.Monitor // has a status in both cases, so that an outage shows in the metrics
}

func (l *leader) serve(ctx context.Context, c *provisioning.Controller) {
	l.Store(new(clusterOf(c)))
	<-ctx.Done()
	l.Store(nil)
}

func (l *leader) do(ctx context.Context, f func(*Cluster) error) error {
	for {
		if c := l.Load(); c != nil {
			return f(c)
		}
		select {
		case <-time.After(100 * time.Millisecond):
		case <-ctx.Done():
			return errors.Join(context.Cause(ctx), l.standby())
		}
	}
}

// standby says why this process has no cluster.
func (l *leader) standby() error {
	if err := l.monitor.Status().StoreErr(); err != nil {
		return fmt.Errorf("this process stands by: %w", err)
	}
	return errors.New("this process stands by")
}

func (l *leader) page(w http.ResponseWriter, r *http.Request) {
	if c := l.Load(); c != nil {
		c.Page.ServeHTTP(w, r)
	} else {
		status.StandbyHandler(l.monitor.Status).ServeHTTP(w, r)
	}
}

func (l *leader) atOwner(next http.Handler) http.Handler {
	return http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
		if l.Load() != nil {
			next.ServeHTTP(w, r)
		} else {
			http.Error(w, l.standby().Error(), http.StatusServiceUnavailable)
		}
	})
}

// This file opens and runs the manager, and restores the store on the way if the operator has asked for that.

package main

import (
	"cmp"
	"context"
	"errors"
	"io/fs"
	"log/slog"
	"os"
	"path/filepath"
	"sync"
	"time"

	"github.com/swactor/provisioning/clusters"
)

// restoreTimeout allows for a provider's rate limit, because each forgotten member and each machine that is gone costs several calls.
const restoreTimeout = time.Hour

// restoreMark is the file that the operator creates to ask for a restore. Unlike a flag, it also reaches the process that follows a
// kill, and a standby that takes over.
func (s *Service) restoreMark() string { return filepath.Join(s.RecordDir, "restore") }

// Open gives the service its manager.
func (s *Service) Open(ctx context.Context, config clusters.Config) error {
	_, err := os.Stat(s.restoreMark())
	if err != nil && !errors.Is(err, fs.ErrNotExist) {
		return err
	}
	s.isRestoring.Store(err == nil)
	config.Admit = s.admit
	s.Manager, err = clusters.Open(ctx, config)
	return err
}

// Run looks after the databases until ctx ends. Serve the handler of the manager first.
func (s *Service) Run(ctx context.Context) error {
	if !s.isRestoring.Load() {
		return s.Manager.Run(ctx)
	}
	ctx, stop := context.WithCancel(ctx)
	defer stop()
	var running sync.WaitGroup
	var runErr error
	err := s.restoreAll(ctx, func() {
		running.Go(func() { runErr = s.Manager.Run(ctx); stop() })
	})
	if ctx.Err() != nil { // the mark stays for the next process
		err = nil
	} else if err != nil {
		stop()
	}
	running.Wait()
	return cmp.Or(runErr, err)
}

// restoreAll puts each database back as it was last requested, on its own machines, and then lets the customers make changes again.
func (s *Service) restoreAll(ctx context.Context, run func()) error {
	all, err := s.latestOfAll()
	if err != nil {
		return err
	}
	limited, cancel := context.WithTimeout(ctx, restoreTimeout)
	defer cancel()
	failed, err := restore(limited, s.Manager, s.Provider, all, run)
	if err := cmp.Or(err, ctx.Err()); err != nil {
		return err
	}
	for name, err := range failed {
		slog.Error("a database is not restored", "name", name, "error", err)
	}
	if err := os.Remove(s.restoreMark()); err != nil {
		return err
	}
	s.isRestoring.Store(false)
	slog.Info("the restore has ended", "restored", len(all)-len(failed), "failed", len(failed))
	return nil
}

// Restore puts one database back while the service runs. It is safe to repeat.
func (s *Service) Restore(ctx context.Context, name string) error {
	r, err := s.readRecord(name)
	if err != nil {
		return err
	}
	failed, err := restore(ctx, s.Manager, s.Provider, map[string]latest{name: {r.RunID, r.spec()}}, func() {})
	return cmp.Or(err, failed[name])
}

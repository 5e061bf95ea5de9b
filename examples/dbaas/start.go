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

	"github.com/swactor/provisioning"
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
	running.Go(func() {
		defer stop()
		runErr = s.Manager.Run(ctx)
	})
	err := s.restoreAll(ctx)
	if ctx.Err() != nil { // the mark stays for the next process
		err = nil
	} else if err != nil {
		stop()
	}
	running.Wait()
	return cmp.Or(runErr, err)
}

// restoreAll puts each database back as it was last requested, on its own machines, and then lets the customers make changes again.
func (s *Service) restoreAll(ctx context.Context) error {
	all, err := s.latestOfAll()
	if err != nil {
		return err
	}
	limited, cancel := context.WithTimeout(ctx, restoreTimeout)
	defer cancel()
	failures := restore(limited, s.Manager, s.Provider, all)
	if ctx.Err() != nil || errors.Is(failures, provisioning.ErrStore) { // the next process has to try again
		return cmp.Or(ctx.Err(), failures)
	}
	if failures != nil {
		slog.Error("some databases are not restored", "error", failures)
	}
	if err := os.Remove(s.restoreMark()); err != nil {
		return err
	}
	s.isRestoring.Store(false)
	slog.Info("the restore has ended", "databases", len(all))
	return nil
}

// Restore puts one database back while the service runs. It is safe to repeat.
func (s *Service) Restore(ctx context.Context, name string) error {
	r, err := s.readRecord(name)
	if err != nil {
		return err
	}
	return restore(ctx, s.Manager, s.Provider, map[string]latest{name: {r.RunID, r.spec()}})
}

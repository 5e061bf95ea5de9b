// This file deploys new scripts to all customers in growing waves. A cluster halts a bad program by itself, but knows nothing
// of the others. So a deploy to all at once would break a member of every database.

package main

import (
	"context"
	"errors"
	"fmt"
	"io/fs"
	"time"

	"github.com/swactor/provisioning"
	"github.com/swactor/provisioning/clusters"
)

const (
	waveGrowth  = 4         // so 500 databases take six waves
	waveTimeout = time.Hour // for all members of a wave to restart
	// soakTime is for faults that do not show at once. For this long, a cluster blames crashes on its new program.
	soakTime = 30 * time.Minute
)

// Deploy gives the files to one database, then to four, to 16, and so on. It stops at the first database that has them and is
// unwell. It stores no progress, so call it again after a restart. A database that has the files already restarts nothing.
func (s *Service) Deploy(ctx context.Context, files fs.FS, names []string) error {
	update := func(name string) error {
		return s.Update(ctx, name, func(spec *clusters.Spec) error {
			spec.Groups["etcd"].Members.Program.Files = files
			return nil
		})
	}
	for done, size := 0, 1; done < len(names); size *= waveGrowth {
		wave := names[done:min(done+size, len(names))]
		if err := forEach(wave, update); err != nil {
			return err
		}
		done += len(wave)
		if err := s.soak(ctx, names[:done]); err != nil {
			return err
		}
	}
	return nil
}

// soak waits until some databases are healthy, and checks that they still are after soakTime.
func (s *Service) soak(ctx context.Context, names []string) error {
	ctx, cancel := context.WithTimeout(ctx, waveTimeout+soakTime)
	defer cancel()
	await := func(name string) error {
		_, err := s.Wait(ctx, name, "etcd")
		return err
	}
	if err := forEach(names, await); err != nil {
		return err
	}
	select {
	case <-ctx.Done():
		return context.Cause(ctx)
	case <-time.After(soakTime):
		return forEach(names, await)
	}
}

// forEach stops at the first error, unless that only says that a customer has deleted the database.
func forEach(names []string, f func(name string) error) error {
	for _, name := range names {
		if err := f(name); err != nil && !errors.Is(err, clusters.ErrNotFound) && !errors.Is(err, provisioning.ErrTeardown) {
			return fmt.Errorf("the deploy has stopped at %s: %w", name, err)
		}
	}
	return nil
}

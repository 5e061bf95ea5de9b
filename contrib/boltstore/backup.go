// This file copies a store that is in use, and reads a file without changing it.

package boltstore

import (
	"context"
	"crypto/rand"
	"errors"
	"fmt"
	"io/fs"
	"iter"
	"os"
	"path/filepath"
	"sync/atomic"

	"github.com/swactor/provisioning"
)

// Backup writes the records, as they are between two commits, to a new store at path.
// Commits wait while the records are read and checked, but not while the copy is
// written. The file appears when it is complete, and only its owner can read it.
//
// The backup gets a mark, by which a controller that starts on it knows that its records
// are old; see [provisioning.Place].
//
// Backup replaces no file: the error is then [fs.ErrExist].
func (s *Store) Backup(ctx context.Context, path string) error {
	records, err := s.records(ctx)
	if err != nil {
		return err
	}
	err = createNew(path, func(name string) error {
		if err := initialize(name, nil); err != nil {
			return err
		}
		backup, err := OpenWait(ctx, name)
		if err != nil {
			return err
		}
		return errors.Join(backup.fill(ctx, records), backup.Close())
	})
	if err != nil {
		return err
	}
	return syncDir(filepath.Dir(path))
}

// fill makes an empty store a backup. Its stamp has no path, so it may be restored anywhere.
func (s *Store) fill(ctx context.Context, records []provisioning.Record) error {
	s.mu.Lock()
	defer s.mu.Unlock()
	return s.commit(ctx, records, stamp{backupMark: rand.Text()})
}

// ReadOnly returns the store or backup at path for [provisioning.BilledInStore]. Unlike
// [Open], it needs no permission to write, and a missing file is an error and not an empty
// store. Load returns the errors of Open, also [provisioning.ErrInUse], but it reads a copy
// too. Commit returns [fs.ErrPermission]. The result is a [provisioning.PlacedStore], whose
// place has only the mark that the last Load has found.
func ReadOnly(path string) provisioning.Store { return &readOnly{path: path} }

type readOnly struct {
	path  string
	stamp atomic.Pointer[stamp]
}

func (s *readOnly) Load(ctx context.Context) iter.Seq2[provisioning.Record, error] {
	return yieldAll(ctx, s.records)
}

func (s *readOnly) records(ctx context.Context) (records []provisioning.Record, err error) {
	var found stamp
	err = withLocked(s.path, func(file *os.File) (err error) {
		records, found, err = readRecords(ctx, file)
		return err
	})
	s.stamp.Store(&found)
	return records, err
}

func (s *readOnly) Place() (place provisioning.Place) {
	if found := s.stamp.Load(); found != nil {
		place.BackupMark = found.backupMark
	}
	return place
}

func (s *readOnly) Commit(context.Context, []provisioning.Record) error {
	return fmt.Errorf("store %s is read-only: %w", s.path, fs.ErrPermission)
}

// withLocked lets use read the file at path while no other process has it.
func withLocked(path string, use func(*os.File) error) (err error) {
	if err := checkRegular(path); err != nil {
		return err
	}
	file, err := os.Open(path)
	if err != nil {
		return err
	}
	defer func() { err = errors.Join(err, file.Close()) }()
	if err := lock(file); err != nil {
		return err
	}
	return use(file)
}

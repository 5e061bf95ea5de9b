// This file copies a store that is in use, and reads a file without changing it.

package boltstore

import (
	"context"
	"errors"
	"fmt"
	"io/fs"
	"iter"
	"os"
	"path/filepath"

	"github.com/swactor/provisioning"
)

// Backup writes the records, as they are between two commits, to a new store at path.
// Commits wait while the records are read and checked, but not while the copy is
// written. The file appears when it is complete, and only its owner can read it.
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
		return errors.Join(backup.Commit(ctx, records), backup.Close())
	})
	if err != nil {
		return err
	}
	return syncDir(filepath.Dir(path))
}

// ReadOnly returns the store or backup at path for [provisioning.BilledInStore]. Unlike
// [Open], it needs no permission to write, and a missing file is an error and not an empty
// store. Load returns the errors of Open, also [provisioning.ErrInUse]. Commit returns
// [fs.ErrPermission].
func ReadOnly(path string) provisioning.Store { return readOnly(path) }

type readOnly string

func (path readOnly) Load(ctx context.Context) iter.Seq2[provisioning.Record, error] {
	return yieldAll(ctx, path.records)
}

func (path readOnly) records(ctx context.Context) (_ []provisioning.Record, err error) {
	if err := checkRegular(string(path)); err != nil {
		return nil, err
	}
	file, err := os.Open(string(path))
	if err != nil {
		return nil, err
	}
	defer func() { err = errors.Join(err, file.Close()) }()
	if err := lock(file); err != nil {
		return nil, err
	}
	return readRecords(ctx, file)
}

func (path readOnly) Commit(context.Context, []provisioning.Record) error {
	return fmt.Errorf("store %s is read-only: %w", path, fs.ErrPermission)
}

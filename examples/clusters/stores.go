// This file keeps the store of each cluster in a file. It rewrites that file at each commit, which
// suits small clusters. contrib/boltstore and contrib/pgstore are the stores for large ones.

package main

import (
	"bytes"
	"context"
	"encoding/gob"
	"errors"
	"fmt"
	"io/fs"
	"iter"
	"os"
	"path/filepath"
	"strings"

	"github.com/swactor/provisioning"
)

// directory implements Stores. It serves one process at a time.
type directory struct {
	*os.File // holds the lock until it is closed, or the process ends
}

// openDirectory returns provisioning.ErrInUse if another process has the directory open.
func openDirectory(path string) (directory, error) {
	if err := os.MkdirAll(path, 0o700); err != nil {
		return directory{}, err
	}
	f, err := os.Open(path)
	if err != nil {
		return directory{}, err
	}
	if err := lock(f); err != nil {
		return directory{}, errors.Join(err, f.Close())
	}
	return directory{f}, nil
}

func (d directory) Names() ([]string, error) {
	entries, err := os.ReadDir(d.Name())
	var names []string
	for _, entry := range entries {
		if name, ok := strings.CutSuffix(entry.Name(), ".store"); ok {
			names = append(names, name)
		}
	}
	return names, err
}

func (d directory) Store(name string) provisioning.Store { return fileStore(d.path(name)) }

func (d directory) Remove(name string) error {
	if err := os.Remove(d.path(name)); err != nil && !errors.Is(err, fs.ErrNotExist) {
		return err
	}
	return d.Sync()
}

func (d directory) path(name string) string { return filepath.Join(d.Name(), name+".store") }

// fileStore is a provisioning.Store in the file with this path.
type fileStore string

func (s fileStore) Load(ctx context.Context) iter.Seq2[provisioning.Record, error] {
	return func(yield func(provisioning.Record, error) bool) {
		records, err := s.read(ctx)
		if err != nil {
			yield(provisioning.Record{}, err)
			return
		}
		for key, value := range records {
			if !yield(provisioning.Record{Key: key, Value: []byte(value)}, nil) {
				return
			}
		}
	}
}

func (s fileStore) Commit(ctx context.Context, changes []provisioning.Record) error {
	records, err := s.read(ctx)
	if err != nil {
		return err
	}
	for _, change := range changes {
		if change.Value == nil {
			delete(records, change.Key)
		} else {
			records[change.Key] = string(change.Value)
		}
	}
	return writeGob(string(s), records)
}

func (s fileStore) read(ctx context.Context) (map[string]string, error) {
	data, err := os.ReadFile(string(s))
	if errors.Is(err, fs.ErrNotExist) {
		return map[string]string{}, ctx.Err()
	} else if err != nil {
		return nil, err
	}
	var records map[string]string
	if err := gob.NewDecoder(bytes.NewReader(data)).Decode(&records); err != nil {
		return nil, fmt.Errorf("%w: %s: %w", provisioning.ErrStoreCorrupt, s, err)
	}
	return records, ctx.Err()
}

// writeGob replaces a file in one step, so that a crash leaves either the old or the new content.
// Once it has returned nil, the new one survives a power cut.
func writeGob(path string, value any) error {
	draft, err := os.OpenFile(path+".new", os.O_WRONLY|os.O_CREATE|os.O_TRUNC, 0o600)
	if err != nil {
		return err
	}
	if err := errors.Join(gob.NewEncoder(draft).Encode(value), draft.Sync(), draft.Close()); err != nil {
		return err
	}
	if err := os.Rename(draft.Name(), path); err != nil {
		return err
	}
	dir, err := os.Open(filepath.Dir(path))
	if err != nil {
		return err
	}
	return errors.Join(dir.Sync(), dir.Close())
}

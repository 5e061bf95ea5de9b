// This file reads a whole store, for the command backup and for the status of a service that is stopped.

package main

import (
	"context"
	"encoding/gob"
	"errors"
	"fmt"
	"io/fs"
	"iter"
	"log/slog"
	"net/http"
	"os"
	"path/filepath"
	"slices"
	"time"

	"github.com/swactor/provisioning"
	"github.com/swactor/provisioning/cmd/provisiond/internal/config"
	"github.com/swactor/provisioning/contrib/boltstore"
)

// loadTimeout limits the reading of a whole store. It is below answerTimeout, so that a command gets the reason.
const loadTimeout = 45 * time.Second

// snapshot has the records of a store at one moment. As a store itself, it drops all commits.
type snapshot []provisioning.Record

func takeSnapshot(ctx context.Context, store provisioning.Store) (all snapshot, err error) {
	ctx, cancel := context.WithTimeout(ctx, loadTimeout)
	defer cancel()
	for record, err := range store.Load(ctx) {
		if err != nil {
			return nil, err
		}
		all = append(all, provisioning.Record{Key: record.Key, Value: slices.Clone(record.Value)})
	}
	return all, nil
}

func (all snapshot) Load(context.Context) iter.Seq2[provisioning.Record, error] {
	return func(yield func(provisioning.Record, error) bool) {
		for _, record := range all {
			if !yield(record, nil) {
				return
			}
		}
	}
}

func (snapshot) Commit(context.Context, []provisioning.Record) error { return nil }

// readStore returns the records from which the next start would continue. It writes nothing. The error is
// [provisioning.ErrInUse] while a service has the bolt file open, and [fs.ErrNotExist] if there is no store yet.
func readStore(ctx context.Context, file *config.File) (snapshot, error) {
	if file.Store.Postgres.IsSet() {
		db, err := connect(ctx, file)
		if err != nil {
			return nil, fmt.Errorf("cannot reach the database: %v", err) // a missing secret must not look like a missing store
		}
		defer db.close()
		if all, err := db.peek(ctx); err != nil || len(all) > 0 {
			return all, err
		}
	}
	all, err := takeSnapshot(ctx, boltstore.ReadOnly(filepath.Join(file.State, storeName)))
	return all, explainDamage(err)
}

// serveRecords sends the records of the store. The command writes the backup, because the unit of the service
// may write only to its state directory.
func (s *daemon) serveRecords(w http.ResponseWriter, r *http.Request) {
	view := s.db.view()
	if store := s.owned.Load(); store != nil {
		view = store.view
	}
	if view == nil {
		http.Error(w, errNoLeader.Error(), http.StatusServiceUnavailable)
		return
	}
	all, err := takeSnapshot(r.Context(), view)
	if err != nil {
		http.Error(w, err.Error(), http.StatusServiceUnavailable)
	} else if err := gob.NewEncoder(w).Encode(all); err != nil {
		slog.Warn("cannot send the store to the command backup", "error", err)
	}
}

// records asks the service for its store, or reads that itself if none runs.
func (in *invocation) records(ctx context.Context) (all snapshot, err error) {
	response, err := in.call(ctx, http.MethodGet, "/records")
	if refused, ok := errors.AsType[*refusedError](err); ok && refused.status == http.StatusNotFound {
		return nil, errors.New("the service that runs is too old for this command; stop it, and give the command again")
	} else if errors.Is(err, errNotRunning) {
		file, err := readFile(in.path)
		if err != nil {
			return nil, err
		}
		return readStore(ctx, file)
	} else if err != nil {
		return nil, err
	}
	defer response.Body.Close()
	err = gob.NewDecoder(response.Body).Decode(&all)
	return all, err
}

// backup is the command of that name. Its result is a state directory.
func backup(ctx context.Context, in *invocation) error {
	state, err := config.FindState(in.path)
	if err != nil {
		return explainMissing(err, in.path)
	}
	dir := in.argument
	if entries, err := os.ReadDir(dir); len(entries) > 0 {
		return fmt.Errorf("%s is not empty; name a new directory, because a backup replaces nothing", dir)
	} else if err != nil && !errors.Is(err, fs.ErrNotExist) {
		return err
	}
	all, err := in.records(ctx)
	if err != nil {
		return fmt.Errorf("cannot read the store: %w", err)
	} else if len(all) == 0 {
		return errors.New("the store is empty; check the keys \"run\" and \"store\"")
	}
	billed, err := provisioning.BilledInStore(ctx, all) // no start could use records that this refuses
	if err != nil {
		return err
	}
	if err := writeBackup(ctx, dir, state, all); err != nil {
		return fmt.Errorf("the backup in %s is incomplete: %w", dir, err)
	}
	fmt.Fprintf(in.out, "Wrote the backup %s, in which %s billed. It has secrets, so keep it private.\n", dir, machinesAre(len(billed)))
	return nil
}

// writeBackup makes store.db appear last, so a directory that has it is complete.
func writeBackup(ctx context.Context, dir, state string, all snapshot) error {
	if err := os.MkdirAll(dir, 0o700); err != nil {
		return err
	}
	for _, name := range []string{identityName, passwordName} {
		content, err := config.ReadSmall(filepath.Join(state, name))
		if name == passwordName && errors.Is(err, fs.ErrNotExist) { // the file names its own
			continue
		} else if err != nil {
			return err
		}
		if err := writeDurably(filepath.Join(dir, name), content); err != nil {
			return err
		}
	}
	draft := filepath.Join(dir, storeName+".draft")
	store, err := boltstore.OpenWait(ctx, draft)
	if err != nil {
		return err
	}
	for i := range all {
		if all[i].Value == nil { // gob turns an empty value into nil, which would mean a delete
			all[i].Value = []byte{}
		}
	}
	if err = store.Commit(ctx, all); err == nil {
		err = store.Backup(ctx, filepath.Join(dir, storeName)) // it also syncs the directory
	}
	return errors.Join(err, store.Close(), os.Remove(draft))
}

func writeDurably(path string, content []byte) error {
	file, err := os.OpenFile(path, os.O_WRONLY|os.O_CREATE|os.O_EXCL, 0o600)
	if err != nil {
		return err
	}
	_, err = file.Write(content)
	return errors.Join(err, file.Sync(), file.Close())
}

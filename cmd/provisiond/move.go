// This file moves the store from the state directory into PostgreSQL. The way back is the command backup.
//
// A start does that by itself. An empty database would otherwise look like a lost store, and strand every machine.

package main

import (
	"bytes"
	"context"
	"errors"
	"fmt"
	"log/slog"
	"maps"
	"os"
	"path/filepath"
	"time"

	"github.com/swactor/provisioning"
	"github.com/swactor/provisioning/cmd/provisiond/internal/config"
	"github.com/swactor/provisioning/contrib/boltstore"
	"github.com/swactor/provisioning/contrib/pgstore"
)

// moveStore comes before the first look at the store.
func moveStore(ctx context.Context, file *config.File, db database) error {
	p, isPostgres := db.(postgres)
	path := filepath.Join(file.State, storeName)
	if !isPostgres {
		return checkNotMoved(file)
	} else if !exists(path) {
		return nil
	}
	there, err := takeSnapshot(ctx, p.view())
	if err != nil {
		return err
	}
	if len(there) > 0 {
		return p.settle(ctx, file, there)
	}
	local, err := boltstore.OpenWait(ctx, path) // so no process can change it while it is copied
	if err != nil {
		return fmt.Errorf("cannot move the store into the database: %w; to start with an empty one instead, move %s away", err, path)
	}
	copied, err := p.copyFrom(ctx, file, local)
	if err := errors.Join(err, local.Close()); err != nil || !copied {
		return err
	}
	return retireStoreFile(file)
}

// copyFrom copies a store of the same run into the empty database, in one transaction.
func (p postgres) copyFrom(ctx context.Context, file *config.File, local provisioning.Store) (copied bool, err error) {
	all, err := takeSnapshot(ctx, local)
	if err != nil {
		return false, err
	}
	run, err := runOf(ctx, all)
	if err != nil || len(all) == 0 {
		return false, err
	}
	if run != file.Run {
		billed, err := provisioning.BilledInStore(ctx, all)
		if len(billed) > 0 {
			slog.Warn("store.db belongs to another run, so it is not moved into the database, and its machines stay billed", "run", run, "machines", len(billed))
		}
		return false, err
	}
	// A process that has died before its first commit still has the lease for a moment.
	for deadline := time.Now().Add(2 * p.Lease); ; time.Sleep(time.Second) {
		if err = pgstore.Import(ctx, p.Pool, p.Name, all); !errors.Is(err, provisioning.ErrInUse) || time.Now().After(deadline) {
			break
		}
	}
	if err != nil {
		return false, fmt.Errorf("cannot move the store into the database: %w; stop the other processes, and start this one first", err)
	}
	return true, nil
}

// settle deals with a store.db beside a database that has the run already. The database wins, unless the run has
// gone on in store.db since it has left the database.
func (p postgres) settle(ctx context.Context, file *config.File, there snapshot) error {
	path := filepath.Join(file.State, storeName)
	here, local, err := readLeftStore(ctx, file)
	if err != nil {
		slog.Warn("the database is the store, so store.db is not used; move it away", "file", path, "error", err)
		return nil
	}
	if maps.EqualFunc(here.byKey(), there.byKey(), bytes.Equal) { // the last start has ended between the copy and the rename
		return retireStoreFile(file)
	}
	if err := checkNotOlder(ctx, file, there, local); err != nil {
		return err
	}
	slog.Warn("the database is the store, so store.db is not used; move it away", "file", path)
	return nil
}

// readLeftStore reads the store.db of a file that names a database.
func readLeftStore(ctx context.Context, file *config.File) (snapshot, *past, error) {
	here, err := takeSnapshot(ctx, boltstore.ReadOnly(filepath.Join(file.State, storeName)))
	if err != nil {
		return nil, nil, err
	}
	local, err := readPast(ctx, here, file)
	return here, local, err
}

// checkNotOlder refuses the records of a database if store.db has later ones.
func checkNotOlder(ctx context.Context, file *config.File, there snapshot, local *past) error {
	shared, err := readPast(ctx, there, file)
	if err != nil {
		return err
	}
	if local.storedAt.After(shared.storedAt) {
		return file.Errorf("store.postgresFile", "has an older state of this run than %s, and would lose machines; name an empty database, or empty this one with "+
			"\"DELETE FROM provisioning_records WHERE name = '%[2]s'; DELETE FROM provisioning_stores WHERE name = '%[2]s'\" while no process runs. "+
			"If the database is right, move that file away", filepath.Join(file.State, storeName), file.Run)
	}
	return nil
}

func (all snapshot) byKey() map[string][]byte {
	values := make(map[string][]byte, len(all))
	for _, record := range all {
		values[record.Key] = record.Value
	}
	return values
}

// runOf returns the name of the run that a store has.
func runOf(ctx context.Context, view provisioning.Store) (provisioning.RunID, error) {
	c, err := provisioning.NewController(provisioning.ControllerConfig{Backend: noBackend{}, Store: view, Context: ctx})
	if err != nil {
		return "", err
	}
	return c.Status().RunID, nil
}

// retireStoreFile renames store.db, so that no later start continues from its old state.
func retireStoreFile(file *config.File) error {
	if err := os.Rename(filepath.Join(file.State, storeName), filepath.Join(file.State, movedName)); err != nil {
		return err
	}
	slog.Info("the store is moved into the database", "old", filepath.Join(file.State, movedName))
	return nil
}

// checkNotMoved refuses to begin an empty bolt file where the store has left for a database.
func checkNotMoved(file *config.File) error {
	moved := filepath.Join(file.State, movedName)
	if file.Store.Postgres.IsSet() || exists(filepath.Join(file.State, storeName)) || !exists(moved) {
		return nil
	}
	return file.Errorf("store", "is missing, but the store has moved into a database; put the key back, run \"provisiond backup DIR\", "+
		"and move DIR/store.db into %s. To start with an empty store instead, delete %s", file.State, moved)
}

func exists(path string) bool {
	_, err := os.Stat(path)
	return err == nil
}

// This file opens the store, which is a bolt file or a PostgreSQL database.

package main

import (
	"bytes"
	"context"
	"errors"
	"fmt"
	"io/fs"
	"iter"
	"log/slog"
	"os"
	"path/filepath"
	"strings"
	"time"

	"github.com/jackc/pgx/v5"
	"github.com/jackc/pgx/v5/pgxpool"
	"github.com/swactor/provisioning"
	"github.com/swactor/provisioning/cmd/provisiond/internal/config"
	"github.com/swactor/provisioning/contrib/boltstore"
	"github.com/swactor/provisioning/contrib/pgstore"
	"github.com/swactor/provisioning/metrics"
)

// The files in the state directory.
const (
	storeName    = "store.db"
	movedName    = "store.db.moved" // what store.db was when it moved into PostgreSQL
	identityName = "identity.pem"   // phonehome makes it
	trialName    = "check.db"       // while "check -rent" has a machine
	runName      = "run"            // with PostgreSQL: the name of the last run
	socketName   = "socket"
	passwordName = "page-password"
	machinesName = "machines" // a directory for each provider, in which local machines live
)

// database is a store that this process may come to own.
type database interface {
	// own waits until no other process has the store.
	own(context.Context) (*ownership, error)
	// view returns the store for reading, or nil if only its owner can read it.
	view() provisioning.Store
	close()
}

// ownership is a store while this process owns it.
type ownership struct {
	provisioning.Store
	view    provisioning.Store // may be read while a controller commits
	lease   context.Context    // ends before another process can become the owner
	overlap time.Duration      // for which the calls of the last owner may still arrive
	release func() error
}

func openDatabase(ctx context.Context, file *config.File, monitor *metrics.Monitor) (database, error) {
	if !file.Store.Postgres.IsSet() {
		return boltFile(filepath.Join(file.State, storeName)), nil
	}
	db, err := connect(ctx, file)
	if err != nil {
		return nil, err
	}
	db.Lease, db.Monitor, db.OnError = pgstore.DefaultLease, monitor, func(err error) { slog.Warn("the database fails", "error", err) }
	if err := pgstore.Migrate(ctx, db.Pool); err != nil {
		db.close()
		return nil, file.Errorf("store.postgresFile", "%w", err)
	}
	if err := db.checkLastRun(ctx, file); err != nil {
		db.close()
		return nil, err
	}
	return db, nil
}

// connect returns a database that is good for reading. It makes no call.
func connect(ctx context.Context, file *config.File) (postgres, error) {
	settings, err := poolConfig(file)
	if err != nil {
		return postgres{}, err
	}
	pool, err := pgxpool.NewWithConfig(ctx, settings)
	if err != nil {
		return postgres{}, file.Errorf("store.postgresFile", "%w", err)
	}
	return postgres{Pool: pool, Name: string(file.Run)}, nil
}

// peek returns the records of the run. A database that no start has given its tables yet has none.
func (p postgres) peek(ctx context.Context) (snapshot, error) {
	all, err := takeSnapshot(ctx, p.view())
	if errors.Is(err, provisioning.ErrInvalidConfig) {
		return nil, nil
	}
	return all, err
}

// checkDatabase returns why a start would refuse the database. It writes nothing.
func checkDatabase(ctx context.Context, file *config.File) error {
	db, err := connect(ctx, file)
	if err != nil {
		return err
	}
	defer db.close()
	there, err := db.peek(ctx)
	if err != nil {
		return file.Errorf("store.postgresFile", "%w", err)
	}
	if err := db.checkLastRun(ctx, file); err != nil || len(there) == 0 {
		return err
	}
	_, local, err := readLeftStore(ctx, file)
	if err != nil { // there is none, or a start would not use it
		return nil
	}
	return checkNotOlder(ctx, file, there, local)
}

// poolConfig reads the user and the password again for each connection, so that they can be rotated.
func poolConfig(file *config.File) (*pgxpool.Config, error) {
	read := func() (*pgxpool.Config, error) {
		address, err := file.Store.Postgres.Read()
		if err != nil {
			return nil, err
		}
		settings, err := pgxpool.ParseConfig(address)
		if err != nil { // its text may have the password
			return nil, file.Errorf("store.postgresFile", "has no valid URL; write one such as postgres://USER:PASSWORD@HOST/DATABASE")
		}
		return settings, nil
	}
	settings, err := read()
	if err != nil {
		return nil, err
	}
	settings.BeforeConnect = func(_ context.Context, c *pgx.ConnConfig) error {
		if latest, err := read(); err != nil {
			slog.Warn("the database gets the password that it had at the start", "error", err)
		} else {
			c.User, c.Password = latest.ConnConfig.User, latest.ConnConfig.Password
		}
		return nil
	}
	return settings, nil
}

// boltFile is the path of a store for one process.
type boltFile string

func (path boltFile) own(ctx context.Context) (*ownership, error) {
	if err := os.MkdirAll(filepath.Dir(string(path)), 0o700); err != nil {
		return nil, err
	}
	store, err := boltstore.OpenWait(ctx, string(path))
	if err != nil {
		return nil, explainDamage(err)
	}
	return &ownership{Store: store, view: readOnly{store}, lease: context.Background(), release: store.Close}, nil
}

// explainDamage adds the remedy to the error of a damaged bolt file, and returns any other as it is.
func explainDamage(err error) error {
	if !errors.Is(err, provisioning.ErrStoreCorrupt) {
		return err
	}
	return fmt.Errorf("%w; restore a backup, or destroy the machines with \"provisiond teardown -force\" and move the file away", err)
}

func (boltFile) view() provisioning.Store { return nil }
func (boltFile) close()                   {}

// postgres is a store for any number of processes, of which one leads.
//
// It does not use pgstore.Lead, which gives the store up with its controller. A reload needs a new controller, and
// a standby with an older file would take over in between.
type postgres pgstore.Config

func (p postgres) own(ctx context.Context) (*ownership, error) {
	store, err := pgstore.OpenWait(ctx, pgstore.Config(p))
	if err != nil {
		return nil, err
	}
	return &ownership{Store: remote{store}, view: p.view(), lease: store.Context(), overlap: p.Lease, release: store.Close}, nil
}

func (p postgres) view() provisioning.Store {
	return readOnly{remote{pgstore.ReadOnly(p.Pool, p.Name)}}
}

func (p postgres) close() { p.Pool.Close() }

var errRenamed = errors.New("has changed")

// checkLastRun refuses a new name while the run that this state directory has served has machines. A bolt file
// refuses that by itself. But a database keeps each run apart, so the new one would begin empty and rent a second fleet.
func (p postgres) checkLastRun(ctx context.Context, file *config.File) error {
	name, err := config.ReadSmall(filepath.Join(file.State, runName))
	if err != nil && !errors.Is(err, fs.ErrNotExist) {
		return err
	}
	last := p
	if last.Name = strings.TrimSpace(string(name)); last.Name == "" || last.Name == p.Name {
		return nil
	}
	all, err := last.peek(ctx)
	if err != nil {
		return err
	}
	billed, err := provisioning.BilledInStore(ctx, all)
	if len(billed) > 0 {
		return file.Errorf("run", "%w, but in the run %s %s billed; keep the old name, or tear that run down first", errRenamed, last.Name, machinesAre(len(billed)))
	}
	return err
}

// recordRun leaves the name of the run for the checkLastRun of the next process.
func recordRun(file *config.File) error {
	path, text := filepath.Join(file.State, runName), []byte(file.Run+"\n")
	if last, err := config.ReadSmall(path); err == nil && bytes.Equal(last, text) { // the disk may be full
		return nil
	}
	return os.WriteFile(path, text, 0o600)
}

// remote is a store whose reads may fail for a while. It marks them with ErrStore, as the library does with commits.
type remote struct{ provisioning.Store }

func (r remote) Load(ctx context.Context) iter.Seq2[provisioning.Record, error] {
	return func(yield func(provisioning.Record, error) bool) {
		for record, err := range r.Store.Load(ctx) {
			if err != nil {
				err = fmt.Errorf("%w: %w", provisioning.ErrStore, err)
			}
			if !yield(record, err) {
				return
			}
		}
	}
}

// readOnly is a store for a controller that never runs, and only shows what is stored. It drops the
// commit with which each controller begins.
type readOnly struct{ store provisioning.Store }

func (r readOnly) Load(ctx context.Context) iter.Seq2[provisioning.Record, error] {
	return func(yield func(provisioning.Record, error) bool) {
		for record, err := range r.store.Load(ctx) {
			if errors.Is(err, pgstore.ErrEmpty) || !yield(record, err) {
				return
			}
		}
	}
}

func (readOnly) Commit(context.Context, []provisioning.Record) error { return nil }

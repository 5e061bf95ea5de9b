// Package storage opens the store, which is a bolt file or a PostgreSQL database. It makes a process its owner,
// reads it as a whole, moves it into the database, and writes a backup.
//
// It leaves the meaning of the records to the library and to package fleet.
package storage

import (
	"bytes"
	"cmp"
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
	"github.com/swactor/provisioning/cmd/provisiond/internal/display"
	"github.com/swactor/provisioning/cmd/provisiond/internal/statedir"
	"github.com/swactor/provisioning/contrib/boltstore"
	"github.com/swactor/provisioning/contrib/pgstore"
	"github.com/swactor/provisioning/metrics"
)

// Database is a store that this process may come to own.
type Database interface {
	// Own waits until no other process has the store.
	Own(context.Context) (*Ownership, error)
	// View returns the store for reading, or nil if only its owner can read it.
	View() provisioning.Store
	Close()
}

// Ownership is a store while this process owns it.
type Ownership struct {
	provisioning.Store
	View    provisioning.Store // may be read while a controller commits
	Lease   context.Context    // ends before another process can become the owner
	Overlap time.Duration      // for which the calls of the last owner may still arrive
	Release func() error
}

// Location says where the store is, or is "" if it cannot tell.
func (o *Ownership) Location() string {
	if store, tells := o.Store.(provisioning.PlacedStore); tells {
		return store.Place().Location
	}
	return ""
}

// Open returns the database that a file names. monitor may be nil.
func Open(ctx context.Context, file *config.File, monitor *metrics.Monitor) (Database, error) {
	if !file.Store.Postgres.IsSet() {
		if err := refuseSecondStore(ctx, file); err != nil {
			return nil, err
		}
		return BoltFile(filepath.Join(file.State, statedir.Store)), nil
	}
	db, err := connect(ctx, file)
	if err != nil {
		return nil, err
	}
	db.Lease, db.Monitor, db.OnError = pgstore.DefaultLease, monitor, func(err error) { slog.Warn("the database fails", "error", err) }
	if err := pgstore.Migrate(ctx, db.Pool); err != nil {
		db.Close()
		return nil, file.Errorf("store.postgresFile", "%w", err)
	}
	if err := db.checkLastRun(ctx, file); err != nil {
		db.Close()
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
func (p postgres) peek(ctx context.Context) (Snapshot, error) {
	all, err := TakeSnapshot(ctx, p.View())
	if errors.Is(err, provisioning.ErrInvalidConfig) {
		return nil, nil
	}
	return all, err
}

// Check returns why a start would refuse the store of a file. It writes nothing.
func Check(ctx context.Context, file *config.File) error {
	if file.Store.Postgres.IsSet() {
		return checkDatabase(ctx, file)
	}
	return cmp.Or(checkNotMoved(file), refuseCopy(ctx, file))
}

// checkDatabase returns why a start would refuse the database. It writes nothing.
func checkDatabase(ctx context.Context, file *config.File) error {
	db, err := connect(ctx, file)
	if err != nil {
		return err
	}
	defer db.Close()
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

// BoltFile is the path of a store for one process.
type BoltFile string

func (path BoltFile) Own(ctx context.Context) (*Ownership, error) {
	if err := statedir.Create(filepath.Dir(string(path))); err != nil {
		return nil, err
	}
	store, err := boltstore.OpenWait(ctx, string(path))
	if err != nil {
		return nil, explainCopy(explainDamage(err))
	}
	return &Ownership{Store: store, View: ReadOnly{store}, Lease: context.Background(), Release: store.Close}, nil
}

// SoleBoltFile is a BoltFile for a process that must not stand by.
type SoleBoltFile struct{ BoltFile }

// readerPatience outlasts a command that only reads the file, such as status.
const readerPatience = 2 * time.Second

// Own returns [provisioning.ErrInUse] if another process keeps the file.
func (f SoleBoltFile) Own(ctx context.Context) (*Ownership, error) {
	brief, cancel := context.WithTimeout(ctx, readerPatience)
	defer cancel()
	owned, err := f.BoltFile.Own(brief)
	switch {
	case ctx.Err() != nil:
	case errors.Is(err, provisioning.ErrInUse):
		return nil, provisioning.ErrInUse
	case errors.Is(err, context.DeadlineExceeded): // the file is free, and only slow to open
		return f.BoltFile.Own(ctx)
	}
	return owned, err
}

// explainDamage adds the remedy to the error of a damaged bolt file, and returns any other as it is.
func explainDamage(err error) error {
	if !errors.Is(err, provisioning.ErrStoreCorrupt) {
		return err
	}
	return fmt.Errorf("%w; restore a backup, or destroy the machines with \"provisiond teardown -force\" and move the file away", err)
}

func (BoltFile) View() provisioning.Store { return nil }
func (BoltFile) Close()                   {}

// postgres is a store for any number of processes, of which one leads.
//
// It does not use pgstore.Lead, which gives the store up with its controller. A reload needs a new controller, and
// a standby with an older file would take over in between.
type postgres pgstore.Config

func (p postgres) Own(ctx context.Context) (*Ownership, error) {
	store, err := pgstore.OpenWait(ctx, pgstore.Config(p))
	if err != nil {
		return nil, err
	}
	return &Ownership{Store: placed{Remote{store}, store.Place()}, View: p.View(), Lease: store.Context(), Overlap: p.Lease, Release: store.Close}, nil
}

func (p postgres) View() provisioning.Store {
	return ReadOnly{Remote{pgstore.ReadOnly(p.Pool, p.Name)}}
}

func (p postgres) Close() { p.Pool.Close() }

// ErrRenamed marks a new name for a run that still has machines.
var ErrRenamed = errors.New("has changed")

// checkLastRun refuses a new name while the run that this state directory has served has machines. A bolt file
// refuses that by itself. But a database keeps each run apart, so the new one would begin empty and rent a second fleet.
func (p postgres) checkLastRun(ctx context.Context, file *config.File) error {
	name, err := config.ReadSmall(filepath.Join(file.State, statedir.LastRun))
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
		return file.Errorf("run", "%w, but in the run %s %s billed; keep the old name, or put it back and tear that run down first", ErrRenamed, last.Name, display.MachinesAre(len(billed)))
	}
	return err
}

// RecordRun leaves the name of the run for the checkLastRun of the next process.
func RecordRun(file *config.File) error {
	path, text := filepath.Join(file.State, statedir.LastRun), []byte(file.Run+"\n")
	if last, err := config.ReadSmall(path); err == nil && bytes.Equal(last, text) { // the disk may be full
		return nil
	}
	return os.WriteFile(path, text, 0o600)
}

// Remote is a store whose reads may fail for a while. It marks them with ErrStore, as the library does with commits.
type Remote struct{ provisioning.Store }

func (r Remote) Load(ctx context.Context) iter.Seq2[provisioning.Record, error] {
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

// placed gives a wrapper or a snapshot the place of its store.
type placed struct {
	provisioning.Store
	place provisioning.Place
}

func (p placed) Place() provisioning.Place { return p.place }

// ReadOnly is a store for a controller that never runs, and only shows what is stored. It drops the
// commit with which each controller begins.
type ReadOnly struct{ provisioning.Store }

func (r ReadOnly) Load(ctx context.Context) iter.Seq2[provisioning.Record, error] {
	return func(yield func(provisioning.Record, error) bool) {
		for record, err := range r.Store.Load(ctx) {
			if errors.Is(err, pgstore.ErrEmpty) || !yield(record, err) {
				return
			}
		}
	}
}

func (ReadOnly) Commit(context.Context, []provisioning.Record) error { return nil }

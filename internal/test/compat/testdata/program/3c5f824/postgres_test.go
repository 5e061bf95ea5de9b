// This file hands the tables of pgstore from one build to the other. check.sh starts the server.

package compat

import (
	"bufio"
	"context"
	"crypto/rand"
	"errors"
	"fmt"
	"io"
	"os"
	"os/exec"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/jackc/pgx/v5/pgxpool"

	p "github.com/swactor/provisioning"
	"github.com/swactor/provisioning/contrib/boltstore"
	"github.com/swactor/provisioning/contrib/pgstore"
	"github.com/swactor/provisioning/pool"
)

// The states run in virtual time, and a server does not. So the writer copies the records
// of each state into PostgreSQL, and the reader makes its bolt file from those alone.
var postgresSuites = []suite{format1, format2, pools}

func connect(t *testing.T, database string) *pgxpool.Pool {
	server := os.Getenv("COMPAT_POSTGRES")
	if server == "" {
		t.Fatal("$COMPAT_POSTGRES is not set")
	}
	db, err := pgxpool.New(t.Context(), server+" dbname="+database)
	must(t, err)
	t.Cleanup(db.Close)
	return db
}

// migrated returns the database of the writer.
func migrated(t *testing.T) *pgxpool.Pool {
	db := connect(t, string(read(t, "database")))
	must(t, pgstore.Migrate(t.Context(), db))
	return db
}

// withStores calls f for each state, with its store in PostgreSQL and its bolt file.
func withStores(t *testing.T, f func(table *pgstore.Store, file *boltstore.Store)) {
	db := migrated(t)
	for _, u := range postgresSuites {
		for _, state := range u.states {
			table, err := pgstore.Open(t.Context(), pgstore.Config{Pool: db, Name: state.name, Lease: time.Minute})
			must(t, err)
			file, err := boltstore.Open(state.name + "/fleet.db")
			must(t, err)
			f(table, file)
			must(t, errors.Join(table.Close(), file.Close()))
		}
	}
}

func recordsOf(t *testing.T, store p.Store) (records []p.Record) {
	for r, err := range store.Load(t.Context()) {
		must(t, err)
		records = append(records, p.Record{Key: r.Key, Value: slices.Clone(r.Value)})
	}
	return records
}

// move commits all records of one store to another, and deletes them in the first.
func move(t *testing.T, from, to p.Store) {
	if len(recordsOf(t, to)) > 0 {
		t.Fatal("the store is not empty")
	}
	records := recordsOf(t, from)
	if len(records) == 0 {
		t.Fatal("the store has no records")
	}
	must(t, to.Commit(t.Context(), records))
	for i := range records {
		records[i].Value = nil
	}
	must(t, from.Commit(t.Context(), records))
	if left := recordsOf(t, from); len(left) > 0 {
		t.Fatalf("%d records cannot be deleted, such as %q", len(left), left[0].Key)
	}
}

func TestWritePostgres(t *testing.T) {
	database := "compat_" + strings.ToLower(rand.Text()) // so that the writer creates the tables
	_, err := connect(t, "postgres").Exec(t.Context(), "CREATE DATABASE "+database)
	must(t, errors.Join(err, os.WriteFile("database", []byte(database), 0o600)))
	for _, u := range postgresSuites {
		u.write(t)
	}
	withStores(t, func(table *pgstore.Store, file *boltstore.Store) { move(t, file, table) })
}

func TestReadPostgres(t *testing.T) {
	withStores(t, func(table *pgstore.Store, file *boltstore.Store) { move(t, table, file) })
	for _, u := range postgresSuites {
		u.read(t)
	}
	t.Run("standby", standBy)
}

// liveStore has a lease that outlasts the test, so only a hand-over can free it.
func liveStore(t *testing.T) pgstore.Config {
	return pgstore.Config{Pool: migrated(t), Name: "live é", Lease: 5 * time.Minute}
}

// lead runs a pool until serve returns, and then hands the store over.
func lead(t *testing.T, c *cloud, serve func(context.Context, *p.Controller, *pool.Pool) error) {
	ctx, cancel := context.WithTimeout(t.Context(), 2*patience)
	defer cancel()
	jobs, served := newPool(t, "w"), errors.New("this process never led")
	config := jobs.Configure(p.ControllerConfig{Shape: p.ClusterShape{RunID: "farm"}, Backend: c})
	must(t, pgstore.Lead(ctx, liveStore(t), config, func(ctx context.Context, controller *p.Controller) {
		served = serve(ctx, controller, jobs)
		cancel()
	}))
	must(t, served)
}

// TestOwnPostgres is the other process of standBy. It leads until its input is closed.
func TestOwnPostgres(t *testing.T) {
	c := newCloud()
	lead(t, c, func(ctx context.Context, controller *p.Controller, jobs *pool.Pool) error {
		if err := jobs.SetGroup(ctx, controller.Update, poolGroup); err != nil {
			return err
		}
		claim, err := jobs.Acquire(ctx, "a")
		if err != nil {
			return err
		}
		fmt.Println(placeOf(claim))
		_, err = io.Copy(io.Discard, os.Stdin)
		return err
	})
	save(t, "live-cloud.json", c)
}

// standBy plays a rolling deploy. This build must not get the store while the other one
// owns it, and must continue with its job afterwards.
func standBy(t *testing.T) {
	owner := exec.CommandContext(t.Context(), *writer, "-test.run", "^TestOwnPostgres$")
	input, err := owner.StdinPipe()
	must(t, err)
	pipe, err := owner.StdoutPipe()
	must(t, errors.Join(err, owner.Start()))
	output := bufio.NewReader(pipe)
	place, err := output.ReadString('\n')
	must(t, err)

	_, refusal := pgstore.Open(t.Context(), liveStore(t))
	must(t, input.Close())
	rest, err := io.ReadAll(output)
	if err := errors.Join(err, owner.Wait()); err != nil {
		t.Fatalf("the owner has failed: %v\n%s%s", err, place, rest)
	}
	if !errors.Is(refusal, p.ErrInUse) {
		t.Fatalf("Open returns %v while the other build owns the store", refusal)
	}

	c := newCloud()
	load(t, "live-cloud.json", c)
	lead(t, c, func(ctx context.Context, _ *p.Controller, jobs *pool.Pool) error {
		claims, err := jobs.Claims(ctx)
		if err != nil || len(claims) != 1 || placeOf(claims[0])+"\n" != place {
			return errors.Join(err, fmt.Errorf("%d claims are resumed, want that on %s", len(claims), place))
		}
		return claims[0].Done(ctx)
	})
}

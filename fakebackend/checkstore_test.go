package fakebackend

import (
	"bytes"
	"context"
	"errors"
	"iter"
	"slices"
	"strings"
	"testing"

	"github.com/stretchr/testify/require"

	"github.com/swactor/provisioning"
)

// database is a Store with an owner, and with one bug or none.
type database struct {
	Store
	bug   string
	owner *databaseClient
}

type databaseClient struct {
	*database
	late []provisioning.Record
}

func (d *database) subject() StoreSubject {
	return StoreSubject{
		Expire: func() error { d.owner = nil; return nil },
		Open: func(context.Context) (provisioning.Store, error) {
			switch {
			case d.owner == nil || d.bug == "has no lock":
				d.owner = &databaseClient{database: d}
				return d.owner, nil
			case d.bug == "has its own error for a lock":
				return nil, errors.New("locked")
			}
			return nil, provisioning.ErrInUse
		},
	}
}

func (c *databaseClient) Close() error {
	if c.owner == c || c.bug == "releases the lock of another" {
		c.owner = nil
	}
	if c.bug == "keeps records only in memory" {
		c.records = nil
	}
	return c.Store.Commit(context.Background(), c.late)
}

func (c *databaseClient) Commit(ctx context.Context, changes []provisioning.Record) error {
	if c.owner != c && c.bug != "does not fence" {
		if c.bug == "fences after it writes" {
			c.Store.Commit(ctx, changes)
		}
		return provisioning.ErrFenced
	}
	changes = slices.Clone(changes)
	for i, r := range changes {
		switch {
		case c.bug == "stores nil" && r.Value == nil:
			changes[i].Value = []byte{}
		case c.bug == "deletes empty values" && len(r.Value) == 0:
			changes[i].Value = nil
		case c.bug == "folds case":
			changes[i].Key = strings.ToLower(r.Key)
		case c.bug == "stores text":
			changes[i].Value = bytes.ToValidUTF8(r.Value, []byte("?"))
		case c.bug == "cuts values":
			changes[i].Value = r.Value[:min(len(r.Value), 65535)]
		}
	}
	switch {
	case c.bug == "needs a change" && len(changes) == 0:
		return errors.New("syntax error")
	case c.bug == "keeps the first change":
		slices.Reverse(changes)
	case c.bug == "keeps the values":
		defer func() { c.records[changes[0].Key] = changes[0].Value }()
	case ctx.Err() == nil:
	case c.bug == "hides a timeout":
		return nil
	case c.bug == "writes batches in any order":
		c.Store.Commit(context.Background(), changes[len(changes)/2:])
	case c.bug == "lets a commit arrive late":
		c.late = changes
	}
	return c.Store.Commit(ctx, changes)
}

func (c *databaseClient) Load(ctx context.Context) iter.Seq2[provisioning.Record, error] {
	return func(yield func(provisioning.Record, error) bool) {
		n := 0
		for record, err := range c.Store.Load(ctx) {
			switch n++; {
			case c.bug == "loads one page" && n > 1000, c.bug == "hides an error of Load" && err != nil:
				return
			case c.bug == "has pages that overlap" && n == 1000, c.bug == "goes on after an error" && err != nil:
				yield(record, err)
			}
			if !yield(record, err) && c.bug != "ignores a break" {
				return
			}
		}
	}
}

func TestCheckStore(t *testing.T) {
	CheckStore(t, func(*testing.T) StoreSubject { return new(database).subject() })
}

func TestCheckStoreFindsBugs(t *testing.T) {
	bugs := map[string][]string{
		"empty":              {"needs a change"},
		"write-and-delete":   {"stores nil", "keeps records only in memory"},
		"same-key":           {"keeps the first change"},
		"empty-value":        {"deletes empty values"},
		"exact-keys":         {"folds case"},
		"binary-value":       {"stores text"},
		"large-values":       {"cuts values"},
		"many-records":       {"loads one page", "has pages that overlap"},
		"reused-buffers":     {"keeps the values"},
		"load-stops":         {"ignores a break"},
		"load-canceled":      {"hides an error of Load", "goes on after an error"},
		"commit-interrupted": {"hides a timeout", "writes batches in any order"},
		"commit-after-error": {"lets a commit arrive late"},
		"in-use":             {"has no lock", "has its own error for a lock"},
		"fenced":             {"does not fence", "fences after it writes", "releases the lock of another"},
	}
	for _, c := range storeCases {
		require.NotEmpty(t, bugs[c.name], c.name)
		for _, bug := range bugs[c.name] {
			require.Error(t, c.check(t.Context(), (&database{bug: bug}).subject()), "a store that %s passes %s", bug, c.name)
		}
	}
}

func TestCheckStoreNamesMissingHooks(t *testing.T) {
	c := storeCase{run: checkFenced}
	require.ErrorContains(t, c.check(t.Context(), StoreSubject{}), "StoreSubject.Open")
	require.ErrorContains(t, c.check(t.Context(), StoreSubject{Open: new(database).subject().Open}), "StoreSubject.Expire")
}

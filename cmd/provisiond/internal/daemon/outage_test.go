//go:build linux

package daemon

import (
	"context"
	"errors"
	"io"
	"iter"
	"path/filepath"
	"sync/atomic"
	"testing"

	"github.com/stretchr/testify/assert"
	"github.com/stretchr/testify/require"
	"github.com/swactor/provisioning"
	"github.com/swactor/provisioning/cmd/provisiond/internal/config"
	"github.com/swactor/provisioning/cmd/provisiond/internal/fleettest"
	"github.com/swactor/provisioning/cmd/provisiond/internal/statedir"
	"github.com/swactor/provisioning/cmd/provisiond/internal/storage"
	"github.com/swactor/provisioning/contrib/boltstore"
)

var errDown = errors.New("the database is down")

// flakyDatabase is wired as PostgreSQL is, and fails when a test says so.
type flakyDatabase struct {
	provisioning.Store
	loadsLeft   atomic.Int64 // before loads fail
	failCommits atomic.Bool
	claims      atomic.Int64
}

const manyLoads = 1 << 30

func (d *flakyDatabase) Load(ctx context.Context) iter.Seq2[provisioning.Record, error] {
	if d.loadsLeft.Add(-1) < 0 {
		return func(yield func(provisioning.Record, error) bool) { yield(provisioning.Record{}, errDown) }
	}
	return d.Store.Load(ctx)
}

func (d *flakyDatabase) Commit(ctx context.Context, changes []provisioning.Record) error {
	if d.failCommits.Load() {
		return errDown
	}
	return d.Store.Commit(ctx, changes)
}

func (d *flakyDatabase) Own(context.Context) (*storage.Ownership, error) {
	d.claims.Add(1)
	return &storage.Ownership{Store: storage.Remote{Store: d}, View: d.View(), Lease: context.Background(), Release: func() error { return nil }}, nil
}

func (d *flakyDatabase) View() provisioning.Store {
	return storage.ReadOnly{Store: storage.Remote{Store: d}}
}
func (d *flakyDatabase) Close() {}

// runOnFlakyDatabase returns a service that leads, within the process of the test.
func runOnFlakyDatabase(s *site) (*Service, *flakyDatabase) {
	s.write("groups: {}\n")
	file, err := config.Read(filepath.Join(s.dir, fleettest.File))
	require.NoError(s.t, err)
	store, err := boltstore.OpenWait(s.t.Context(), filepath.Join(s.dir, statedir.Store))
	require.NoError(s.t, err)
	service, db := New(file), &flakyDatabase{Store: store}
	db.loadsLeft.Store(manyLoads)
	service.db = db
	ended := make(chan error, 1)
	go func() { ended <- service.run(s.t.Context()) }()
	s.t.Cleanup(func() { assert.NoError(s.t, errors.Join(<-ended, store.Close())) })
	awaitLeader(s, service)
	return service, db
}

// awaitLeader returns once a file is in force, because the service takes no request while it applies one.
func awaitLeader(s *site, service *Service) {
	s.await("the service leads", func() bool { return service.leader.Term() != nil })
	require.NoError(s.t, service.ask(s.t.Context(), planRequest, io.Discard))
}

func TestADatabaseThatFailsInAReloadDoesNotEndTheService(t *testing.T) {
	s := newSite(t)
	service, db := runOnFlakyDatabase(s)
	db.loadsLeft.Store(2) // enough to check the file, so it fails after the old controller has gone
	require.ErrorIs(t, service.ask(t.Context(), reloadRequest, io.Discard), errDown)
	s.await("it has tried to lead twice more", func() bool { return db.claims.Load() > 2 })
	db.loadsLeft.Store(manyLoads)
	awaitLeader(s, service)
}

func TestWhileTheStoreFailsTheControllerStays(t *testing.T) {
	s := newSite(t)
	service, db := runOnFlakyDatabase(s)
	before := service.leader.Term()
	db.failCommits.Store(true)
	assert.ErrorIs(t, service.ask(t.Context(), teardownRequest, io.Discard), errDown)
	assert.False(t, service.leader.TearsDown(), "it would tear the run down whenever it leads again")
	s.await("the status shows the fault", func() bool { return before.Status().StoreErr() != nil })
	assert.ErrorContains(t, service.ask(t.Context(), reloadRequest, io.Discard), errDown.Error())
	assert.Same(t, before, service.leader.Term())
	db.failCommits.Store(false)
}

// No commit has failed yet, as when a disk has just filled up.
func TestAReloadFindsOutThatTheStoreFails(t *testing.T) {
	s := newSite(t)
	service, db := runOnFlakyDatabase(s)
	before := service.leader.Term()
	db.failCommits.Store(true)
	assert.ErrorContains(t, service.ask(t.Context(), reloadRequest, io.Discard), errDown.Error())
	assert.Same(t, before, service.leader.Term())
	db.failCommits.Store(false)
	s.await("a reload works", func() bool { return service.ask(t.Context(), reloadRequest, io.Discard) == nil })
}

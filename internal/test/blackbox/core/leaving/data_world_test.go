// This file has a world whose machines have disks, and can be switched off.

package leaving_test

import (
	"context"
	"errors"
	"iter"
	"testing"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/swactor/provisioning"
	"github.com/swactor/provisioning/fakebackend"
	"github.com/swactor/provisioning/internal/test/jobworld"
)

// longHold is more than any limit of a world with disks.
const longHold = 90 * time.Minute

var (
	// errKeep is asked again after a minute, which makes the stories quicker.
	errKeep = provisioning.RetryAfter(errHeld, time.Minute)
	errOff  = provisioning.LeaseLost(errors.New("it is switched off"))
)

// disks is a world whose group "w" is stateful. It is also the backend, which is a Lister, a Drainer and a Checker.
type disks struct {
	*world
	only    *machine // the first machine of w-0
	answer  error    // of the tenant
	asked   int      // calls of the tenant
	off     map[provisioning.ExternalKey]bool
	blank   bool                             // look-ups find no address
	touched map[provisioning.ExternalKey]int // drains, cancels and destroys that have reached the backend
}

// newDisks returns a world with a group of one, whose service has not started yet. The tenant holds every drain.
func newDisks(t *testing.T) *disks {
	db := &disks{world: newWorld(t, group("w", 1, provisioning.Rollout{})), answer: errKeep,
		off: map[provisioning.ExternalKey]bool{}, touched: map[provisioning.ExternalKey]int{}}
	db.Config.Backend, db.Config.Stateful = db, []provisioning.NodeGroupID{"w"}
	db.Config.Tenants = map[provisioning.NodeGroupID]provisioning.Tenant{"w": diskTenant{db}}
	db.Config.Retry.DrainTimeout, db.Config.Retry.BootstrapTimeout = drainLimit, 10*time.Minute
	return db
}

// begin starts the service, and lets it run for some time.
func (db *disks) begin(d time.Duration) *disks {
	db.t.Helper()
	db.start()
	db.run(d)
	db.only = db.in("w-0")
	return db
}

func (db *disks) up() *disks {
	db.t.Helper()
	db.begin(15 * time.Minute)
	require.True(db.t, db.c.Status().Converged, "the cluster comes up")
	return db
}

func (db *disks) spec() *provisioning.NodeGroupSpec { return &db.Config.Shape.Groups[0] }

func (db *disks) switchOff() { db.off[db.only.Key] = true }

func (db *disks) switchOn() { clear(db.off) }

// record returns that of the node which stands for the only machine.
func (db *disks) record() provisioning.NodeRecord {
	db.t.Helper()
	state := db.c.Snapshot()
	require.NoError(db.t, state.Check())
	for n := range state.All() {
		if n.Attempt == db.only.Key.Attempt || n.Record.Orphan != nil && *n.Record.Orphan == db.only.Key {
			return n.Record
		}
	}
	db.t.Fatal("no node stands for the machine")
	return provisioning.NodeRecord{}
}

// expectHeld lets a long time pass, with a crash. It fails unless the machine is held and untouched afterwards.
func (db *disks) expectHeld() {
	db.t.Helper()
	db.run(longHold)
	db.restart(time.Minute)
	db.run(20 * time.Minute)
	require.True(db.t, db.exists(db.only), "the only copy is gone")
	require.Zero(db.t, db.touched[db.only.Key], "its program may have been stopped")
	require.NotEmpty(db.t, db.record().Leaving.Held)
}

// expectDestroyed fails unless the machine and its record go in time.
func (db *disks) expectDestroyed(limit time.Duration) {
	db.t.Helper()
	db.run(limit)
	require.False(db.t, db.exists(db.only), db.c.ExplainCluster())
	for _, slot := range db.c.Billed() {
		require.NotEqual(db.t, db.only.Key, slot.Key)
	}
}

// expectBack fails unless the node is ready again with the same machine, and stays so.
func (db *disks) expectBack() {
	db.t.Helper()
	readies := 0
	db.onReady = func(*machine) { readies++ }
	db.run(10 * time.Minute)
	db.answer = nil
	db.restart(time.Minute)
	db.run(time.Hour)
	require.True(db.t, db.record().Ready, db.c.ExplainCluster())
	require.Equal(db.t, 1, readies)
	require.Zero(db.t, db.touched[db.only.Key])
}

// rename is the slip of a person who edits the shape.
func (db *disks) rename(from, to provisioning.NodeGroupID) {
	db.update(func(s *provisioning.ClusterShape) { s.Group(from).GroupID = to })
}

// keepJournal makes the next process write a journal, and returns it.
func (db *disks) keepJournal() *jobworld.Buffer {
	journal := new(jobworld.Buffer)
	db.Config.Journal = journal
	return journal
}

// failFirst lets the first call of a kind end with an outcome.
func (db *disks) failFirst(kind provisioning.OperationKind, o fakebackend.Outcome) {
	db.Cloud.Script("w-0", kind, o)
}

// diskTenant is a plain tenant of one's own.
type diskTenant struct{ db *disks }

func (diskTenant) Serve(context.Context, *provisioning.Controller) {}

func (t diskTenant) DrainNode(context.Context, provisioning.DrainNodeRequest) error {
	t.db.asked++
	return t.db.answer
}

func (db *disks) CreateLease(ctx context.Context, req provisioning.CreateLeaseRequest) (provisioning.CreateLeaseResult, error) {
	found, err := db.world.CreateLease(ctx, req)
	if db.off[req.Key] {
		return provisioning.CreateLeaseResult{}, provisioning.LeaseLostWith(found.Lease, errors.New("it is switched off"))
	}
	return found, err
}

func (db *disks) LookupEndpoint(ctx context.Context, req provisioning.LookupEndpointRequest) (provisioning.LookupEndpointResult, error) {
	switch {
	case db.off[req.Key]:
		return provisioning.LookupEndpointResult{}, errOff
	case db.blank && db.Cloud.LiveKey(req.Key) > 0:
		return provisioning.LookupEndpointResult{}, nil
	}
	return db.world.LookupEndpoint(ctx, req)
}

func (db *disks) StartBootstrap(ctx context.Context, req provisioning.StartBootstrapRequest) (provisioning.StartBootstrapResult, error) {
	if db.off[req.Key] {
		return provisioning.StartBootstrapResult{}, errOff
	}
	return db.world.StartBootstrap(ctx, req)
}

func (db *disks) BootstrapConvergenceObserved(ctx context.Context, req provisioning.BootstrapConvergenceObservedRequest) error {
	if db.off[req.Key] {
		return errOff
	}
	return db.world.BootstrapConvergenceObserved(ctx, req)
}

func (db *disks) CheckNode(ctx context.Context, req provisioning.CheckNodeRequest) error {
	if db.off[req.Key] {
		return errors.New("no answer")
	}
	return db.drainer.(provisioning.Checker).CheckNode(ctx, req)
}

func (db *disks) DrainNode(ctx context.Context, req provisioning.DrainNodeRequest) error {
	if db.touched[req.Key]++; db.off[req.Key] {
		return errors.New("no answer")
	}
	return db.world.DrainNode(ctx, req)
}

func (db *disks) CancelBootstrap(ctx context.Context, req provisioning.CancelBootstrapRequest) error {
	db.touched[req.Key]++
	return db.world.CancelBootstrap(ctx, req)
}

func (db *disks) DestroyLease(ctx context.Context, req provisioning.DestroyLeaseRequest) error {
	db.touched[req.Key]++
	return db.world.DestroyLease(ctx, req)
}

func (db *disks) ListMachines(ctx context.Context, run provisioning.RunID) iter.Seq2[provisioning.Machine, error] {
	return func(yield func(provisioning.Machine, error) bool) {
		for m, err := range db.world.ListMachines(ctx, run) {
			if m.Dead = m.Dead || db.off[m.Key]; !yield(m, err) {
				return
			}
		}
	}
}

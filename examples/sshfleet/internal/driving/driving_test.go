//go:build linux || darwin

package driving

import (
	"context"
	"errors"
	"io"
	"os"
	"path/filepath"
	"testing"

	"github.com/stretchr/testify/require"

	"github.com/swactor/provisioning"
	"github.com/swactor/provisioning/contrib/boltstore"
	"github.com/swactor/provisioning/fakebackend"
)

// disk is a store that may be full.
type disk struct {
	*boltstore.Store
	full bool
}

func (d *disk) Commit(ctx context.Context, changes []provisioning.Record) error {
	if d.full {
		return errors.New("the disk is full")
	}
	return d.Store.Commit(ctx, changes)
}

// open opens a directory with a shape file.
func open(t *testing.T, dir, groups string) (ctl *Controller, shape string) {
	shape = filepath.Join(t.TempDir(), "fleet.yaml")
	require.NoError(t, os.WriteFile(shape, []byte("groups: "+groups), 0o600))
	ctl, err := Open(Program{Dir: dir, Out: io.Discard}, &Options{Shape: shape})
	require.NoError(t, err)
	return ctl, shape
}

// A change of the shape file is offered again until it is stored.
func TestChangeOnAFullDisk(t *testing.T) {
	ctl, shape := open(t, t.TempDir(), "[]")
	defer ctl.Close()
	store := &disk{Store: ctl.store.(*boltstore.Store)}
	ctl.store = store
	require.NoError(t, ctl.connect(provisioning.ControllerConfig{Backend: fakebackend.New(fakebackend.Config{})}))

	require.NoError(t, os.WriteFile(shape, []byte("groups: [{groupId: w, count: 1}]"), 0o600))
	store.full = true
	for range 3 { // the first one waits until the file stays the same
		ctl.reload()
	}
	require.EqualValues(t, 1, ctl.Host.Status().Generation)
	require.Contains(t, ctl.fleet().FileProblem, "the disk is full")
	store.full = false
	ctl.reload()
	require.EqualValues(t, 2, ctl.Host.Status().Generation)
	require.Empty(t, ctl.fleet().FileProblem)
}

// picky refuses all groups.
type picky struct{ provisioning.EffectBackend }

func (picky) ValidateGroup(provisioning.NodeGroupSpec) []provisioning.ShapeFault {
	return []provisioning.ShapeFault{{Field: "count", Problem: "is too high"}}
}

// A teardown works even if the backend no longer accepts the shape.
func TestTeardownOfARefusedShape(t *testing.T) {
	dir := t.TempDir()
	ctl, _ := open(t, dir, "[{groupId: w, count: 1}]")
	fake := fakebackend.New(fakebackend.Config{})
	require.NoError(t, ctl.connect(provisioning.ControllerConfig{Backend: fake}))
	require.NoError(t, ctl.Close())

	ctl, err := Open(Program{Dir: dir, Out: io.Discard, Errs: io.Discard}, nil)
	require.NoError(t, err)
	defer ctl.Close()
	require.NoError(t, ctl.Drive(provisioning.ControllerConfig{Backend: picky{fake}}))
	there, err := exists(dir)
	require.NoError(t, err)
	require.False(t, there)
}

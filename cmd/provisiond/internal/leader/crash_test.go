package leader

import (
	"context"
	"os"
	"path/filepath"
	"slices"
	"testing"

	"github.com/stretchr/testify/assert"
	"github.com/stretchr/testify/require"
	"github.com/swactor/provisioning"
	"github.com/swactor/provisioning/cmd/provisiond/internal/fleet"
	"github.com/swactor/provisioning/cmd/provisiond/internal/fleettest"
	"github.com/swactor/provisioning/cmd/provisiond/internal/ledger"
	"github.com/swactor/provisioning/cmd/provisiond/internal/storage"
	"github.com/swactor/provisioning/fakebackend"
	"github.com/swactor/provisioning/internal/supervise/program"
	"github.com/swactor/provisioning/members"
)

// history is a store that keeps what a crash after each commit would leave.
type history struct {
	fakebackend.Store
	states []storage.Snapshot
}

func (h *history) Commit(ctx context.Context, changes []provisioning.Record) error {
	if err := h.Store.Commit(ctx, changes); err != nil {
		return err
	}
	state, err := storage.TakeSnapshot(context.WithoutCancel(ctx), &h.Store)
	h.states = append(h.states, state)
	return err
}

func TestAfterACrashInADeployAnotherHostGoesOnWithoutTheDirectory(t *testing.T) {
	// Without machines, the keeper stores a new program and deletes the old one at once.
	file := fleettest.ParseGroups(t, "web: {count: 0, files: app, command: a}}\nversion: 3\nsystems: {")
	dir, store := file.Groups[0].Program.Dir, &history{states: []storage.Snapshot{nil}}
	require.NoError(t, os.Mkdir(dir, 0o700))
	assemble := func(state storage.Snapshot, reads ...provisioning.NodeGroupID) (*fleet.Candidate, string) {
		c, err := fleet.Assemble(t.Context(), file, state, fleet.Options{IdentityDir: file.State, Reads: reads})
		require.NoError(t, err)
		return c, fleet.NewPlan(file, c, nil).Groups[0].Program.Is
	}
	var deployed []string
	for _, version := range []string{"v1", "v2", "v3"} {
		store.states = store.states[len(store.states)-1:]
		fleettest.Put(t, filepath.Join(dir, "version"), version)
		c, digest := assemble(store.states[0], "web")
		deployed = append(deployed, digest)
		l := &Leader{Ledger: new(ledger.Ledger)}
		require.NoError(t, l.Hold(t.Context(), &storage.Ownership{Store: store, Lease: t.Context()}, func(ctx context.Context) error {
			term, err := l.Begin(ctx, c, nil)
			require.NoError(t, err)
			return l.Finish(term, members.ConfirmProgram(ctx, term.Controller, "web"))
		}))
	}

	require.NoError(t, os.RemoveAll(dir))
	var starts []int
	for _, state := range store.states { // of the last deploy
		c, digest := assemble(state)
		stored, err := provisioning.NewController(c.ControllerConfig(state))
		require.NoError(t, err)
		memo, programs, err := program.Read(stored, "web")
		require.NoError(t, err)
		starts = append(starts, slices.Index(deployed, digest))
		assert.GreaterOrEqual(t, slices.Index(deployed, digest), slices.Index(deployed, programs[memo.Wanted].RunDigest()), "no start goes back")
		c.Close()
	}
	assert.Equal(t, []int{1, 2}, slices.Compact(starts))
}

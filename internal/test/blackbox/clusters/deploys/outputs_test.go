package deploys

import (
	"context"
	"errors"
	"sync/atomic"
	"testing"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/swactor/provisioning"
	"github.com/swactor/provisioning/members"
)

func TestTheResultNamesASlotThatWasLostWithItsOutputs(t *testing.T) {
	play(t, func(t *testing.T, w *world) {
		w.define("train", func(ctx context.Context, p *process) bool {
			return p.WriteFile(p.Env["SWACTOR_OUTPUTS"]+"/model", nil) == nil && takes(2*time.Minute)(ctx, p)
		})
		job := group(2, "train", members.Group{Task: &members.Task{MaxDuration: -1, Leader: true, Outputs: t.TempDir()}})
		job.Members.Program.Health = nil
		w.apply(groups{"job": job})
		w.awaitStart("train", 2, time.Hour)
		time.Sleep(time.Minute)
		for _, p := range w.started("train") {
			if p.Spec.Index == 1 {
				w.Machines.PowerOff(p.Key)
			}
		}
		require.Equal(t, "job-1 (its machine stopped reporting before it had delivered)", members.ResultOf(w.wait(), "job").Missing)
	})
}

// brokenStore can fail all commits.
type brokenStore struct {
	provisioning.Store
	isBroken atomic.Bool
	refusals atomic.Int32
}

func (s *brokenStore) Commit(ctx context.Context, changes []provisioning.Record) error {
	if s.isBroken.Load() {
		s.refusals.Add(1)
		return errors.New("the disk is full")
	}
	return s.Store.Commit(ctx, changes)
}

func TestMissingOutputsOutlastAFailingStoreAndARestart(t *testing.T) {
	play(t, func(t *testing.T, w *world) {
		require.NoError(t, w.Stop())
		store := &brokenStore{Store: w.Disk.Store}
		w.Disk.Store = store
		w.Start()
		w.define("train", takes(2*time.Minute))
		job := group(1, "train", members.Group{Task: &members.Task{MaxDuration: -1, Outputs: t.TempDir()}})
		job.Members.Program.Health, job.Members.Program.Collect = nil, []string{"*.pt"}
		w.apply(groups{"job": job})
		w.awaitStart("train", 1, time.Hour)
		time.Sleep(115 * time.Second)
		store.isBroken.Store(true)
		time.Sleep(30 * time.Second)
		t.Log("the service ends with:", w.Stop())
		require.NotZero(t, store.refusals.Load())
		store.isBroken.Store(false)
		w.Stop = func() error { return nil }
		w.Start()
		require.Contains(t, members.ResultOf(w.wait(), "job").Missing, "*.pt")
	})
}

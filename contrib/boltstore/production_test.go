// This file holds and tests the configuration that docs/production.md shows.

package boltstore_test

import (
	"context"
	"errors"
	"log/slog"
	"path/filepath"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/swactor/provisioning"
	"github.com/swactor/provisioning/contrib/boltstore"
	"github.com/swactor/provisioning/fakebackend"
	"github.com/swactor/provisioning/service"
)

func serve(ctx context.Context, backend provisioning.EffectBackend, file, image string, log *slog.Logger) error {
	store, err := boltstore.OpenWait(ctx, file) // waits until the last process has ended
	if err != nil {
		return err
	}
	defer store.Close()

	controller, err := provisioning.NewController(service.Safe(provisioning.ControllerConfig{
		Backend: backend,
		Store:   store,
		OnEvent: provisioning.LogEvents(log),
		Retry:   provisioning.RetryPolicy{DrainTimeout: 2 * time.Hour}, // longer than your longest job
		Shape: provisioning.ClusterShape{RunID: "farm", Groups: []provisioning.NodeGroupSpec{{
			GroupID: "worker",
			Count:   3,
			Shape:   provisioning.NodeShape{Image: image, InstanceType: "cx23"},
			Boot:    provisioning.BootSpec{StartSwactorCommand: "/usr/local/bin/agent"},
		}}},
	}))
	if err != nil {
		return err
	}
	runErr := controller.Run(ctx) // until ctx ends; the machines keep running

	closing, cancel := context.WithTimeout(context.Background(), 10*time.Second)
	defer cancel()
	_, err = controller.Close(closing)
	return errors.Join(runErr, err)
}

func TestProductionConfiguration(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		var failedBoots atomic.Int32
		provider := fakebackend.New(fakebackend.Config{JoinAfter: time.Minute, OnCall: func(c fakebackend.Call) fakebackend.Outcome {
			if c.Kind == provisioning.StartBootstrap && c.Spec.Shape.Image == "bad" {
				failedBoots.Add(1)
				return fakebackend.Rejected()
			}
			return c.Outcome
		}})
		go provider.Run(t.Context())
		backend := fakebackend.Checker{Drainer: fakebackend.Drainer{Backend: provider}}
		file := filepath.Join(t.TempDir(), "fleet.db")
		// deploy runs one process for three hours, and returns the machines that it leaves.
		deploy := func(image string) []provisioning.BilledSlot {
			ctx, stop := context.WithTimeout(t.Context(), 3*time.Hour)
			defer stop()
			require.NoError(t, serve(ctx, backend, file, image, slog.New(slog.DiscardHandler)))
			billed, err := provisioning.BilledInStore(t.Context(), boltstore.ReadOnly(file))
			require.NoError(t, err)
			require.Len(t, billed, 3)
			require.Equal(t, 3, provider.LiveTotal())
			return billed
		}

		first := deploy("v1")
		require.Equal(t, first, deploy("v1"), "a restart replaces nothing")

		require.Equal(t, 1, provider.KillAgent("worker-0"))
		repaired := deploy("v1")
		require.NotEqual(t, first[0], repaired[0])
		require.Equal(t, first[1:], repaired[1:])

		job, err := provider.StartJob(repaired[0].Key, 90*time.Minute)
		require.NoError(t, err)
		upgraded := deploy("v2")
		require.Equal(t, fakebackend.JobFinished, job.State())
		for _, old := range repaired {
			require.Zero(t, provider.LiveKey(old.Key))
		}

		require.Equal(t, upgraded, deploy("bad"), "a bad image replaces nothing")
		require.EqualValues(t, 3, failedBoots.Load())

		provider.Script("worker-1", provisioning.StartBootstrap, fakebackend.Repeat(12, fakebackend.Rejected())...)
		require.Equal(t, 1, provider.Kill("worker-1"))
		deploy("v2")
		starts := provider.CallTimes("worker-1", provisioning.StartBootstrap)
		require.Greater(t, starts[len(starts)-1].Sub(starts[len(starts)-2]), 15*time.Minute, "the restart delay grows")
	})
}

// This file holds and tests the configuration that docs/start.md shows.

package boltstore_test

import (
	"context"
	"errors"
	"flag"
	"io"
	"log"
	"os"
	"os/signal"
	"path/filepath"
	"sync/atomic"
	"syscall"
	"testing"
	"testing/synctest"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/swactor/provisioning"
	"github.com/swactor/provisioning/contrib/boltstore"
	"github.com/swactor/provisioning/fakebackend"
	"github.com/swactor/provisioning/service"
)

func serve(ctx context.Context, backend provisioning.EffectBackend, file, image string, claim, teardown bool) error {
	if _, err := os.Stat(file); teardown && err != nil {
		return err // a new store would have nothing to give back, and report success
	}
	store, err := boltstore.OpenWait(ctx, file) // waits until the last process has ended
	if err != nil {
		return err
	}
	defer store.Close()

	controller, err := provisioning.NewController(service.Safe(provisioning.ControllerConfig{
		Backend: backend,
		Store:   store,
		Retry:   provisioning.RetryPolicy{DrainTimeout: 2 * time.Hour}, // longer than your longest job
		Shape: provisioning.ClusterShape{Groups: []provisioning.NodeGroupSpec{{ // the first start generates the RunID
			GroupID: "worker",
			Count:   3,
			Shape:   provisioning.NodeShape{Image: image, InstanceType: "cpx22", Region: "nbg1"},
			Boot:    provisioning.BootSpec{StartSwactorCommand: "/usr/local/bin/agent"},
		}}},
	}))
	if err != nil {
		return err
	}
	if claim {
		if err := controller.Claim(ctx); err != nil {
			return err
		}
	}
	run := controller.Run // until ctx ends; the machines keep running
	if teardown {
		run = controller.Teardown // until all machines are given back
	}
	runErr := run(ctx)

	closing, cancel := context.WithTimeout(context.Background(), 10*time.Second)
	defer cancel()
	_, err = controller.Close(closing)
	return errors.Join(runErr, err)
}

func main() {
	image := flag.String("image", "debian-12", "the image of the machines")
	claim := flag.Bool("claim", false, "fleet.db has moved, and no other service has its machines")
	teardown := flag.Bool("teardown", false, "give all machines back")
	flag.Parse()

	backend, err := newBackend()
	if err != nil {
		log.Fatal(err)
	}
	ctx, stop := signal.NotifyContext(context.Background(), os.Interrupt, syscall.SIGTERM)
	defer stop()
	if err := serve(ctx, backend, "fleet.db", *image, *claim, *teardown); err != nil {
		log.Fatal(err)
	}
}

// main is only compiled. The page takes its newBackend from contrib/hetzner, which this module does not require.
var (
	_          = main
	newBackend func() (provisioning.EffectBackend, error)
)

func TestProductionConfiguration(t *testing.T) {
	defer log.SetOutput(log.Writer())
	log.SetOutput(io.Discard) // service.Safe logs every event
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
			require.NoError(t, serve(ctx, backend, file, image, false, false))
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

		moved := filepath.Join(t.TempDir(), "fleet.db")
		require.NoError(t, os.Rename(file, moved))
		file = moved
		require.ErrorIs(t, serve(t.Context(), backend, file, "v2", false, true), provisioning.ErrUnclaimed)
		require.Equal(t, 3, provider.LiveTotal())
		require.NoError(t, serve(t.Context(), backend, file, "v2", true, true))
		require.Zero(t, provider.LiveTotal())

		require.NoError(t, os.Remove(file))
		require.ErrorIs(t, serve(t.Context(), backend, file, "v2", false, true), os.ErrNotExist)
		require.NotEqual(t, first[0].Key.Run, deploy("v1")[0].Key.Run, "each new store gets a run of its own")
	})
}

package main

import (
	"context"
	"io"
	"log"
	"os"
	"testing"
	"testing/synctest"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/swactor/provisioning"
	"github.com/swactor/provisioning/fakebackend"
)

func TestMain(m *testing.M) {
	log.SetOutput(io.Discard)
	os.Exit(m.Run())
}

func TestProgramEnds(t *testing.T) {
	synctest.Test(t, func(*testing.T) { main() }) // log.Fatal would end the test
}

func TestHostRetriesDeploysAndGivesBack(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		provider := fakebackend.New(fakebackend.Config{JoinAfter: time.Minute})
		provider.Script("worker-0", provisioning.CreateLease, fakebackend.DoneAmbiguous()) // only the timer repeats it
		go provider.Run(t.Context())
		ctx, stop := context.WithCancel(t.Context())
		defer stop()
		updates, ended := make(chan provisioning.ClusterShape), make(chan error, 1)
		go func() { ended <- host(ctx, fakebackend.Drainer{Backend: provider}, workers("v1"), updates) }()

		time.Sleep(2 * time.Minute)
		require.Equal(t, 2, provider.Calls("worker-0", provisioning.CreateLease))
		require.Equal(t, 1, provider.Created("worker-0"))
		job, err := provider.StartJob(provider.Machines()[0].Key, 10*time.Minute)
		require.NoError(t, err)

		invalid := workers("v2")
		invalid.Groups[0].Count = -1
		updates <- invalid
		updates <- workers("v2")
		time.Sleep(20 * time.Minute)
		require.Equal(t, fakebackend.JobFinished, job.State())
		require.Equal(t, []int{2, 2, 2}, []int{provider.Created("worker-0"), provider.Created("worker-1"), provider.LiveTotal()})

		job, err = provider.StartJob(provider.Machines()[0].Key, 10*time.Minute)
		require.NoError(t, err)
		stop()
		require.NoError(t, <-ended)
		require.Equal(t, fakebackend.JobFinished, job.State())
		require.Zero(t, provider.LiveTotal())
	})
}

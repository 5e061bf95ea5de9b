package fakebackend_test

import (
	"context"
	"fmt"
	"testing"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/swactor/provisioning"
	"github.com/swactor/provisioning/fakebackend"
)

// A job of two hours outlasts a DrainTimeout of one.
func ExampleBackend_StartJob() {
	fake := fakebackend.New(fakebackend.Config{})
	work := fake.NewWork()
	controller, err := provisioning.NewController(provisioning.ControllerConfig{
		Shape:   provisioning.ClusterShape{Groups: []provisioning.NodeGroupSpec{{GroupID: "w", Count: 2}}},
		Backend: fakebackend.Drainer{Backend: fake}, Go: work.Go, Clock: work.Clock(nil),
		Retry: provisioning.RetryPolicy{DrainTimeout: time.Hour},
	})
	if err != nil {
		panic(err)
	}
	ctx, stop := context.WithCancel(context.Background())
	fake.At(fake.Now().Add(time.Minute), stop)
	if err := controller.Run(ctx); err != nil {
		panic(err)
	}

	for i, d := range []time.Duration{20 * time.Minute, 2 * time.Hour} {
		if _, err := fake.StartJob(fake.Machines()[i].Key, d); err != nil {
			panic(err)
		}
	}
	if err := controller.Teardown(context.Background()); err != nil {
		panic(err)
	}
	for _, job := range fake.Jobs(fakebackend.JobKilled) {
		fmt.Println("killed a job on", job.Key().Node)
	}
	// Output: killed a job on w-1
}

// jobHost is a machine whose agent joins after a minute.
type jobHost struct {
	fakebackend.Drainer
	t     *testing.T
	key   provisioning.ExternalKey
	lease provisioning.ProviderLeaseID
}

func newJobHost(t *testing.T) jobHost {
	fake, key := fakebackend.New(fakebackend.Config{JoinAfter: time.Minute}), provisioning.ExternalKey{Run: "r", Node: "w-0", Attempt: 1}
	m := fake.Add(key)
	_, err := fake.StartBootstrap(t.Context(), provisioning.StartBootstrapRequest{Key: key, Lease: m.Lease, Endpoint: m.Endpoint})
	require.NoError(t, err)
	return jobHost{fakebackend.Drainer{Backend: fake}, t, key, m.Lease}
}

func (h jobHost) wait(d time.Duration) { h.AdvanceTo(h.Now().Add(d)) }

func (h jobHost) drain() error {
	return h.DrainNode(h.t.Context(), provisioning.DrainNodeRequest{Key: h.key, Lease: h.lease})
}

func (h jobHost) destroy() {
	require.NoError(h.t, h.DestroyLease(h.t.Context(), provisioning.DestroyLeaseRequest{Key: h.key, Lease: h.lease}))
}

func (h jobHost) cancel() {
	require.NoError(h.t, h.CancelBootstrap(h.t.Context(), provisioning.CancelBootstrapRequest{Key: h.key, Session: h.SessionID(h.key)}))
}

func TestJobKeepsItsFirstEnd(t *testing.T) {
	for name, c := range map[string]struct {
		end  func(jobHost)
		want fakebackend.JobState
	}{
		"time":    {func(h jobHost) { h.wait(time.Hour) }, fakebackend.JobFinished},
		"destroy": {jobHost.destroy, fakebackend.JobKilled},
		"cancel":  {jobHost.cancel, fakebackend.JobKilled},
		"death":   {func(h jobHost) { h.Kill("w-0") }, fakebackend.JobLost},
		"removal": {func(h jobHost) { h.Remove("w-0") }, fakebackend.JobLost},
	} {
		t.Run(name, func(t *testing.T) {
			h := newJobHost(t)
			h.wait(time.Minute)
			job, err := h.StartJob(h.key, time.Hour)
			require.NoError(t, err)
			require.Equal(t, fakebackend.JobRunning, job.State())
			c.end(h)
			require.Equal(t, c.want, job.State())
			<-job.Done()

			h.destroy()
			job.Finish()
			require.Equal(t, []*fakebackend.Job{job}, h.Jobs(c.want))
			_, err = h.StartJob(h.key, time.Hour)
			require.ErrorIs(t, err, fakebackend.ErrNoAgent)
		})
	}
}

func TestAgentTakesJobsFromJoinToDrain(t *testing.T) {
	h := newJobHost(t)
	for _, key := range []provisioning.ExternalKey{h.key, {}} {
		_, err := h.StartJob(key, 0)
		require.ErrorIs(t, err, fakebackend.ErrNoAgent)
	}
	h.wait(time.Minute)
	h.Script("w-0", provisioning.DrainNode, fakebackend.Ambiguous())
	require.ErrorIs(t, h.drain(), provisioning.ErrAmbiguous)
	job, err := h.StartJob(h.key, 0)
	require.NoError(t, err, "that drain did not arrive")

	h.wait(24 * time.Hour)
	require.ErrorIs(t, h.drain(), provisioning.ErrStillWorking)
	_, err = h.StartJob(h.key, 0)
	require.ErrorIs(t, err, fakebackend.ErrDraining)
	job.Finish()
	require.NoError(t, h.drain())
}

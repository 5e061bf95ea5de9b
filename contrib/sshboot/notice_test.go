package sshboot

import (
	"context"
	"testing"
	"testing/synctest"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/swactor/provisioning"
)

// announcer is a provider that only knows when its leases end.
type announcer struct {
	Provider
	ends leaseEnds
}

func (a announcer) LeaseEnds(context.Context, []Attempt) (leaseEnds, error) { return a.ends, nil }

// A backend outlives its controller if the process loses the run and wins it again. The
// notice may have come in between (B12).
func TestNoticeReachesEachSinkOnce(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		b, err := New(announcer{ends: leaseEnds{"7": time.Now().Add(time.Hour)}}, Config{Secret: make(Secret, minSecret)})
		require.NoError(t, err)
		defer b.Close()
		for controller := range 2 {
			seen := make(chan provisioning.ObservationKind, 10)
			sink := provisioning.BootstrapSink{Deliver: func(o provisioning.Observation) { seen <- o.Kind }}
			require.NoError(t, b.Follow(t.Context(), provisioning.FollowRequest{Lease: "7", Sink: sink}))
			time.Sleep(time.Minute)
			require.Len(t, seen, 1, "controller %d", controller)
			require.Equal(t, provisioning.LeaseEnds, <-seen)
		}
	})
}

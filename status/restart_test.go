package status

import (
	"context"
	"testing"
	"testing/synctest"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/swactor/provisioning"
	"github.com/swactor/provisioning/fakebackend"
)

// slowDrains is a backend whose drains answer only when their calls are canceled.
type slowDrains struct{ *fakebackend.Backend }

func (slowDrains) DrainNode(ctx context.Context, _ provisioning.DrainNodeRequest) error {
	<-ctx.Done()
	return ctx.Err()
}

func TestACallThatARestartInterruptsIsNoFailure(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		cloud := fakebackend.New(fakebackend.Config{})
		defer cloud.Close()
		store := new(fakebackend.Store)
		start := func() *fleet {
			c, err := provisioning.NewController(provisioning.ControllerConfig{Backend: slowDrains{cloud}, Store: store,
				Shape: provisioning.ClusterShape{RunID: "run", Groups: []provisioning.NodeGroupSpec{group("w", 2)}}})
			require.NoError(t, err)
			f := &fleet{cluster: &cluster{t: t, fake: cloud, Controller: c}, page: HandlerWith(c, Retire)}
			go c.Run(t.Context()) // Close ends it
			return f
		}
		stop := func(f *fleet) {
			_, err := f.Close(t.Context())
			require.NoError(t, err)
		}
		f := start()
		elapse(5 * time.Minute)
		f.post("/retire?id=w-0")
		elapse(time.Second)
		stop(f)

		f = start()
		defer stop(f)
		for range 10 {
			elapse(time.Second)
			slot := get[struct{ State, Summary string }](f, "/slot.json?id=w-0")
			require.Equal(t, "draining", slot.State)
			require.NotRegexp(t, "failure|canceled|cannot", slot.Summary)
			require.Zero(t, f.badge().Urgency)
		}
	})
}

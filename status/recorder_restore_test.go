package status

import (
	"fmt"
	"net/http"
	"strings"
	"testing"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/swactor/provisioning"
	"github.com/swactor/provisioning/fakebackend"
	"github.com/swactor/provisioning/internal/core"
)

// deploy ends the process, and starts another one on its store ten minutes later.
func (f *fleet) deploy() (next *fleet, stop func()) {
	_, err := f.Close(f.t.Context())
	require.NoError(f.t, err)
	elapse(10 * time.Minute)
	c, err := provisioning.NewController(provisioning.ControllerConfig{Backend: fakebackend.Drainer{Backend: f.fake}, Store: &f.store})
	require.NoError(f.t, err)
	next = &fleet{cluster: &cluster{Controller: c, t: f.t, fake: f.fake}, page: Handler(c)}
	return next, next.run()
}

func TestPageAfterADeploy(t *testing.T) {
	withFleet(t, func(t *testing.T, f *fleet) {
		began := time.Now().Add(-time.Hour)
		f.update(func(g *provisioning.NodeGroupSpec) { g.Shape.Image = "bad" })
		f.startJob("w-1")
		require.Equal(t, http.StatusNoContent, f.post("/replace?id=w-1"))
		elapse(5 * time.Minute)
		before, counted := read(t, f.page).Events, countsOf(core.WorkingStatus(f.Controller))

		f, stop := f.deploy()
		defer stop()
		since := time.Now()
		elapse(time.Minute)
		after := read(t, f.page)
		require.WithinDuration(t, since, get[struct{ Since time.Time }](f, "/status.json").Since, 0)
		stamp := func(e event) string { return fmt.Sprint(e.At.Sub(began), " ", strings.Fields(e.Text)[0]) }
		var happened, kinds []string
		for _, e := range before {
			happened = append(happened, stamp(e))
		}
		for _, e := range after.Events {
			require.True(t, e.Restored, e.Text)
			require.Contains(t, happened, stamp(e))
			kinds = append(kinds, strings.Fields(e.Text)[0])
		}
		require.Subset(t, kinds, []string{"Ready", "AttemptFailed", "Deleting"})
		require.Equal(t, []point{{since.UnixMilli() + 1000, counted[0], counted[1], counted[2], counted[3]}}, after.History, "a deploy is no outage")
	})
}

func TestSlotKeepsItsLastFailure(t *testing.T) {
	withFleet(t, func(t *testing.T, f *fleet) {
		output := "panic: no GPU\n" + strings.Repeat("frame\n", 100) + "bottom"
		f.do("pause", "")
		require.True(t, f.Lost(f.key("w-2").Token(), output))
		elapse(time.Minute)
		require.Contains(t, get[slotView](f, "/slot.json?id=w-2").Failure, output)
		f.do("resume", "")

		f, stop := f.deploy()
		defer stop()
		elapse(time.Minute)
		slot := get[slotView](f, "/slot.json?id=w-2")
		require.Equal(t, ready, slot.State)
		require.Contains(t, slot.Failure, "panic: no GPU")
		require.NotContains(t, slot.Failure, "bottom")
		require.Equal(t, "w-2", f.find("panic gpu"))
		require.Empty(t, f.find("bottom"))
		require.Len(t, read(t, f.page).History, 1, "a deploy is no outage")
	})
}

// This file lets the network of the service come back for a moment in the middle of an outage.

package fleet

import (
	"fmt"
	"testing"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/swactor/provisioning/internal/test/clusterworld"
	"github.com/swactor/provisioning/internal/test/verify"
)

// blip lets all machines reach the service for a while, and then cuts them off again.
func (w world) blip(length time.Duration) {
	w.Cut(nil)
	time.Sleep(length)
	w.cutAll()
}

// A customer creates a cluster during the cut. Its machine gets through in a blip, while some of the old ones do not.
func TestNoBlipCostsAMachine(t *testing.T) {
	verify.Slow(t)
	lengths := []int{3, 9, 25, 60}
	if verify.Full() {
		lengths = []int{1, 2, 3, 4, 6, 9, 12, 14, 20, 25, 31, 35, 40, 45, 50, 55, 60}
	}
	for _, interval := range []time.Duration{10 * time.Second, 30 * time.Second} {
		for _, seconds := range lengths {
			t.Run(fmt.Sprintf("%ds with reports every %v", seconds, interval), func(t *testing.T) {
				defer func(was time.Duration) { clusterworld.Home.Interval = was }(clusterworld.Home.Interval)
				clusterworld.Home.Interval = interval
				play(t, func(t *testing.T, w world) {
					log := w.startWithGrace(time.Hour, 0)
					for _, name := range numbered(5) {
						require.NoError(t, w.Put(name, web(1)))
						time.Sleep(7 * time.Second) // so that their reports are out of step
					}
					time.Sleep(2 * time.Minute)
					working := w.cutAll()
					time.Sleep(4 * time.Minute)
					require.NoError(t, w.Put("newcomer", web(1)))
					for _, pause := range []time.Duration{8 * time.Minute, 47 * time.Second, 53 * time.Second, 4 * time.Minute} {
						time.Sleep(pause)
						w.blip(time.Duration(seconds) * time.Second)
					}
					time.Sleep(11 * time.Minute)
					require.Zero(t, log.count("the outage of the network is over"))

					w.Cut(nil)
					time.Sleep(4 * time.Minute)
					require.Equal(t, len(working), w.survivors(working))
					require.Equal(t, 1, log.count("the outage of the network is over"))
				})
			})
		}
	}
}

// The zone is dead, and an operator follows docs/manager.md to end the wait.
func TestAProbeMayBeDeletedOnceTheRepairsHaveBegun(t *testing.T) {
	play(t, func(t *testing.T, w world) {
		w.startWithGrace(time.Hour, 4)
		names := numbered(4)
		frozen := w.freeze(names...)
		time.Sleep(4 * time.Minute)
		w.reach(web(1), "probe")
		within(t, 10*time.Minute, "the first repair", func() bool { return w.countUp(frozen, names...) > 0 })
		w.remove("probe")
		within(t, 5*time.Minute, "the other repairs", func() bool { return w.countUp(frozen, names...) == 4 })
	})
}

package reserve_test

import (
	"slices"
	"testing"
	"testing/synctest"
	"time"

	"github.com/stretchr/testify/assert"
	"github.com/stretchr/testify/require"

	"github.com/swactor/provisioning/internal/test/jobworld"
)

// If the machines tried their agents one after the other, the last of 20 would run for 100 minutes.
func TestMachinesWaitForOnlyOneTrialOfTheirAgent(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		w := newWorld(t, settings{scaler: true, max: 5, reserve: 5}, 1)
		w.Group.Rollout.Surge, w.Group.Rollout.MaxUnavailable = 0, 5
		w.restart()
		time.Sleep(10 * time.Minute)
		w.deploy("mute")
		time.Sleep(3 * time.Minute)
		first, _ := w.census()
		count := func(is func(*jobworld.Host) bool) int {
			return jobworld.Read(w.World, func() int { return len(first) - len(slices.DeleteFunc(slices.Clone(first), is)) })
		}
		require.Len(t, first, 5)
		require.Equal(t, 1, count(func(h *jobworld.Host) bool { return h.Started }), "machines that are enrolled at once")
		time.Sleep(12 * time.Minute)
		assert.Equal(t, 5, count(func(h *jobworld.Host) bool { return !h.GoneAt.IsZero() }), "machines that were given up")
		w.tearDown()
	})
}

package basics_test

import (
	"testing"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/swactor/provisioning"
)

// A slot whose machines die young waits longer and longer, and a new spec ends that wait. In a
// rollout with a surge, the slot gets the new spec only once the last outdated node is taken
// down, which is after its own step in that pass.
func TestNewSpecShortensTheRestartDelayInARollout(t *testing.T) {
	g := workers(1, 2, "v1").Groups[0]
	g.Rollout = provisioning.Rollout{MaxUnavailable: 2, Surge: 1}
	retry := provisioning.RetryPolicy{InitialDelay: time.Second, MaxDelay: time.Second, MaxRestartDelay: time.Hour, Jitter: -1}
	w := newSteppedWorld(t, provisioning.Config{Retry: retry}, g)
	wait := func() time.Duration {
		n, _ := w.driver.Node("worker-0")
		return n.Retry.RestartAt.Sub(w.fake.Now())
	}
	for range 7 {
		w.converge()
		n, _ := w.driver.Node("worker-0")
		w.driver.Deliver(provisioning.Observation{Kind: provisioning.NodeLost, Node: "worker-0", Attempt: n.Attempt})
		w.drive()
	}
	require.Greater(t, wait(), time.Minute)

	g.Shape.Image = "v2"
	w.update(g)
	w.drive()
	require.Equal(t, retry.MaxDelay, wait())
}

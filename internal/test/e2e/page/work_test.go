//go:build chromium

package page

import (
	"errors"
	"net/http"
	"sync/atomic"
	"testing"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/swactor/provisioning"
	"github.com/swactor/provisioning/fakebackend"
	"github.com/swactor/provisioning/internal/test/e2e/page/browser"
	"github.com/swactor/provisioning/metrics"
	"github.com/swactor/provisioning/pool"
	"github.com/swactor/provisioning/status"
)

// An operator finds a job in a pool that is at its spending cap, and ends it.
func TestPageShowsTheWorkOfAPool(t *testing.T) {
	const markup = `<img src=x onerror="alert(1)">`
	jobs, err := pool.New(pool.Config{Group: "batch", Max: 6, JobsPerMachine: 2, Warm: 6, MaxJobTime: time.Hour})
	require.NoError(t, err)
	fake, g := fakebackend.New(fakebackend.Config{}), group("batch", 0)
	g.Capacity.Alternatives = []provisioning.Alternative{{Name: "on-demand", PricePerHour: 1}}
	_, server := startWith(t, fake, allActions, jobs.Configure(provisioning.ControllerConfig{Backend: fake,
		Shape: provisioning.ClusterShape{RunID: "test", MaxSpendPerHour: 3, Groups: []provisioning.NodeGroupSpec{g}}}))
	acquire := func(names ...string) (last *pool.Claim) {
		for _, name := range names {
			last, err = jobs.Acquire(t.Context(), name)
			require.NoError(t, err)
		}
		return last
	}
	claim := acquire(markup, "build-17")
	b := browser.Open(t, server.URL)
	b.Sees(cells(".busy") + " === 1 && " + cells(".idle") + " === 2")
	b.Picture("pool-idle")

	acquire("a", "b", "c", "d")
	go jobs.Acquire(t.Context(), "release "+markup)
	shows(b, "attention", `Job "release <img`)
	shows(b, "attention", "(cap)")
	shows(b, "groups", "3 busy, 0 idle, 0 starting, 3 at the cap; the maximum is 6")
	require.NotContains(t, b.Text("byId('groups').innerText"), "mean wait")
	find(b, "build-17", string(claim.Key.Node))
	shows(b, "slot-jobs", markup)
	shows(b, "matches", markup)
	b.Picture("pool-cap")

	act(b, "retire", "It waits for 2 jobs.")
	propose(b, "end-drain", "It ends 2 jobs.")
	shows(b, "doomed", markup+", build-17")
	require.Equal(t, "0", b.Text("document.images.length"))
	b.Resize(390, 800)
	b.Sees("document.documentElement.scrollWidth <= innerWidth")
	b.Picture("pool-preview")
	confirm(b)
	<-claim.Context().Done()
}

// A page shows why its process stands by, also after a reload, and recovers.
func TestPageShowsTheReasonOfAStandby(t *testing.T) {
	var monitor metrics.Monitor
	var standsBy atomic.Bool
	_, server := start(t, fakebackend.New(fakebackend.Config{}), func(c *provisioning.Controller) http.Handler {
		page, standby := status.Handler(c), status.StandbyHandler(monitor.Status)
		return http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
			if standsBy.Load() {
				standby.ServeHTTP(w, r)
			} else {
				page.ServeHTTP(w, r)
			}
		})
	}, group("w", 1))
	b := browser.Open(t, server.URL)
	shows(b, "attention", "Nothing")

	monitor.StandBy(errors.New("connection refused"))
	standsBy.Store(true)
	shows(b, "lost", "cannot use the store: connection refused")
	require.NotContains(t, b.Text("document.body.innerText"), "Nothing")
	b.Go(server.URL)
	shows(b, "lost", "cannot use the store: connection refused")

	standsBy.Store(false)
	b.Sees(stateIs + "'converged' && byId('lost').hidden")
	shows(b, "groups", "1 of 1 ready")
}

// An operator tells the machines of a reserve from idle ones, and finds them.
func TestPageShowsAReserve(t *testing.T) {
	jobs, err := pool.New(pool.Config{Group: "ci", Max: 8, Warm: 2, Reserve: 4, MaxJobTime: time.Hour})
	require.NoError(t, err)
	fake := fakebackend.New(fakebackend.Config{})
	_, server := startWith(t, fake, allActions, jobs.Configure(provisioning.ControllerConfig{
		Backend: fakebackend.Stopper{Checker: fakebackend.Checker{Drainer: fakebackend.Drainer{Backend: fake}}},
		Shape:   provisioning.ClusterShape{RunID: "test", Groups: []provisioning.NodeGroupSpec{group("ci", 0)}}}))
	b := browser.Open(t, server.URL)
	b.Sees(cells(".stopped") + " === 4 && " + cells(".idle") + " === 2 && " + cells(".no-agent") + " === 0")
	shows(b, "groups", "0 busy, 2 idle, 0 starting, 4 stopped; the maximum is 8, the warm size is 2, the reserve is 4.")
	shows(b, "legend", "stopped 4")
	shows(b, "attention", "Nothing")

	b.Go(server.URL + "/?q=stopped")
	shows(b, "found", "4 found")
	shows(b, "matches", "ready, stopped")
	b.Picture("pool-reserve")
}

//go:build chromium

package page

import (
	"fmt"
	"strings"
	"testing"

	"github.com/stretchr/testify/require"

	"github.com/swactor/provisioning"
	"github.com/swactor/provisioning/fakebackend"
	"github.com/swactor/provisioning/internal/test/e2e/page/browser"
)

// An agent crashes, and the service is deployed. An operator finds the reason, and
// considers a rollback at the spending cap.
func TestPageAfterADeploy(t *testing.T) {
	const output = "the agent ended with status 2: panic: no <b>GPU</b>\n\tmain.go:12\n\tproc.go:283"
	for _, size := range []int{10, 2000} {
		t.Run(fmt.Sprint(size), func(t *testing.T) {
			fake, worker := fakebackend.New(fakebackend.Config{}), group("worker", size)
			worker.Rollout = provisioning.Rollout{Surge: provisioning.Percent(10), HaltAfter: 3}
			worker.Capacity.Alternatives = []provisioning.Alternative{{Name: "on-demand", PricePerHour: 1}}
			config := provisioning.ControllerConfig{Backend: fake, Store: new(fakebackend.Store),
				Shape: provisioning.ClusterShape{RunID: "test", Groups: []provisioning.NodeGroupSpec{worker}}}
			old, server := startWith(t, fake, allActions, config)
			require.NoError(t, old.WaitConverged(t.Context(), 0))
			require.NoError(t, old.Update(t.Context(), func(s *provisioning.ClusterShape) { s.Group("worker").Shape.Image = "worker:v2" }))
			require.NoError(t, old.WaitConverged(t.Context(), 0))
			require.NoError(t, old.Update(t.Context(), func(s *provisioning.ClusterShape) { s.MaxSpendPerHour = float64(size) }))
			fake.Script("worker-3", provisioning.StartBootstrap, fakebackend.Repeat(2, fakebackend.NoJoin())...)
			lose(t, old, "worker-3", output)
			b := browser.Open(t, server.URL)
			shows(b, "attention", "1 booting")
			_, err := old.Close(t.Context())
			require.NoError(t, err)

			_, server = startWith(t, fake, allActions, config)
			for _, width := range []int64{1280, 390} {
				picture := func(name string) {
					b.Sees("document.documentElement.scrollWidth <= innerWidth")
					b.Picture(fmt.Sprint(name, "-", size, "-", width))
				}
				b.Resize(width, 800)
				b.Go(server.URL)
				shows(b, "since", "when this process began to watch")
				shows(b, "restored", "Ready worker-")
				find(b, "panic", "worker-3")
				shows(b, "failure-text", output)
				shows(b, "failure-help", "keepFailedSeconds")
				require.Equal(t, 1, strings.Count(b.Text("byId('slot').innerText"), "panic"))
				picture("failure")
				propose(b, "roll-back", "the replacements wait")
				picture("cap")
			}
		})
	}
}

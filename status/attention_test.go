package status

import (
	"errors"
	"net/http"
	"strings"
	"testing"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/swactor/provisioning"
	"github.com/swactor/provisioning/internal/conditions/notices"
)

func (f *fleet) attention() string {
	var lines []string
	for _, c := range read(f.t, f.page).Attention {
		lines = append(lines, c.Text)
	}
	return strings.Join(lines, "\n")
}

func TestAttentionSaysWhatARolloutWaitsFor(t *testing.T) {
	withFleet(t, func(t *testing.T, f *fleet) {
		f.startJob("w-1")
		require.Equal(t, http.StatusNoContent, f.post("/retire?id=w-1"))
		elapse(5 * time.Minute)
		f.update(func(g *provisioning.NodeGroupSpec) { g.Shape.Image = "bad" })
		require.Contains(t, f.attention(), "The rollout of w waits for w-1 (draining)")
		elapse(28 * time.Hour) // The job has a day.
		require.Contains(t, f.attention(), `halted. Its image is "bad"`)
		f.update(func(g *provisioning.NodeGroupSpec) { g.Shape.Image, g.Rollout.MinReadySeconds = "v2", 1000 })
		require.Contains(t, f.attention(), "waits until its new nodes count as up")
	})
}

func TestFailingListsNeedAttention(t *testing.T) {
	withFleet(t, func(t *testing.T, f *fleet) {
		f.fake.FailLists(errors.New("token expired"))
		elapse(time.Hour)
		require.Contains(t, f.attention(), "token expired")
		f.fake.FailLists(nil)
		elapse(10 * time.Minute)
		require.Empty(t, f.attention())
	})
}

func TestSuspectedNodeIsListedOnce(t *testing.T) {
	withFleet(t, func(t *testing.T, f *fleet) {
		f.Deliver(provisioning.Observation{Kind: provisioning.NodeSuspected, Node: "w-2", Attempt: f.key("w-2").Attempt, Reason: "silent"})
		elapse(time.Second)
		require.Len(t, read(t, f.page).Attention, 1)
	})
}

func TestStalledRolloutSaysWhatToChange(t *testing.T) {
	withConfig(t, func() provisioning.ControllerConfig {
		g := group("w", 2)
		g.Rollout.Surge, g.Capacity.Alternatives = 1, []provisioning.Alternative{{Name: "on-demand", PricePerHour: 1}}
		return provisioning.ControllerConfig{Shape: provisioning.ClusterShape{MaxSpendPerHour: 2, Groups: []provisioning.NodeGroupSpec{g}}}
	}, func(t *testing.T, f *fleet) {
		elapse(time.Hour)
		f.update(func(g *provisioning.NodeGroupSpec) { g.Shape.Image = "v2" })
		stalled := f.Status().Groups[0].Stalled
		require.Contains(t, stalled, "rollout.maxUnavailable")
		require.Contains(t, read(t, f.page).Attention, concern{Urgency: 1, Text: "The rollout of w is stalled: " + stalled})
	})
}

func TestALongSentenceHasItsWholeRuleOrNone(t *testing.T) {
	withFleet(t, func(t *testing.T, f *fleet) {
		f.startJob("w-1")
		require.Equal(t, http.StatusNoContent, f.post("/retire?id=w-1"))
		elapse(time.Minute)
		e, text := f.Slots()[1], ""
		for length := range maxText {
			e.Failures, e.LastError = 1, strings.Repeat("x", length)
			all := notices.Choose(&notices.Facts{Status: f.Status(), Cluster: provisioning.ClusterExplanation{Rules: []provisioning.Explanation{e}},
				StateOf: func(*provisioning.Explanation) string { return "draining" }}).Lines
			text = all[len(all)-1].Text
			require.Equal(t, strings.Count(text, "["), strings.Count(text, "]"), text)
		}
		require.Contains(t, text, "…")
	})
}

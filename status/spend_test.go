package status

import (
	"net/http"
	"testing"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/swactor/provisioning"
	"github.com/swactor/provisioning/internal/conditions/notices"
)

func (f *fleet) setCap(amount float64) {
	require.NoError(f.t, f.Update(f.t.Context(), func(s *provisioning.ClusterShape) { s.MaxSpendPerHour = amount }))
	elapse(time.Minute)
}

func TestMachinesAddUpDuringRollouts(t *testing.T) {
	withFleet(t, func(t *testing.T, f *fleet) {
		f.update(func(g *provisioning.NodeGroupSpec) { g.Rollout.MinReadySeconds = 1000 })
		for _, step := range []struct {
			image string
			list  []provisioning.Alternative
			want  map[string]int
		}{
			{"v1", offers("small"), map[string]int{"": 4, "small": 1}},
			{"v2", offers("small"), map[string]int{"": 0, "small": 5}},
			{"bad", offers("small"), map[string]int{"": 0, "small": 4}},
			{"v2", offers("large"), map[string]int{"": 0, "small": 4, "large": 1}},
			{"v2", nil, map[string]int{"": 1, "large": 4}},
		} {
			f.update(func(g *provisioning.NodeGroupSpec) { g.Shape.Image, g.Capacity.Alternatives = step.image, step.list })
			s, priced := f.Status(), 0
			got := map[string]int{"": get[struct{ Unlisted map[string]int }](f, "/status.json").Unlisted["w"]}
			for _, a := range s.Alternatives {
				got[a.Name], priced = a.Machines, priced+a.Machines
			}
			require.Equal(t, step.want, got)
			require.Equal(t, f.fake.LiveTotal(), priced+s.Unpriced)
			require.Equal(t, 0.25*float64(priced), s.SpendPerHour)
			require.Len(t, get[[]provisioning.BilledSlot](f, "/billed.json"), f.fake.LiveTotal())
			elapse(3 * time.Hour)
		}
		require.Empty(t, f.Status().Alternatives)
	})
}

func TestPreviewWarnsThatARollBackWaitsAtTheCap(t *testing.T) {
	withFleet(t, func(t *testing.T, f *fleet) {
		const path = "/preview.json?action=roll-back&id=w"
		f.update(func(g *provisioning.NodeGroupSpec) { g.Capacity.Alternatives = offers("small") })
		f.setCap(1.25)
		require.Empty(t, get[preview](f, path).Warning)
		f.setCap(1)
		require.Contains(t, get[preview](f, path).Warning, "the replacements wait")
		require.Equal(t, http.StatusNoContent, f.post("/roll-back?id=w"))
		elapse(time.Hour)
		require.Equal(t, "w-0 w-1 w-2 w-3", f.find("outdated"))
		require.Equal(t, badge{"needs attention", 1}, f.badge())
		require.Contains(t, f.attention(), "waits for w-4 (at the cap)")
		f.setCap(1.25)
		require.True(t, f.Status().Converged)
	})
}

func TestPreviewWarnsOfSlotsThatTheCapLeavesEmpty(t *testing.T) {
	withFleet(t, func(t *testing.T, f *fleet) {
		f.update(func(g *provisioning.NodeGroupSpec) { g.Capacity.Alternatives = offers("small") })
		f.setCap(1.25)
		require.Empty(t, get[preview](f, "/preview.json?action=resize&id=w&count=5").Warning)
		require.Contains(t, get[preview](f, "/preview.json?action=resize&id=w&count=7").Warning, "at most 5 of the 7")
		f.update(func(g *provisioning.NodeGroupSpec) { g.Rollout = provisioning.Rollout{MaxUnavailable: 4, HaltAfter: 2} })
		f.setCap(0.75)
		require.Contains(t, get[preview](f, "/preview.json?action=roll-back&id=w").Warning, "at most 3 of the 4")
		f.do("roll-back", "id=w")
		require.Equal(t, 3, f.fake.LiveTotal())
	})
}

func TestACapBelowTheSpendNeedsAttention(t *testing.T) {
	withFleet(t, func(t *testing.T, f *fleet) {
		f.update(func(g *provisioning.NodeGroupSpec) { g.Capacity.Alternatives = offers("small") })
		f.setCap(1)
		require.Equal(t, badge{"converged", 0}, f.badge())
		f.setCap(0.75)
		require.Equal(t, badge{"needs attention", 1}, f.badge())
		line := get[struct{ Attention []notices.Line }](f, "/status.json").Attention[0]
		require.Contains(t, line.Text, "above the spending cap of 0.75")
		require.Equal(t, "RaiseCap", line.Remedies[0].Action)
	})
}

package capacity_test

import (
	"fmt"
	"testing"
	"time"

	"github.com/stretchr/testify/require"

	p "github.com/swactor/provisioning"
	"github.com/swactor/provisioning/fakebackend"
)

// Five zones, of which the first ones lack what the new spec needs.
func TestAnInvalidSpecHaltsOnlyIfAllAlternativesRefuseIt(t *testing.T) {
	for _, policy := range []p.Rollout{{Surge: 1, HaltAfter: 3}, {Surge: 3, HaltAfter: 3}, {MaxUnavailable: 1, HaltAfter: 1}} {
		for _, refusing := range []string{"a", "d", "e"} {
			t.Run(fmt.Sprintf("%+v up to %s", policy, refusing), func(t *testing.T) {
				g := group(4)
				g.Rollout, g.Capacity.ReturnAfterSeconds = policy, 0
				for rank, zone := range []string{"a", "b", "c", "d", "e"} {
					g.Capacity.Alternatives = append(g.Capacity.Alternatives, p.Alternative{Name: zone, Rank: rank, Shape: p.NodeShape{Zone: zone}})
				}
				w := newWorld(t, g)
				w.onCall = func(c fakebackend.Call) fakebackend.Outcome {
					if c.Kind == p.CreateLease && c.Spec.Shape.Image == "v2" && c.Spec.Shape.Zone <= refusing {
						return fakebackend.InvalidSpec()
					}
					return c.Outcome
				}
				w.start().run(time.Hour)
				w.edit(func(g *p.NodeGroupSpec) { g.Shape.Image = "v2" }).run(15 * time.Minute)
				status := w.c.Status()
				require.Equal(t, refusing == "e", status.Groups[0].Halted > 0, "%v", w.c.ExplainCluster())
				require.Equal(t, refusing != "e", status.Converged, "%v", w.c.ExplainCluster())
				require.Equal(t, 4, w.LiveTotal())
			})
		}
	}
}

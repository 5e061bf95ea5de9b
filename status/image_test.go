package status

import (
	"testing"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/swactor/provisioning"
)

func TestImagesOfAGroup(t *testing.T) {
	withFleet(t, func(t *testing.T, f *fleet) {
		images := func() groupImages {
			return get[struct{ Images map[string]groupImages }](f, "/status.json").Images["w"]
		}
		require.Equal(t, groupImages{{Name: "v1", Desired: true, Working: 4}}, images())

		f.update(func(g *provisioning.NodeGroupSpec) { g.Shape.Image = "bad" })
		require.Equal(t, "rollout halted", f.badge().Text)
		require.Equal(t, groupImages{{Name: "bad", Desired: true}, {Name: "v1", Fallback: true, Working: 4}}, images())

		f.update(func(g *provisioning.NodeGroupSpec) { g.Shape.Image, g.Rollout.MinReadySeconds = "v2", 1000 })
		require.Equal(t, groupImages{{Name: "v2", Desired: true, Working: 1}, {Name: "v1", Fallback: true, Working: 4}}, images())
		elapse(3 * time.Hour)
		require.Equal(t, groupImages{{Name: "v2", Desired: true, Working: 4}}, images())

		f.update(func(g *provisioning.NodeGroupSpec) {
			g.Capacity.Alternatives = []provisioning.Alternative{{Name: "x86"}, {Name: "arm", Rank: 1, Shape: provisioning.NodeShape{Image: "v2-arm"}}}
		})
		elapse(3 * time.Hour)
		require.Equal(t, groupImages{{Name: "v2", Desired: true, Working: 4}, {Name: "v2-arm", Desired: true}}, images())
	})
}

package provisioning

import (
	"testing"

	"github.com/stretchr/testify/require"
)

// If a new spec comes in the middle of a rollout, the ready nodes have two others. The fallback
// is the spec that most of them have, and not that of the first node.
func TestFallbackIsTheSpecOfMostNodes(t *testing.T) {
	shape := func(generation uint64, image string) ClusterShape {
		s := benchShape(generation, 7)
		s.Groups[0].Shape.Image, s.Groups[0].Rollout = image, Rollout{MaxUnavailable: 1}
		return s
	}
	d := climb(t, shape(1, "v1"), false)
	g := d.state.group("w")
	ready := func() (first string, counts map[string]int) {
		counts = make(map[string]int)
		for n := range g.between(0, g.end()) {
			if image := n.template.spec.Shape.Image; n.ready {
				if counts[image]++; first == "" {
					first = image
				}
			}
		}
		return first, counts
	}

	require.NoError(t, d.UpdateDesired(t.Context(), shape(2, "v2")))
	d.drive(t)
	first, counts := ready()
	for ; counts[first] > 1; first, counts = ready() {
		require.Positive(t, d.provider.calls.len(), "the first node never had a spec of its own")
		benchAnswer(d.provider.calls.take(), d.Deliver)
		d.drive(t)
	}
	require.Len(t, counts, 2)

	require.NoError(t, d.UpdateDesired(t.Context(), shape(3, "v3")))
	d.drive(t)
	require.Greater(t, counts[g.rollout.worked.spec.Shape.Image], counts[first])
}

package status

import (
	"runtime"
	"testing"

	"github.com/stretchr/testify/require"

	"github.com/swactor/provisioning"
)

// The dialog asks for a preview at each key, and a GET may come from any site.
func TestPreviewOfGrowthIsCheap(t *testing.T) {
	withConfig(t, func() provisioning.ControllerConfig {
		return provisioning.ControllerConfig{MaxNodes: 1_000_000, Shape: provisioning.ClusterShape{Groups: []provisioning.NodeGroupSpec{group("w", 3)}}}
	}, func(t *testing.T, f *fleet) {
		var before, after runtime.MemStats
		runtime.ReadMemStats(&before)
		p := get[preview](f, "/preview.json?action=resize&id=w&count=1000000")
		runtime.ReadMemStats(&after)
		require.Less(t, int((after.TotalAlloc-before.TotalAlloc)>>20), 5, "MiB for one request about 3 nodes")
		require.Zero(t, p.Destroys)
		require.Contains(t, p.Text, "from 3 to 1000000")
		require.Equal(t, 400, ask(f.page, "GET", "/preview.json?action=resize&id=w&count=1000001").Code, "above MaxNodes")

		require.Empty(t, f.do("resize", "id=w&count=20"))
		require.Equal(t, 20, f.Status().Ready)
	})
}

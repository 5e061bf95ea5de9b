package rollouts_test

import (
	"bytes"
	"testing"
	"testing/synctest"
	"time"

	"github.com/stretchr/testify/assert"
	"github.com/stretchr/testify/require"

	"github.com/swactor/provisioning"
	"github.com/swactor/provisioning/fakebackend"
)

func TestWithKeepOutdatedOnlyNewMachinesGetANewSpec(t *testing.T) {
	for _, rollout := range []provisioning.Rollout{{MaxUnavailable: provisioning.Percent(100), HaltAfter: 3}, {Surge: 1}} {
		synctest.Test(t, func(t *testing.T) {
			var journal bytes.Buffer
			cloud := fakebackend.New(fakebackend.Config{})
			c, err := provisioning.NewController(provisioning.ControllerConfig{
				Backend: cloud, Journal: &journal, KeepOutdated: []provisioning.NodeGroupID{"kept"},
				Shape: provisioning.ClusterShape{RunID: "r", Groups: []provisioning.NodeGroupSpec{
					{GroupID: "kept", Count: 2, Rollout: rollout, Shape: provisioning.NodeShape{Image: "v1"}},
					{GroupID: "rolled", Count: 2, Rollout: rollout, Shape: provisioning.NodeShape{Image: "v1"}},
				}},
			})
			require.NoError(t, err)
			go c.Run(t.Context())
			imagesLater := func() (images []string) {
				time.Sleep(time.Hour)
				for n := range c.Snapshot().All() {
					images = append(images, n.Record.Spec.Shape.Image)
				}
				return images
			}
			require.Equal(t, []string{"v1", "v1", "v1", "v1"}, imagesLater())

			require.NoError(t, c.Update(t.Context(), func(s *provisioning.ClusterShape) { s.Groups[0].Shape.Image, s.Groups[1].Shape.Image = "v2", "v2" }))
			assert.Equal(t, []string{"v1", "v1", "v2", "v2"}, imagesLater())
			_, err = c.Replace("kept-1", "it is slow")
			require.NoError(t, err)
			assert.Equal(t, []string{"v1", "v2", "v2", "v2"}, imagesLater())
			assert.Equal(t, 1, cloud.Created("kept-0"))

			_, err = c.Close(t.Context())
			require.NoError(t, err)
			_, err = provisioning.Replay(&journal, provisioning.ReplayOptions{})
			require.NoError(t, err)
		})
	}
}

package api

import (
	"context"
	"fmt"
	"log/slog"
	"slices"
	"testing"
	"time"

	"github.com/stretchr/testify/assert"
	"github.com/stretchr/testify/require"
	"github.com/swactor/provisioning"
	"github.com/swactor/provisioning/agents"
	"github.com/swactor/provisioning/fakebackend"
	"github.com/swactor/provisioning/members"
	"github.com/swactor/provisioning/pool"
	"github.com/swactor/provisioning/service"
)

type configurer = func(provisioning.ControllerConfig) provisioning.ControllerConfig

// unusedSystem is the job system of a scaler that never serves.
type unusedSystem struct{ agents.System }

func keeperOf(t *testing.T, groups ...members.Group) configurer {
	keeper, err := members.New(groups...)
	require.NoError(t, err)
	return keeper.Configure
}

func scalerOf(t *testing.T, group provisioning.NodeGroupID) configurer {
	scaler, err := agents.New(agents.Config{Group: group, System: unusedSystem{}, Max: 4, MaxJobTime: time.Hour})
	require.NoError(t, err)
	return scaler.Configure
}

// configured applies the steps to a shape with the given groups, of which only db and web have a count.
func configured(t *testing.T, groups []provisioning.NodeGroupID, steps ...configurer) (*provisioning.Controller, error) {
	config := provisioning.ControllerConfig{Backend: fakebackend.New(fakebackend.Config{}), Logger: slog.New(slog.DiscardHandler)}
	config.Shape.RunID = "run"
	for _, id := range groups {
		config.Shape.Groups = append(config.Shape.Groups, provisioning.NodeGroupSpec{GroupID: id})
		if id == "db" || id == "web" {
			config.Shape.Group(id).Count = 3
		}
	}
	for _, step := range steps {
		config = step(config)
	}
	c, err := provisioning.NewController(config)
	if err == nil {
		t.Cleanup(func() {
			_, err := c.Close(context.Background())
			assert.NoError(t, err)
		})
	}
	return c, err
}

func permutations(of []int) (all [][]int) {
	if len(of) < 2 {
		return [][]int{of}
	}
	for i, first := range of {
		for _, rest := range permutations(slices.Delete(slices.Clone(of), i, i+1)) {
			all = append(all, append([]int{first}, rest...))
		}
	}
	return all
}

func TestTheOrderOfConfigureDoesNotMatter(t *testing.T) {
	type needs = []provisioning.NodeGroupID
	groups := needs{"db", "web", "ranks", "batch", "render"}
	type outcome struct {
		shape   provisioning.ClusterShape
		tenants []string
	}
	var first *outcome
	for _, order := range permutations([]int{0, 1, 2, 3, 4}) {
		renderers, err := pool.New(pool.Config{Group: "render", Max: 2, MaxJobTime: time.Hour})
		require.NoError(t, err)
		steps := []configurer{
			keeperOf(t, members.Group{ID: "db", Membership: members.Quorum}, members.Group{ID: "batch", Needs: needs{"db"}}),
			keeperOf(t, members.Group{ID: "ranks", Membership: members.Gang, Count: 2}, members.Group{ID: "web", Needs: needs{"render"}}),
			scalerOf(t, "batch"),
			renderers.Configure,
			service.Safe,
		}
		var inOrder []configurer
		for _, i := range order {
			inOrder = append(inOrder, steps[i])
		}
		c, err := configured(t, groups, inOrder...)
		require.NoError(t, err, order)

		got := outcome{shape: c.Shape()}
		for _, id := range groups {
			got.tenants = append(got.tenants, fmt.Sprintf("%T", c.Tenant(id)))
		}
		if first == nil {
			first = &got
			assert.Zero(t, got.shape.Group("db").Rollout.Surge, "a quorum gets no surge from Safe")
			assert.EqualValues(t, 1, got.shape.Group("render").Rollout.Surge)
			assert.Equal(t, 2, got.shape.Group("ranks").Count)
		}
		require.Equal(t, *first, got, order)
	}
}

func TestAScalerCannotShareAGroupThatAKeeperSizes(t *testing.T) {
	for name, group := range map[string]members.Group{
		"gang":    {ID: "batch", Membership: members.Gang, Count: 2},
		"sidecar": {ID: "batch", Sidecar: true, Count: 1},
		"task":    {ID: "batch", Task: &members.Task{MaxDuration: time.Hour}, Count: 1},
	} {
		client := members.Group{ID: "web", Needs: []provisioning.NodeGroupID{"batch"}}
		if name == "task" { // nothing may need one
			client.Needs = nil
		}
		for _, steps := range [][]configurer{
			{keeperOf(t, group, client), scalerOf(t, "batch")},
			{scalerOf(t, "batch"), keeperOf(t, group, client)},
		} {
			_, err := configured(t, []provisioning.NodeGroupID{"web", "batch"}, steps...)
			assert.ErrorIs(t, err, provisioning.ErrInvalidConfig, name)
			assert.ErrorContains(t, err, "cannot share it", name)
		}
	}
}

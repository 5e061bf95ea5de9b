package members

import (
	"crypto/sha256"
	"fmt"
	"net/http"
	"net/http/httptest"
	"strings"
	"testing"

	"github.com/stretchr/testify/assert"
	"github.com/stretchr/testify/require"
	"github.com/swactor/provisioning"
	"github.com/swactor/provisioning/fakebackend"
)

type ids = []provisioning.NodeGroupID

func TestNewRefuses(t *testing.T) {
	for problem, groups := range map[string][]Group{
		"ID is there twice":                          {{ID: "a"}, {ID: "a"}},
		"ID must not be empty":                       {{ID: "a", Needs: ids{""}}},
		"ID gives the same variable SWACTOR_HOSTS_A": {{ID: "w", Needs: ids{"a", "A"}}},
		`Membership is "swarm"`:                      {{ID: "a", Membership: "swarm"}},
		"Count is -1":                                {{ID: "a", Membership: Gang, Count: -1}},
		"Count is only for a gang":                   {{ID: "a", Membership: Quorum, Count: 3}},
		"BilledPer is -1h":                           {{ID: "a", Membership: Gang, BilledPer: -hour}},
		"BilledPer is only for a gang":               {{ID: "a", BilledPer: hour}},
		"each other: b needs c needs b":              {{ID: "a", Needs: ids{"a", "b"}}, {ID: "b", Needs: ids{"c"}}, {ID: "c", Needs: ids{"b"}}},
	} {
		_, err := New(groups...)
		require.ErrorIs(t, err, provisioning.ErrInvalidConfig, problem)
		var refused *provisioning.SettingError
		require.ErrorAs(t, err, &refused)
		assert.Contains(t, refused.Error(), problem)
		assert.NotContains(t, err.Error(), "\n", "one fault is reported once")
	}
}

func TestTheKeeperFillsInACopy(t *testing.T) {
	k, err := New(Group{ID: "q", Membership: Quorum}, Group{ID: "g", Membership: Gang, Count: 4, Needs: ids{"head"}}, Group{ID: "head"})
	require.NoError(t, err)
	zones := provisioning.Capacity{Alternatives: []provisioning.Alternative{{Name: "a"}}}
	given := provisioning.ControllerConfig{Backend: fakebackend.New(fakebackend.Config{}), Shape: provisioning.ClusterShape{
		Groups: []provisioning.NodeGroupSpec{{GroupID: "q", Count: 3}, {GroupID: "g", Capacity: zones}, {GroupID: "head", Count: 1}},
	}}
	shapeOf := func(config provisioning.ControllerConfig) provisioning.ClusterShape {
		c, err := provisioning.NewController(config)
		require.NoError(t, err)
		defer c.Close(t.Context())
		return c.Shape()
	}
	config := k.Configure(given)
	shape := shapeOf(config)
	assert.EqualValues(t, 1, shape.Group("q").Rollout.MaxUnavailable)
	assert.EqualValues(t, 1, shape.Group("head").Rollout.MaxUnavailable)
	assert.Equal(t, provisioning.Percent(100), shape.Group("g").Rollout.MaxUnavailable)
	assert.True(t, shape.Group("g").Capacity.Together)
	assert.Equal(t, 4, shape.Group("g").Count)
	assert.Zero(t, given.Shape.Group("q").Rollout)
	assert.Zero(t, given.Shape.Group("g").Count)

	given.Shape.Group("head").Count = 0
	assert.EqualValues(t, 1, shapeOf(k.Configure(given)).Group("head").Rollout.MaxUnavailable, "its count may be raised later")

	other, err := New(Group{ID: "q"})
	require.NoError(t, err)
	_, err = provisioning.NewController(other.Configure(config))
	assert.ErrorIs(t, err, provisioning.ErrInvalidConfig, "a group has two tenants")
}

func TestSetSecretsRefusesWithoutShowingAValue(t *testing.T) {
	k, err := New(Group{ID: "w", Needs: ids{"head"}})
	require.NoError(t, err)
	assert.ErrorIs(t, k.SetSecrets("head", nil), provisioning.ErrInvalidConfig)
	for name, value := range map[string]string{"A=hidden": "", "KEY": "hidden\x00", "SWACTOR_FOUNDING": "hidden"} {
		err := k.SetSecrets("w", map[string]string{name: value})
		require.ErrorIs(t, err, provisioning.ErrInvalidConfig)
		assert.NotContains(t, err.Error(), "hidden")
	}
}

func TestHandlerRefuses(t *testing.T) {
	k, err := New(Group{ID: "w"})
	require.NoError(t, err)
	for _, c := range []struct {
		method, node, form string
		status             int
	}{
		{"POST", "w-0", "script=1", http.StatusOK},
		{"POST", "", "script=1", http.StatusUnauthorized},
		{"GET", "w-0", "", http.StatusMethodNotAllowed},
		{"POST", "other-0", "script=1", http.StatusNotFound},
		{"POST", "w-0", "exits=0&status=0&round=x", http.StatusBadRequest},
		{"POST", "w-0", "script=" + strings.Repeat("1", maxReport), http.StatusBadRequest},
		{"POST", "w-0", "exits=0&status=0&later=1", http.StatusServiceUnavailable},
	} {
		r, w := httptest.NewRequest(c.method, "/members", strings.NewReader(c.form)), httptest.NewRecorder()
		r.Header.Set("Content-Type", "application/x-www-form-urlencoded")
		k.Handler(func(*http.Request) (provisioning.ExternalKey, bool) {
			return provisioning.ExternalKey{Node: provisioning.LogicalNodeID(c.node)}, c.node != ""
		}).ServeHTTP(w, r)
		assert.Equal(t, c.status, w.Code, "%.60v", c)
	}
}

// A release that made another BootSpec from the same commands would replace all machines of its users.
func TestBootNeverChanges(t *testing.T) {
	boot := Boot(Commands{Command: []string{"run", "it's"}, Health: []string{"check", "it's"}, Change: []string{"apply"}})
	assert.Equal(t, "19dfc63d4ee84cb9", fmt.Sprintf("%.8x", sha256.Sum256(fmt.Appendf(nil, "%q %q", boot.StartSwactorCommand, boot.Args))))
}

func TestAQuorumHoldsADrainBeforeItIsServed(t *testing.T) {
	k, err := New(Group{ID: "db", Membership: Quorum})
	require.NoError(t, err)
	tenant := k.Configure(provisioning.ControllerConfig{}).Tenants["db"]
	err = tenant.DrainNode(t.Context(), provisioning.DrainNodeRequest{})
	assert.ErrorIs(t, err, provisioning.ErrDrainHeld)
}

func TestNewRefusesAStopTimeoutThatHasNoEffect(t *testing.T) {
	for _, g := range []Group{{ID: "g", Membership: Gang, StopTimeout: -second}, {ID: "q", Membership: Quorum, StopTimeout: hour}} {
		_, err := New(g)
		var refused *provisioning.SettingError
		require.ErrorAs(t, err, &refused)
		assert.Equal(t, "StopTimeout", refused.Field)
	}
}

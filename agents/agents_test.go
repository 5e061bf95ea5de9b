package agents_test

import (
	"context"
	"net/http"
	"net/http/httptest"
	"strings"
	"testing"
	"time"

	"github.com/stretchr/testify/require"

	p "github.com/swactor/provisioning"
	"github.com/swactor/provisioning/agents"
	"github.com/swactor/provisioning/internal/test/jobworld"
)

func TestInvalidConfigs(t *testing.T) {
	for field, changes := range map[string][]func(*agents.Config){
		"Group":          {func(c *agents.Config) { c.Group = "" }, func(c *agents.Config) { c.Group = "GPU_large" }, func(c *agents.Config) { c.Group = "a23456789012345678901" }},
		"System":         {func(c *agents.Config) { c.System = nil }},
		"Max":            {func(c *agents.Config) { c.Max = 0 }},
		"Warm":           {func(c *agents.Config) { c.Warm = 3 }, func(c *agents.Config) { c.Warm = -1 }},
		"JobsPerMachine": {func(c *agents.Config) { c.JobsPerMachine = -1 }, func(c *agents.Config) { c.JobsPerMachine, c.SingleUse = 2, true }},
		"MaxExits":       {func(c *agents.Config) { c.MaxExits = -2 }, func(c *agents.Config) { c.MaxExits, c.SingleUse = 1, true }},
		"MaxJobTime":     {func(c *agents.Config) { c.MaxJobTime = -1 }},
		"IdleTime":       {func(c *agents.Config) { c.IdleTime = -1 }},
		"Interval":       {func(c *agents.Config) { c.Interval = 10 }, func(c *agents.Config) { c.Interval = 61 * time.Second }},
		"OfflineTime":    {func(c *agents.Config) { c.OfflineTime = 29 * time.Second }},
	} {
		for _, change := range changes {
			config := agents.Config{Group: "w", System: &jobworld.System{}, Max: 2}
			change(&config)
			_, err := agents.New(config)
			require.ErrorIs(t, err, p.ErrInvalidConfig)
			require.ErrorContains(t, err, "agents: "+field+" is ")
		}
	}
}

func TestBadRequestsChangeNothing(t *testing.T) {
	inWorld(t, agents.Config{Max: 1, Warm: 1}, func(w *world) {
		t := w.t
		w.run(2 * time.Minute)
		key := w.Hosts[0].Key
		code := func(key p.ExternalKey, known bool, method, body string) int {
			r, answer := httptest.NewRequest(method, "/", strings.NewReader(body)), httptest.NewRecorder()
			r.Header.Set("Content-Type", "application/x-www-form-urlencoded")
			agents.Handler(func(*http.Request) (p.ExternalKey, bool) { return key, known }, w.Process().Scaler).ServeHTTP(answer, r)
			require.NotContains(t, answer.Body.String(), secret)
			return answer.Code
		}
		require.Equal(t, http.StatusUnauthorized, code(key, false, "POST", "state=waiting"))
		require.Equal(t, http.StatusMethodNotAllowed, code(key, true, "GET", ""))
		for _, body := range []string{"", "state=asleep", "state=exited", "state=exited&status=<b>", "state=running&probe=-1", "state=running&start=x", "state=running&start=1&exits=-1", "state=waiting&start=1&exits=1",
			"%", "state=running&x=" + strings.Repeat("x", 2000)} {
			require.Equal(t, http.StatusBadRequest, code(key, true, "POST", body), body)
		}
		require.Equal(t, http.StatusServiceUnavailable, code(p.ExternalKey{Run: key.Run, Node: "other-0", Attempt: 1}, true, "POST", "state=waiting"))
		require.Equal(t, http.StatusServiceUnavailable, code(p.ExternalKey{Run: "other", Node: key.Node, Attempt: key.Attempt}, true, "POST", "state=waiting"))
		require.Equal(t, http.StatusOK, code(p.ExternalKey{Run: key.Run, Node: key.Node, Attempt: key.Attempt + 1}, true, "POST", "state=waiting"))
		w.run(time.Minute)
		require.Equal(t, 1, w.stats().Idle)
		require.Equal(t, 1, w.System.Calls["enroll"])
		require.ErrorIs(t, w.Process().Scaler.SetGroup(t.Context(), w.Controller().Update, p.NodeGroupSpec{GroupID: "x"}), p.ErrUnknownGroup)
	})
}

// A service sets its groups just after Run. A probe that came in between would take the start for a failure.
func TestAGroupThatIsAboutToBeSetIsNoError(t *testing.T) {
	inWorld(t, agents.Config{Max: 1}, func(w *world) {
		t := w.t
		require.NoError(t, w.Controller().UpdateDesired(t.Context(), p.ClusterShape{Groups: []p.NodeGroupSpec{}}))
		w.start()
		w.run(2 * time.Second)
		require.NoError(t, w.stats().Err)
		w.run(time.Minute)
		require.ErrorIs(t, w.stats().Err, p.ErrUnknownGroup)

		w.start()
		w.run(2 * time.Second)
		w.setImage("v1")
		for range 30 {
			require.NoError(t, w.stats().Err)
			w.run(time.Second)
		}
	})
}

// Job systems and stores keep both, so a later release has to produce and read the same.
func TestTheFormOfNamesAndMemos(t *testing.T) {
	inWorld(t, agents.Config{Max: 1}, func(w *world) {
		t := w.t
		w.useProbe() // before the first machine, or that would be replaced
		w.submit(1, time.Minute)
		w.run(2 * time.Minute)
		memos := w.Controller().Memos("")
		require.Len(t, memos, 2)
		require.Equal(t, habitsKey, memos[0].Key)
		memos = memos[1:]
		require.Equal(t, "agents/w/w-0-1-kxzrwgdldx", memos[0].Key)
		require.JSONEq(t, `{"key":{"run":"farm","node":"w-0","attempt":1},"handed":true,"probed":true,"probeSawJob":true,"connected":true}`, string(memos[0].Value))

		require.NoError(t, w.Controller().SetMemos(t.Context(), p.Record{Key: memos[0].Key, Value: []byte("{}")}))
		w.restart()
		w.run(time.Minute)
		require.ErrorIs(t, w.stats().Err, p.ErrStoreCorrupt)
		require.Len(t, w.live(), 1)
	})
}

type badVariables struct{ agents.System }

func (badVariables) Enroll(context.Context, string) (map[string]string, error) {
	return map[string]string{"A;" + secret: secret}, nil
}

func TestVariablesThatAShellCannotTakeAreRefused(t *testing.T) {
	inWorld(t, agents.Config{Max: 1, Warm: 1}, func(w *world) {
		t := w.t
		w.Scaler.System = badVariables{w.System}
		w.restart()
		w.run(2 * time.Minute)
		require.Zero(t, w.Hosts[0].Secrets)
		require.ErrorIs(t, w.stats().Err, p.ErrRejected)
		require.NotContains(t, w.stats().Err.Error(), secret)
	})
}

// vast.ai takes 4,048 characters. The rest is for the user's command and environment.
func TestTheShimLeavesRoomInTheSmallestUserData(t *testing.T) {
	script := home.Script(p.CreateLeaseRequest{Spec: p.LogicalNodeSpec{Boot: agents.Boot("agent")}})
	require.Less(t, len(script), 3200)
}

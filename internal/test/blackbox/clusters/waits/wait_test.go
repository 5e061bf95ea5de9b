package waits

import (
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"net/http/httptest"
	"strings"
	"sync"
	"testing"
	"testing/fstest"
	"testing/synctest"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/swactor/provisioning"
	"github.com/swactor/provisioning/clusters"
	"github.com/swactor/provisioning/condition"
	"github.com/swactor/provisioning/fakebackend"
	"github.com/swactor/provisioning/members"
	"github.com/swactor/provisioning/members/memberstest"
	"github.com/swactor/provisioning/phonehome"
	"github.com/swactor/provisioning/status"
)

func TestTheProviderThrottlesEveryCreate(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		cloud := newCloud(t)
		cloud.set(rules{call: answering(provisioning.CreateLease, fakebackend.Throttled())})
		s := start(t, clusters.Config{Backend: cloud})
		s.apply(agents(10))
		c := s.after(20 * time.Minute)
		requireCause(t, c, "throttl|refuse|rate.?limit")
		require.NotContains(t, actionsOf(c), "ReadLogs", "there is no machine")
	})
}

func TestMostAgentsFailTheirCheck(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		cloud := newCloud(t)
		s := start(t, clusters.Config{Backend: cloud})
		s.reach(agents(10))
		time.Sleep(15 * time.Minute)
		cloud.set(rules{check: func(key provisioning.ExternalKey) error {
			if key.Node >= "work-8" {
				return nil
			}
			return errors.New("port 8080 is closed")
		}})
		requireCause(t, s.after(50*time.Minute), "port 8080 is closed|check|outage|seems? lost")
	})
}

// holder is a tenant that lets no machine go.
type holder struct{}

func (holder) Serve(ctx context.Context, _ *provisioning.Controller) { <-ctx.Done() }

func (holder) DrainNode(context.Context, provisioning.DrainNodeRequest) error {
	return fmt.Errorf("%w: shard 7 has no other copy", provisioning.ErrDrainHeld)
}

// A manager takes no tenants, so this test reads the condition from the page of a controller.
func TestATenantHoldsADrain(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		cloud := newCloud(t)
		shape := provisioning.ClusterShape{Groups: []provisioning.NodeGroupSpec{{GroupID: "work", Count: 3}}}
		c, err := provisioning.NewController(provisioning.ControllerConfig{Shape: shape, Backend: cloud, Logger: quiet,
			Tenants: map[provisioning.NodeGroupID]provisioning.Tenant{"work": holder{}}})
		require.NoError(t, err)
		var wg sync.WaitGroup
		wg.Go(func() { _ = c.Run(t.Context()) })
		t.Cleanup(func() { wg.Wait(); _, _ = c.Close(context.Background()) })
		page := status.Handler(c)
		time.Sleep(10 * time.Minute)
		require.NoError(t, c.Retire(t.Context(), cloud.keyOf("work-2"), "its disk is slow"))

		var shown struct {
			Badge      struct{ Text string }
			Conditions map[string]condition.Condition
		}
		for range 3 * 60 {
			time.Sleep(time.Minute)
			answer := httptest.NewRecorder()
			page.ServeHTTP(answer, httptest.NewRequest("GET", "/status.json?fresh", nil))
			shown.Conditions = nil
			require.NoError(t, json.Unmarshal(answer.Body.Bytes(), &shown))
		}
		t.Logf("the controller says: %s", c.ExplainCluster())
		t.Logf("the page says: %+v", shown)
		requireCause(t, shown.Conditions["work"], "shard 7 has no other copy")
		require.NotEqual(t, condition.Progressing, shown.Conditions["work"].State, "a hold has no deadline, so it is no advance")
		require.NotEqual(t, "converging", shown.Badge.Text)
	})
}

func TestNewMachinesCannotReachTheService(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		cloud := fakebackend.New(fakebackend.Config{DistinctAddresses: true})
		home := phonehome.Config{URL: "https://service.test/home", Secret: []byte(strings.Repeat("s", 32))}
		machines := memberstest.New(memberstest.Config{Cloud: cloud, Home: home, Exec: func(ctx context.Context, _ *memberstest.Process) int {
			<-ctx.Done()
			return 143
		}})
		t.Cleanup(machines.Close)
		backend, err := phonehome.New(machines, home)
		require.NoError(t, err)
		s := start(t, clusters.Config{Backend: backend})
		machines.Connect(s.Handler(backend))
		servers := func(count int) clusters.Group {
			g := agents(count)
			g.Members.Program = &members.Program{Commands: members.Commands{Command: []string{"serve"}}, Files: fstest.MapFS{}}
			return g
		}
		s.reach(servers(3))

		s.apply(servers(5))
		time.Sleep(10 * time.Second) // They are rented, and still boot.
		silenced := 0
		for _, m := range cloud.Machines() {
			if m.Key.Node >= "work-3" && machines.SetSilent(m.Key, true) {
				silenced++
			}
		}
		require.Equal(t, 2, silenced)
		requireCause(t, s.after(10*time.Minute), "not reported|no report|unheard|cannot reach")
	})
}

func TestADisruptionBudgetBlocksADrain(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		cloud := newCloud(t)
		s := start(t, clusters.Config{Backend: cloud})
		cluster := s.reach(agents(3))
		cloud.set(rules{drain: func(provisioning.ExternalKey) error {
			return fmt.Errorf("%w: the budget of shop/db allows no eviction", provisioning.ErrStillWorking)
		}})
		require.NoError(t, cluster.Controller.Retire(t.Context(), cloud.keyOf("work-1"), "a customer has asked"))
		c := s.after(20 * time.Minute)
		requireCause(t, c, "the budget of shop/db allows no eviction")
		require.NotEqual(t, condition.Starting, c.Reason, "nothing starts")
	})
}

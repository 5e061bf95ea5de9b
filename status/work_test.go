package status

import (
	"context"
	"errors"
	"fmt"
	"net/url"
	"strings"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/swactor/provisioning"
	"github.com/swactor/provisioning/fakebackend"
	"github.com/swactor/provisioning/pool"
)

// withConfig runs a test a minute after the start of a controller, with a page that has all actions.
func withConfig(t *testing.T, config func() provisioning.ControllerConfig, test func(t *testing.T, f *fleet)) {
	synctest.Test(t, func(t *testing.T) {
		f, c := &fleet{cluster: &cluster{t: t, fake: fakebackend.New(fakebackend.Config{})}}, config()
		c.Backend, c.Shape.RunID = f.fake, "run"
		var err error
		f.Controller, err = provisioning.NewController(c)
		require.NoError(t, err)
		f.page = HandlerWith(f.Controller, ^Actions(0))
		defer f.run()()
		elapse(time.Minute)
		test(t, f)
	})
}

// withPool runs a test with a pool for the group w. Its spending cap allows two machines.
func withPool(t *testing.T, config pool.Config, test func(t *testing.T, f *fleet, jobs *pool.Pool)) {
	var jobs *pool.Pool
	withConfig(t, func() provisioning.ControllerConfig {
		config.Group, config.MaxJobTime = "w", 2*time.Hour
		var err error
		jobs, err = pool.New(config)
		require.NoError(t, err)
		g := group("w", 0)
		g.Capacity.Alternatives = []provisioning.Alternative{{Name: "on-demand", PricePerHour: 1}}
		return jobs.Configure(provisioning.ControllerConfig{Shape: provisioning.ClusterShape{MaxSpendPerHour: 2, Groups: []provisioning.NodeGroupSpec{g}}})
	}, func(t *testing.T, f *fleet) { test(t, f, jobs) })
}

func acquire(t *testing.T, jobs *pool.Pool, name string) *pool.Claim {
	claim, err := jobs.Acquire(t.Context(), name)
	require.NoError(t, err)
	return claim
}

// found returns the slots that a search lists.
func found(f *fleet, text string) (nodes []provisioning.LogicalNodeID) {
	for _, e := range get[matches](f, "/search.json?q="+url.QueryEscape(text)).Entries {
		nodes = append(nodes, e.Node)
	}
	return nodes
}

// activities is the part of status.json that tells busy from idle machines.
type activities struct{ Activity map[string]string }

func TestBusyAndIdleMachinesDiffer(t *testing.T) {
	withPool(t, pool.Config{Max: 2, Warm: 2}, func(t *testing.T, f *fleet, jobs *pool.Pool) {
		require.Equal(t, "i2", get[activities](f, "/status.json").Activity["w"])
		claim := acquire(t, jobs, "build-17")
		elapse(time.Second)
		require.Equal(t, "bi", get[activities](f, "/status.json").Activity["w"])
		require.Equal(t, work{Activity: busy, Jobs: []string{"build-17"}}, get[work](f, "/slot.json?id=w-0"))
		require.Equal(t, work{Activity: idle}, get[work](f, "/slot.json?id=w-1"))
		require.Equal(t, []provisioning.LogicalNodeID{"w-0"}, found(f, "busy"))
		require.Equal(t, []provisioning.LogicalNodeID{"w-1"}, found(f, "idle"))
		require.Len(t, found(f, "ready"), 2)

		require.NoError(t, claim.Done(t.Context()))
		require.Empty(t, found(f, "build-17"))
	})
}

func TestSearchFindsAJobWithAnyName(t *testing.T) {
	withPool(t, pool.Config{Max: 2}, func(t *testing.T, f *fleet, jobs *pool.Pool) {
		other := acquire(t, jobs, "Nightly-tests")
		require.Equal(t, []provisioning.LogicalNodeID{other.Key.Node}, found(f, "nightly busy"))
		for _, name := range []string{"Night", "failed", "idle", "price>5", "build-2#3", "<b>a & b</b>", "сборка 7"} {
			claim := acquire(t, jobs, name)
			nodes := found(f, name)
			require.NotEmpty(t, nodes, name)
			require.Equal(t, claim.Key.Node, nodes[0], name)
			require.NoError(t, claim.Done(t.Context()))
		}
	})
}

// An operator has to know which jobs "End the drain" would kill.
func TestPreviewNamesTheJobsThatItEnds(t *testing.T) {
	withPool(t, pool.Config{Max: 1, JobsPerMachine: 20}, func(t *testing.T, f *fleet, jobs *pool.Pool) {
		var claims []*pool.Claim
		for i := range 20 {
			claims = append(claims, acquire(t, jobs, fmt.Sprint("build-", 10+i)))
		}
		p := get[preview](f, "/preview.json?action=retire&id=w-0")
		require.Equal(t, 20, p.Jobs)
		require.False(t, p.EndsJobs || p.JobsUnknown)
		require.Contains(t, p.Text, "Running jobs finish first")
		require.Len(t, p.Entries[0].Jobs, 16)
		require.Equal(t, 4, p.Entries[0].MoreJobs)
		require.NoError(t, claims[19].Done(t.Context()))
		require.Equal(t, 204, ask(f.page, "POST", "/retire?id=w-0&confirm="+p.Confirm).Code, "a drain waits for any job")
		elapse(time.Minute)
		require.Len(t, get[work](f, "/slot.json?id=w-0").Jobs, 19)

		p = get[preview](f, "/preview.json?action=end-drain&id=w-0")
		require.True(t, p.EndsJobs)
		require.Contains(t, p.Entries[0].Jobs, "build-17")
		require.NoError(t, claims[18].Done(t.Context()))
		require.Equal(t, 409, ask(f.page, "POST", "/end-drain?id=w-0&confirm="+p.Confirm).Code, "the jobs have changed")
		require.NoError(t, claims[0].Context().Err())
		f.do("end-drain", "id=w-0")
		require.ErrorIs(t, context.Cause(claims[0].Context()), pool.ErrLost)
	})
}

func TestOldestWaitingJobNeedsAttention(t *testing.T) {
	for _, c := range []struct {
		max, urgency int
		reason       string
	}{
		{2, 0, "(max): all machines are in use, and the group's maximum is 2"},
		{5, 1, "(cap): another machine would exceed the spending cap"},
	} {
		withPool(t, pool.Config{Max: c.max}, func(t *testing.T, f *fleet, jobs *pool.Pool) {
			acquire(t, jobs, "a")
			acquire(t, jobs, "b")
			arrived := time.Now()
			for _, name := range []string{"old", "new"} {
				go jobs.Acquire(t.Context(), name)
				elapse(time.Minute)
			}
			first := read(t, f.page).Attention[0]
			require.Equal(t, `Job "old" waits in w with 1 more behind it `+c.reason, first.Text)
			require.Equal(t, c.urgency, first.Urgency)
			require.WithinDuration(t, arrived, first.Since, 0)

			elapse(30 * time.Minute)
			require.Equal(t, "needs attention", get[struct{ Badge badge }](f, "/status.json").Badge.Text)
		})
	}
}

func TestAgeOfTheQueueIsNoNews(t *testing.T) {
	withPool(t, pool.Config{Max: 1}, func(t *testing.T, f *fleet, jobs *pool.Pool) {
		acquire(t, jobs, "runs")
		go jobs.Acquire(t.Context(), "waits")
		elapse(time.Minute)
		w := ask(f.page, "GET", "/status.json")
		require.Contains(t, w.Body.String(), `"queueAge":60000000000`)
		elapse(time.Second)
		require.Equal(t, 304, ask(f.page, "GET", "/status.json", "If-None-Match", w.Header().Get("ETag")).Code)
	})
}

// The page keeps 60 lines. A pool in ordinary use must not push a failure out.
func TestFailureStaysOnThePageOfABusyPool(t *testing.T) {
	withPool(t, pool.Config{Max: 5, MaxUses: 1}, func(t *testing.T, f *fleet, jobs *pool.Pool) {
		events := func() (text string) {
			for _, e := range read(t, f.page).Events {
				text += e.Text + "\n"
			}
			return text
		}
		claim := acquire(t, jobs, "first")
		f.Lost(claim.Key.Token(), "kernel panic")
		<-claim.Context().Done()
		require.NoError(t, claim.Done(t.Context()))
		require.NoError(t, jobs.SetGroup(t.Context(), f.Update, func() provisioning.NodeGroupSpec {
			g := *f.Shape().Group("w")
			g.Shape.Image = "v2"
			return g
		}()))
		elapse(time.Second)
		require.Regexp(t, `(?s)UpdateAccepted[^\n]*image.*UpdateAccepted[^\n]*w: room for machines 0 -> 5\n`, events())

		for i := range 150 {
			claim := acquire(t, jobs, fmt.Sprint("job-", i))
			elapse(5 * time.Second)
			require.NoError(t, claim.Done(t.Context()))
			elapse(5 * time.Second)
			require.Regexp(t, "AttemptFailed.*kernel panic", events(), "after %d jobs", i+1)
			require.NotContains(t, events(), "other slots are in use")
		}
		require.Equal(t, maxEvents, strings.Count(events(), "\n"), "the list was full")
	})
}

// otherTenant knows which machines are busy, but no names of jobs.
type otherTenant struct{ down, blind atomic.Bool }

func (*otherTenant) Serve(ctx context.Context, _ *provisioning.Controller)          { <-ctx.Done() }
func (*otherTenant) DrainNode(context.Context, provisioning.DrainNodeRequest) error { return nil }

func (*otherTenant) Jobs() map[provisioning.ExternalKey][]string {
	return map[provisioning.ExternalKey][]string{{Run: "run", Node: "w-1", Attempt: 2}: nil, {Run: "run", Node: "w-0", Attempt: 99}: {"gone"}}
}

func (o *otherTenant) Stats() pool.Stats {
	if o.down.Load() {
		return pool.Stats{Group: "w", Err: errors.New("the token has expired")}
	}
	return pool.Stats{Group: "w", Serving: true, Waiting: 3, QueueUnknown: o.blind.Load()}
}

func TestAnyTenantCanShowItsWork(t *testing.T) {
	var tenant otherTenant
	withConfig(t, func() provisioning.ControllerConfig {
		return provisioning.ControllerConfig{Tenants: map[provisioning.NodeGroupID]provisioning.Tenant{"w": &tenant}, FirstAttempt: 1,
			Shape: provisioning.ClusterShape{Groups: []provisioning.NodeGroupSpec{group("w", 2), group("x", 1)}}}
	}, func(t *testing.T, f *fleet) {
		require.Equal(t, map[string]string{"w": "ib"}, get[activities](f, "/status.json").Activity)
		require.Equal(t, []concern{{Text: "A job waits in w with 2 more behind it"}}, read(t, f.page).Attention)
		require.Equal(t, 1, get[preview](f, "/preview.json?action=retire&id=w-1").Jobs)

		tenant.blind.Store(true)
		elapse(time.Second)
		require.Empty(t, get[work](f, "/slot.json?id=w-0").Activity, "it may have got a job")
		require.Equal(t, busy, get[work](f, "/slot.json?id=w-1").Activity)
		require.True(t, get[preview](f, "/preview.json?action=retire&id=w-0").JobsUnknown)

		tenant.down.Store(true)
		elapse(time.Second)
		require.Empty(t, get[activities](f, "/status.json").Activity, "no machine may look idle")
		require.Equal(t, []concern{{Urgency: 2, Text: "The pool of w fails: the token has expired"}}, read(t, f.page).Attention)
		require.True(t, get[preview](f, "/preview.json?action=retire&id=w-1").JobsUnknown)
		require.False(t, get[preview](f, "/preview.json?action=retire&id=x-0").JobsUnknown)
	})
}

// namingTenant lends each machine the name of the other one's slot.
type namingTenant struct{ otherTenant }

func (*namingTenant) AgentName(key provisioning.ExternalKey) string {
	return map[provisioning.LogicalNodeID]string{"w-0": "W-1", "w-1": "W-0"}[key.Node]
}

// A person who types the name from a job system must not get the slot of that name, and retire it.
func TestAgentComesBeforeASlotOfTheSameName(t *testing.T) {
	withConfig(t, func() provisioning.ControllerConfig {
		return provisioning.ControllerConfig{Tenants: map[provisioning.NodeGroupID]provisioning.Tenant{"w": new(namingTenant)},
			Shape: provisioning.ClusterShape{Groups: []provisioning.NodeGroupSpec{group("w", 2)}}}
	}, func(t *testing.T, f *fleet) {
		require.Equal(t, "w-1 w-0", f.find("W-0"))
		require.Equal(t, "w-0 w-1", f.find("W-1"))
	})
}

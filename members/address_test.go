package members

import (
	"context"
	"net/http"
	"net/http/httptest"
	"strings"
	"testing"
	"time"

	"github.com/stretchr/testify/assert"
	"github.com/stretchr/testify/require"
	"github.com/swactor/provisioning"
	"github.com/swactor/provisioning/fakebackend"
	"github.com/swactor/provisioning/internal/supervise/membership"
	"github.com/swactor/provisioning/members/internal/machine"
	"github.com/swactor/provisioning/phonehome"
)

// laggingCloud lists no address before listsAt.
type laggingCloud struct {
	fakebackend.Lister
	listsAt time.Time
}

func (c laggingCloud) CreateLease(ctx context.Context, req provisioning.CreateLeaseRequest) (provisioning.CreateLeaseResult, error) {
	created, err := c.Lister.CreateLease(ctx, req)
	return provisioning.CreateLeaseResult{Lease: created.Lease}, err
}

func (c laggingCloud) LookupEndpoint(ctx context.Context, req provisioning.LookupEndpointRequest) (provisioning.LookupEndpointResult, error) {
	if time.Now().Before(c.listsAt) {
		return provisioning.LookupEndpointResult{Reason: "no public address"}, nil
	}
	return c.Lister.LookupEndpoint(ctx, req)
}

// startLagging starts the service with phonehome on a laggingCloud. The result sends one report for each machine,
// whose agent is ready once it may run.
func (w *world) startLagging(lag time.Duration) (report func()) {
	cloud := laggingCloud{fakebackend.Lister{Backend: w.Backend}, time.Now().Add(lag)}
	home := phonehome.Config{URL: "https://fleet.invalid/", Secret: make([]byte, 32)}
	var backend *phonehome.Backend
	w.adjust = func(config *provisioning.ControllerConfig) {
		var err error
		backend, err = phonehome.New(cloud, home)
		require.NoError(w.t, err)
		config.Backend = backend
	}
	w.start()
	states := make(map[provisioning.ExternalKey]string)
	return func() {
		for _, m := range w.Machines() {
			if states[m.Key] == "" {
				states[m.Key] = "starting"
			}
			r, answer := httptest.NewRequest("POST", "/", strings.NewReader("agent=a&state="+states[m.Key])), httptest.NewRecorder()
			r.Header.Set("Authorization", "Bearer "+home.Credential(m.Key))
			backend.ServeHTTP(answer, r)
			require.Equal(w.t, http.StatusOK, answer.Code)
			switch strings.TrimSpace(answer.Body.String()) {
			case "run":
				states[m.Key] = "ready"
			case "drain", "stop":
				states[m.Key] = "ended"
			}
		}
	}
}

// answerTo returns what the script of a slot's machine gets for its first report.
func (w *world) answerTo(slot provisioning.LogicalNodeID) answer {
	n, _ := w.c.Driver().Node(slot)
	a, ok := w.keeper.tenants[groupOf(slot)].answer(provisioning.ExternalKey{Run: "r", Node: slot, Attempt: n.Attempt}, machine.Report{}, nil)
	require.True(w.t, ok, slot)
	return a
}

func TestOnlyNeededMachinesWaitForTheirAddress(t *testing.T) {
	play(t, func(w *world) {
		report := w.startLagging(minute)
		w.pass(30*second, report)
		assert.Equal(w.t, 1, w.c.Driver().StatusOf("w").Up, "nobody needs a worker")
		assert.Equal(w.t, 1, w.c.Status().Up)

		w.pass(2*minute, report)
		for slot, group := range map[provisioning.LogicalNodeID]provisioning.NodeGroupID{"w-0": "head", "peer-0": "peer", "q-0": "q", "g-0": "g"} {
			listed := List(w.c, group)
			require.Len(w.t, listed, w.shape.Group(group).Count)
			list := w.answerTo(slot).list
			assert.Contains(w.t, list, membership.HostsVariable(group)+"="+listed[0].Host)
			assert.NotContains(w.t, list, ".invalid")
		}
		assert.Empty(w.t, List(w.c, "w"))
		assert.Empty(w.t, w.told)
	}, needing("head", 1), needing("w", 1, "head"), needing("peer", 2, "peer"), quorumOf(3), gangOf(2))
}

func TestAMachineWaitsForItsOwnAddressOnlyIfItsGroupAsks(t *testing.T) {
	sure := needing("sure", 1)
	sure.addressed = true
	play(t, func(w *world) {
		report := w.startLagging(minute)
		w.pass(30*second, report)
		assert.Zero(w.t, w.c.Driver().StatusOf("sure").Up)
		assert.Equal(w.t, 1, w.c.Driver().StatusOf("w").Up)

		w.pass(2*minute, report)
		require.Len(w.t, List(w.c, "sure"), 1)
		assert.Equal(w.t, List(w.c, "sure")[0].Host, w.answerTo("sure-0").host)
		assert.Empty(w.t, w.answerTo("w-0").host, "it has only a placeholder")
	}, sure, needing("w", 1))
}

func TestANeededMachineThatGetsNoAddressSaysSo(t *testing.T) {
	play(t, func(w *world) {
		report := w.startLagging(24 * hour)
		w.pass(minute, report)
		const why = "other machines need its address, and the provider lists none: no public address"
		e, _ := w.c.Explain("head-0")
		assert.Contains(w.t, e.String(), why)
		assert.Equal(w.t, machine.OrderWait, w.answerTo("w-0").Order)

		first := w.Machines()[0].Key
		w.pass(35*minute, report)
		assert.Zero(w.t, w.LiveKey(first))
		assert.Contains(w.t, w.told, `w: its machines wait for the group "head", which has no machine up`)
	}, needing("head", 1), needing("w", 1, "head"))
}

func TestAMachineThatStartedWithoutAnAddressIsReportedOnceItIsNeeded(t *testing.T) {
	for name, c := range map[string]struct {
		groups []storyGroup
		asks   provisioning.LogicalNodeID
	}{
		"by another group": {[]storyGroup{needing("g", 1), needing("w", 1, "g")}, "w-0"},
		"as a rank":        {[]storyGroup{gangOf(1), needing("w", 1)}, "g-0"},
	} {
		t.Run(name, func(t *testing.T) {
			play(t, func(w *world) {
				report := w.startLagging(minute)
				w.pass(2*minute, report)
				first := w.Machines()[0].Key
				w.groups = c.groups
				w.restart()
				w.pass(minute, report)
				a := w.answerTo(c.asks)
				assert.Equal(w.t, machine.OrderWait, a.Order)
				assert.Contains(w.t, a.list, "'SWACTOR_HOSTS_G='")
				require.Len(w.t, w.told, 1)
				assert.Contains(w.t, w.told[0], "g-0 has started without an address")

				w.pass(15*minute, report)
				require.Equal(w.t, 1, w.LiveKey(first), "it may have data")
				require.NoError(w.t, w.c.Retire(w.t.Context(), first, "no address"))
				w.pass(5*minute, report)
				assert.Equal(w.t, machine.OrderRun, w.answerTo(c.asks).Order)
				w.pass(machine.ReportInterval, report)
				assert.Empty(w.t, w.told[len(w.told)-1])
			}, needing("g", 1), needing("w", 1))
		})
	}
}

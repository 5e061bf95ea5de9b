package ledger

import (
	"bytes"
	"context"
	"log/slog"
	"testing"
	"testing/synctest"
	"time"

	"github.com/prometheus/client_golang/prometheus"
	"github.com/stretchr/testify/assert"
	"github.com/stretchr/testify/require"
	"github.com/swactor/provisioning"
	"github.com/swactor/provisioning/cmd/provisiond/internal/fleettest"
	"github.com/swactor/provisioning/fakebackend"
)

// captureLog is only for tests that are not parallel.
func captureLog(t *testing.T) *bytes.Buffer {
	log, before := new(bytes.Buffer), slog.Default()
	slog.SetDefault(slog.New(slog.NewJSONHandler(log, nil)))
	t.Cleanup(func() { slog.SetDefault(before) })
	return log
}

func TestOnlyAnUpdateThatAnEditCausesIsNews(t *testing.T) {
	log := captureLog(t)
	logEvent(provisioning.Event{Kind: provisioning.EventUpdateAccepted, Group: "ci", Reason: "ci: count 0 -> 3"}, provisioning.GroupStatus{}, "")
	assert.Empty(t, log.String())
	logEvent(provisioning.Event{Kind: provisioning.EventUpdateAccepted, Reason: "ci: image v1 -> v2"}, provisioning.GroupStatus{}, "")
	assert.Len(t, fleettest.LinesOf(t, log.String(), "UpdateAccepted"), 1)
}

func TestAnOmittedEventIsNotLogged(t *testing.T) {
	log, l := captureLog(t), &Ledger{Omits: func(e provisioning.Event) bool { return e.Group == "job" }}
	l.Record(provisioning.Event{Kind: provisioning.EventTenantFailed, Group: "job"}, nil)
	assert.Empty(t, log.String())
	l.Record(provisioning.Event{Kind: provisioning.EventTenantFailed, Group: "db"}, nil)
	assert.Len(t, fleettest.LinesOf(t, log.String(), "TenantFailed"), 1)
}

// forgetfulScaler can lose the name of an agent before its machine is gone, as a scaler for Slurm does.
type forgetfulScaler struct{ name *string }

func (forgetfulScaler) DrainNode(context.Context, provisioning.DrainNodeRequest) error { return nil }

func (s forgetfulScaler) AgentName(provisioning.ExternalKey) string { return *s.name }

func (s forgetfulScaler) Serve(ctx context.Context, _ *provisioning.Controller) { <-ctx.Done() }

func TestTheLedgerGoesOnFromOneControllerToTheNext(t *testing.T) {
	log := captureLog(t)
	synctest.Test(t, func(t *testing.T) {
		var l Ledger
		var store fakebackend.Store
		registry, fake, name := prometheus.NewPedanticRegistry(), fakebackend.New(fakebackend.Config{}), "cpu7"
		registry.MustRegister(&l)
		seconds := func() float64 {
			families, err := registry.Gather()
			require.NoError(t, err)
			require.Len(t, families[0].Metric, 1)
			return families[0].Metric[0].Counter.GetValue()
		}
		lead := func(count int, story func(*provisioning.Controller)) {
			groups := []provisioning.NodeGroupSpec{{GroupID: "w", Count: count}}
			c, err := provisioning.NewController(provisioning.ControllerConfig{Backend: fake, Store: &store,
				Shape: provisioning.ClusterShape{RunID: "run", Groups: groups}, OnEvent: func(e provisioning.Event) { l.Record(e, nil) },
				Tenants: map[provisioning.NodeGroupID]provisioning.Tenant{"w": forgetfulScaler{&name}}})
			require.NoError(t, err)
			l.Open(c, groups)
			go c.Run(t.Context())
			story(c)
			_, err = c.Close(t.Context())
			require.NoError(t, err)
			l.Close()
		}

		lead(1, func(c *provisioning.Controller) {
			time.Sleep(time.Hour)
			assert.Equal(t, 3600.0, seconds(), "a machine counts while it runs")
			require.NoError(t, c.SetMemos(t.Context(), provisioning.Record{Key: "agents/w/w-0-1-tag",
				Value: []byte(`{"key":{"run":"run","node":"w-0","attempt":1},"name":"cpu7"}`)}))
		})
		name = ""
		time.Sleep(time.Hour)
		assert.Equal(t, 3600.0, seconds(), "a standby leaves the count to the leader")
		lead(1, func(c *provisioning.Controller) {
			time.Sleep(time.Hour)
			require.NoError(t, c.Teardown(t.Context()))
			time.Sleep(time.Hour)
			assert.Equal(t, 7200.0, seconds())
		})
		gone := fleettest.LinesOf(t, log.String(), "MachineGone")
		require.Len(t, gone, 1)
		assert.Equal(t, "cpu7", gone[0].Agent)
		assert.Equal(t, 3*time.Hour, gone[0].Billed)
	})
}

// movedScaler has a reason of its own for releasing w-1.
type movedScaler struct{ forgetfulScaler }

func (movedScaler) WhyReleased(key provisioning.ExternalKey) string {
	if key.Node == "w-1" {
		return "its head has moved"
	}
	return ""
}

func TestTheLogSaysWhyAScalerHasReleasedAMachine(t *testing.T) {
	log := captureLog(t)
	synctest.Test(t, func(t *testing.T) {
		var l Ledger
		groups := []provisioning.NodeGroupSpec{{GroupID: "w", Count: 3}}
		c, err := provisioning.NewController(provisioning.ControllerConfig{Backend: fakebackend.New(fakebackend.Config{}),
			Shape: provisioning.ClusterShape{RunID: "run", Groups: groups}, OnEvent: func(e provisioning.Event) { l.Record(e, nil) },
			Tenants: map[provisioning.NodeGroupID]provisioning.Tenant{"w": movedScaler{forgetfulScaler{new(string)}}}})
		require.NoError(t, err)
		l.Open(c, groups)
		go c.Run(t.Context())
		time.Sleep(time.Minute)
		require.NoError(t, c.Update(t.Context(), func(s *provisioning.ClusterShape) { s.Groups[0].Except = []int{0, 1} }))
		time.Sleep(time.Minute)
		_, err = c.Close(t.Context())
		require.NoError(t, err)
	})
	assert.Regexp(t, `"Deleting".*"w-0".*it was released`, log.String())
	assert.Regexp(t, `"Deleting".*"w-1".*its head has moved`, log.String())
}

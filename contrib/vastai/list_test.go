package vastprovisioning

import (
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/swactor/provisioning"
	"github.com/swactor/provisioning/contrib/sshboot/providertest"
	"github.com/swactor/provisioning/fakebackend"
)

func countDrains(drains *atomic.Int32) provisioning.ControllerConfig {
	return provisioning.ControllerConfig{OnEvent: func(e provisioning.Event) {
		if e.Kind == provisioning.EventDispatch && e.Operation == provisioning.DrainNode {
			drains.Add(1)
		}
	}}
}

func TestRecordedLeaseIsDestroyed(t *testing.T) {
	m := newMarket(t, 2)
	p, billed := m.open(t, time.Minute), func() int { return len(m.Instances()) }
	providertest.DestroysRecorded(t, p, group.Shape, func(l provisioning.ProviderLeaseID) { m.SetStatus(idOf(l), "scheduling") }, billed)
	providertest.DestroysRecorded(t, p, group.Shape, func(l provisioning.ProviderLeaseID) { m.SetField(idOf(l), "label", "mine") }, billed)
}

func TestNewStatusOrLabelEndsNoMachine(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		server := newServer(10)
		cluster := start(t, server, provisioning.ControllerConfig{}, 3, 0)
		cluster.Up()
		server.SetStatus(1001, "scheduling")
		server.SetField(1002, "label", "mine")
		server.Outbid(1003)
		before := server.Instances()
		time.Sleep(3 * time.Hour)
		require.Equal(t, before[:2], server.Instances()[:2])
		require.EqualValues(t, 1004, server.Instances()[2].ID, "the lists go on")
		cluster.Down()
		require.Empty(t, server.Instances())
	})
}

func TestSilenceIsASuspicion(t *testing.T) {
	for _, status := range []string{"unknown", "offline"} {
		synctest.Test(t, func(t *testing.T) {
			var drains atomic.Int32
			server := newServer(10)
			cluster := start(t, server, countDrains(&drains), 3, 0)
			cluster.Up()
			// The default tolerance would outlast a late heartbeat, even if that were taken for silence.
			require.NoError(t, cluster.Update(t.Context(), func(s *provisioning.ClusterShape) { s.Groups[0].Health.ToleranceSeconds = 60 }))
			for range 3 { // one list meets a late heartbeat
				server.SetStatus(1001, status)
				time.Sleep(provisioning.DefaultInventoryInterval)
				server.SetStatus(1001, "running")
				time.Sleep(provisioning.DefaultInventoryInterval)
			}
			require.EqualValues(t, 1001, server.Instances()[0].ID)
			require.Zero(t, drains.Load())

			server.SetStatus(1001, status)
			time.Sleep(15 * time.Minute)
			require.EqualValues(t, 1002, server.Instances()[0].ID)
			require.EqualValues(t, 1, drains.Load())
		})
	}
}

// The quickstart of vast.ai allows 10 to 60 minutes for a pull. The timeout is the README's.
func TestSlowImage(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		server := newServer(10)
		server.BootAfter(1e9)
		cluster := start(t, server, provisioning.ControllerConfig{Retry: provisioning.RetryPolicy{EndpointTimeout: time.Hour}}, 1, 0)
		time.Sleep(time.Minute)
		server.SetField(1001, "status_msg", "Pulling fs layer")
		time.Sleep(50 * time.Minute)
		require.EqualValues(t, 1001, server.Instances()[0].ID)
		require.Contains(t, cluster.ExplainCluster().String(), "Pulling fs layer")
		server.SetStatus(1001, "running")
		require.Less(t, cluster.Up(), 2*time.Minute)
	})
}

func TestFailedStartHasItsReason(t *testing.T) {
	m := newMarket(t, 1)
	p := m.open(t, time.Minute)
	require.NoError(t, rent(t, p, keyOf("w-0"), group.Shape))
	m.SetStatus(1001, "loading")
	m.SetField(1001, "intended_status", "stopped")
	m.SetField(1001, "status_msg", "Error: no space left on device")
	_, err := p.LookupEndpoint(t.Context(), provisioning.LookupEndpointRequest{Key: keyOf("w-0"), Lease: "1001"})
	require.ErrorIs(t, err, provisioning.ErrLeaseLost)
	require.NotErrorIs(t, err, provisioning.ErrInvalidSpec)
	require.ErrorContains(t, err, "no space left")
}

// The host extends the contract while the service restarts.
func TestNodeIsDrainedBeforeItsContractEnds(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		var drains atomic.Int32
		server, config, began := newServer(10), countDrains(&drains), time.Now()
		config.Store = new(fakebackend.Store)
		cluster := start(t, server, config, 2, 0)
		cluster.Up()
		server.SetField(1001, "end_date", began.Add(5*time.Hour).Unix())
		time.Sleep(time.Hour)
		_, err := cluster.Close(t.Context())
		require.NoError(t, err)
		server.SetField(1001, "end_date", began.Add(10*time.Hour).Unix())
		start(t, server, config, 2, 0)
		time.Sleep(6 * time.Hour)
		require.Zero(t, drains.Load())
		time.Sleep(time.Until(began.Add(9*time.Hour + 30*time.Minute)))
		require.EqualValues(t, 1, drains.Load())
		require.EqualValues(t, 1002, server.Instances()[0].ID)
		require.Len(t, server.Instances(), 2)
	})
}

// This file evaluates the shipped rules during an outage of the service's own network.

package alerttest

import (
	"fmt"
	"testing"
	"testing/synctest"
	"time"

	"github.com/prometheus/client_golang/prometheus"
	"github.com/stretchr/testify/require"

	"github.com/swactor/provisioning/clusters"
	"github.com/swactor/provisioning/condition"
	promprovisioning "github.com/swactor/provisioning/contrib/prometheus"
	"github.com/swactor/provisioning/metrics"
)

const outageAlert = "ProvisioningServiceOutage"

// firingAlerts scrapes once, and counts the alerts of the rule for outages.
func (f *fleet) firingAlerts() int {
	require.NoError(f.t, f.prometheus.Scrape(time.Now()))
	for i, rule := range f.prometheus.rules {
		if rule.Alert == outageAlert {
			require.Zero(f.t, rule.For, "so each pending alert fires")
			return len(f.prometheus.pending[i])
		}
	}
	require.Fail(f.t, "there is no such rule")
	return 0
}

// timeToPage cuts the network or silences the machines, and returns how long the first alert takes.
func (f *fleet) timeToPage(silence func()) time.Duration {
	f.scrapeEvery15Seconds(10 * time.Minute)
	began := time.Now()
	for silence(); len(f.prometheus.Fired()) == 0; f.scrapeEvery15Seconds(15 * time.Second) {
		require.Less(f.t, time.Since(began), 10*time.Minute)
	}
	return time.Since(began)
}

func (f *fleet) scrapeEvery15Seconds(length time.Duration) {
	for range length / (15 * time.Second) {
		time.Sleep(15 * time.Second)
		require.NoError(f.t, f.prometheus.Scrape(time.Now()))
	}
}

func threeOf(g clusters.Group) map[string]clusters.Group {
	return map[string]clusters.Group{"a": g, "b": g, "c": g}
}

func TestAnOutagePagesNoLaterThanASilentQuorum(t *testing.T) {
	var ofQuorum time.Duration
	synctest.Test(t, func(t *testing.T) {
		f := newFleet(t)
		f.settle(map[string]clusters.Group{"a": database(1)})
		ofQuorum = f.timeToPage(func() { f.machines.Connect(nil) })
		require.Equal(t, []string{"ProvisioningBlocked"}, f.prometheus.Fired())
	})
	for _, g := range []clusters.Group{database(1), servers(1, "serve")} {
		synctest.Test(t, func(t *testing.T) {
			f := newFleet(t)
			f.settle(threeOf(g))
			require.LessOrEqual(t, f.timeToPage(func() { f.machines.Connect(nil) }), ofQuorum)
			require.Equal(t, []string{outageAlert}, f.prometheus.Fired())
		})
	}
}

func TestAnOutageWithBlipsPagesOnce(t *testing.T) {
	for _, blip := range []time.Duration{3 * time.Second, 20 * time.Second, time.Minute} {
		t.Run(fmt.Sprint(blip), func(t *testing.T) {
			synctest.Test(t, func(t *testing.T) {
				f := newFleet(t)
				all := threeOf(database(1))
				all["web"] = servers(1, "serve")
				f.settle(all)
				f.timeToPage(func() { f.machines.Connect(nil) })
				f.scrapeEvery15Seconds(time.Minute)
				for range 5 {
					f.reconnect()
					time.Sleep(blip)
					f.machines.Connect(nil)
					for range 12 {
						require.Equal(t, 1, f.firingAlerts())
						time.Sleep(15 * time.Second)
					}
				}
				f.reconnect()
				f.scrapeEvery15Seconds(12 * time.Minute)
				require.Zero(t, f.firingAlerts())
				require.Equal(t, []string{outageAlert}, f.prometheus.Fired())
			})
		})
	}
}

func TestAShortCutPagesNobody(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		f := newFleet(t)
		f.settle(threeOf(database(1)))
		f.scrapeEvery15Seconds(10 * time.Minute)
		f.machines.Connect(nil)
		f.scrapeEvery15Seconds(2 * time.Minute)
		f.reconnect()
		f.scrapeEvery15Seconds(5 * time.Minute)
		require.Empty(t, f.prometheus.Fired())
	})
}

// A new process often has another address, so its series have no past. The load balancer takes a minute to find it.
func TestANewInstanceThatIsReachedLatePagesNobody(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		f := newFleet(t)
		f.settle(threeOf(servers(1, "serve")))
		f.start()
		f.machines.Connect(nil)
		clear(f.prometheus.series)
		f.scrapeEvery15Seconds(time.Minute)
		require.Equal(t, condition.ServiceOutage, f.get("a").Condition.Reason)
		f.reconnect()
		f.scrapeEvery15Seconds(5 * time.Minute)
		require.Empty(t, f.prometheus.Fired())
	})
}

// provisiond has one cluster, and exports the metrics of its controller beside its condition.
func TestAnOutageOfASingleClusterPagesOnce(t *testing.T) {
	for _, count := range []int{1, 3} {
		synctest.Test(t, func(t *testing.T) {
			f := newFleet(t)
			f.settle(map[string]clusters.Group{"a": servers(count, "serve")})
			registry := prometheus.NewPedanticRegistry()
			registry.MustRegister(promprovisioning.NewConditionCollector(f.Conditions),
				promprovisioning.NewCollector(new(metrics.Collector), f.get("a").Controller.Status))
			f.prometheus.gatherer = registry
			f.machines.Connect(nil)
			f.scrapeEvery15Seconds(40 * time.Minute)
			require.Equal(t, []string{outageAlert}, f.prometheus.Fired())
		})
	}
}

package alerttest

import (
	"slices"
	"testing"
	"time"

	"github.com/prometheus/client_golang/prometheus"
	"github.com/stretchr/testify/require"

	"github.com/swactor/provisioning/condition"
	promprovisioning "github.com/swactor/provisioning/contrib/prometheus"
)

// firedBy scrapes a registry for six hours, and calls change at the start of each minute.
func firedBy(t *testing.T, registry *prometheus.Registry, change func(minute int)) []string {
	p, err := New(promprovisioning.Alerts, registry)
	require.NoError(t, err)
	for minute := range 6 * 60 {
		change(minute)
		require.NoError(t, p.Scrape(noon.Add(time.Duration(minute)*time.Minute)))
	}
	return p.Fired()
}

// increase extrapolates to the ends of its range, so it makes a little more than 2 of two events.
func TestAlertsThatAllowTwoFailuresFireAtTheThird(t *testing.T) {
	for metric, alert := range map[string]string{
		"provisioning_attempts_failed_total": "ProvisioningAttemptsFail",
		"provisioning_lists_failed_total":    "ProvisioningListsFail",
	} {
		for failures, fires := range map[float64]bool{2: false, 3: true} {
			registry, failed := prometheus.NewRegistry(), prometheus.NewCounter(prometheus.CounterOpts{Name: metric})
			registry.MustRegister(failed, prometheus.NewCounter(prometheus.CounterOpts{Name: "provisioning_attempts_ready_total"}))
			fired := firedBy(t, registry, func(minute int) {
				if minute == 120 {
					failed.Add(failures)
				}
			})
			require.Equal(t, fires, slices.Contains(fired, alert), "%s after %v", alert, failures)
		}
	}
}

// The series of a group begins with its first loss.
func TestLossesCountFromTheFirst(t *testing.T) {
	for name, c := range map[string]struct {
		at    map[int]condition.Losses // by the minute
		fires bool
	}{
		"nine of five at once":           {at: map[int]condition.Losses{60: {Lost: 9, Desired: 5}}, fires: true},
		"five, and their successors":     {at: map[int]condition.Losses{60: {Lost: 5, Desired: 5}, 90: {Lost: 10, Desired: 5}}, fires: true},
		"five, and five hours later":     {at: map[int]condition.Losses{10: {Lost: 5, Desired: 5}, 310: {Lost: 10, Desired: 5}}},
		"a few of a pool that then ends": {at: map[int]condition.Losses{60: {Lost: 5, Desired: 100}, 90: {Lost: 5}}},
	} {
		var losses []condition.Losses
		registry := prometheus.NewRegistry()
		registry.MustRegister(promprovisioning.NewConditionCollector(func() map[string]condition.Condition {
			return map[string]condition.Condition{"shop": {State: condition.Ready, Losses: losses}}
		}))
		fired := firedBy(t, registry, func(minute int) {
			if next, changes := c.at[minute]; changes {
				losses = []condition.Losses{next}
			}
		})
		require.Equal(t, c.fires, slices.Contains(fired, "ProvisioningLosesMachines"), name)
	}
}

// This file exports the conditions of clusters.

package promprovisioning

import (
	"strings"

	"github.com/prometheus/client_golang/prometheus"

	"github.com/swactor/provisioning/condition"
)

// NewConditionCollector returns a collector for any number of clusters. Pass the method Conditions of a clusters.Manager.
// It counts them by state, and has series with a name only for those that are stalled or blocked, or have lost machines unexpectedly.
func NewConditionCollector(conditions func() map[string]condition.Condition) prometheus.Collector {
	return conditionCollector(conditions)
}

type conditionCollector func() map[string]condition.Condition

var (
	clusterCount     = prometheus.NewDesc("provisioning_clusters", "Clusters that are ready, progressing, stalled or blocked.", []string{"state"}, nil)
	clusterCondition = prometheus.NewDesc("provisioning_cluster_condition", "1 for each cluster that is stalled or blocked.", []string{"name", "state", "reason", "group"}, nil)
	clustersCutOff   = prometheus.NewDesc("provisioning_clusters_cut_off", "Clusters that are silent in an outage of the service's own network.", nil, nil)
	clusterLosses    = prometheus.NewDesc("provisioning_cluster_machines_lost_total", "Machines that had been ready, and were lost unexpectedly.", []string{"name", "group"}, nil)
	clusterDesired   = prometheus.NewDesc("provisioning_cluster_machines_desired", "Desired machines of each group that has lost some.", []string{"name", "group"}, nil)
)

// Describe implements prometheus.Collector.
func (conditionCollector) Describe(to chan<- *prometheus.Desc) {
	to <- clusterCount
	to <- clusterCondition
	to <- clustersCutOff
	to <- clusterLosses
	to <- clusterDesired
}

// Collect implements prometheus.Collector.
func (conditions conditionCollector) Collect(to chan<- prometheus.Metric) {
	counts := map[condition.State]float64{condition.Ready: 0, condition.Progressing: 0, condition.Stalled: 0, condition.Blocked: 0}
	cutOff := 0.0
	for name, c := range conditions() {
		if c.Reason == condition.ServiceOutage {
			cutOff++
		}
		name = strings.ToValidUTF8(name, "?")
		if counts[c.State]++; c.State == condition.Stalled || c.State == condition.Blocked {
			to <- prometheus.MustNewConstMetric(clusterCondition, prometheus.GaugeValue, 1, name, string(c.State), string(c.Reason), string(c.Group))
		}
		for _, losses := range c.Losses {
			to <- prometheus.MustNewConstMetric(clusterLosses, prometheus.CounterValue, float64(losses.Lost), name, string(losses.Group))
			to <- prometheus.MustNewConstMetric(clusterDesired, prometheus.GaugeValue, float64(losses.Desired), name, string(losses.Group))
		}
	}
	to <- prometheus.MustNewConstMetric(clustersCutOff, prometheus.GaugeValue, cutOff)
	for state, count := range counts {
		to <- prometheus.MustNewConstMetric(clusterCount, prometheus.GaugeValue, count, string(state))
	}
}

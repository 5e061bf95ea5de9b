// This file exports the conditions of clusters.

package promprovisioning

import (
	"strings"

	"github.com/prometheus/client_golang/prometheus"

	"github.com/swactor/provisioning/condition"
)

// NewConditionCollector returns a collector for any number of clusters. Pass the method Conditions of a clusters.Manager.
// It counts them by state, and has a series with a name only for those that are stalled or blocked.
func NewConditionCollector(conditions func() map[string]condition.Condition) prometheus.Collector {
	return conditionCollector(conditions)
}

type conditionCollector func() map[string]condition.Condition

var (
	clusterCount     = prometheus.NewDesc("provisioning_clusters", "Clusters that are ready, progressing, stalled or blocked.", []string{"state"}, nil)
	clusterCondition = prometheus.NewDesc("provisioning_cluster_condition", "1 for each cluster that is stalled or blocked.", []string{"name", "state", "reason", "group"}, nil)
)

// Describe implements prometheus.Collector.
func (conditionCollector) Describe(to chan<- *prometheus.Desc) {
	to <- clusterCount
	to <- clusterCondition
}

// Collect implements prometheus.Collector.
func (conditions conditionCollector) Collect(to chan<- prometheus.Metric) {
	counts := map[condition.State]float64{condition.Ready: 0, condition.Progressing: 0, condition.Stalled: 0, condition.Blocked: 0}
	for name, c := range conditions() {
		if counts[c.State]++; c.State == condition.Stalled || c.State == condition.Blocked {
			to <- prometheus.MustNewConstMetric(clusterCondition, prometheus.GaugeValue, 1, strings.ToValidUTF8(name, "?"), string(c.State), string(c.Reason), string(c.Group))
		}
	}
	for state, count := range counts {
		to <- prometheus.MustNewConstMetric(clusterCount, prometheus.GaugeValue, count, string(state))
	}
}

// This file exports the state of the operator through the registry of controller-runtime.

package kube

import (
	"github.com/prometheus/client_golang/prometheus"
	"sigs.k8s.io/controller-runtime/pkg/metrics"

	"github.com/swactor/provisioning/condition"
	promprovisioning "github.com/swactor/provisioning/contrib/prometheus"
)

var (
	leaderDesc    = prometheus.NewDesc("provisioning_kube_leader", "1 if this process leads, and 0 otherwise.", nil, nil)
	obstacleDesc  = prometheus.NewDesc("provisioning_kube_obstacle", "1 while no process can lead for this reason.", []string{"reason"}, nil)
	missingDesc   = prometheus.NewDesc("provisioning_kube_clusters_without_object", "The clusters that run although their object is gone.", nil, nil)
	forgottenDesc = prometheus.NewDesc("provisioning_kube_forgotten_machines", "The machines that report, but belong to no cluster.", nil, nil)
	machinesDesc  = prometheus.NewDesc("provisioning_kube_machines", "The machines of a cluster that are desired, up or billed.", []string{"name", "state"}, nil)
)

// A collector exports no counts in a standby, which does not know them.
type collector struct {
	fleets     *Fleets
	conditions prometheus.Collector
}

// registerMetrics only warns of a conflict, because the machines matter more than the metrics.
func (f *Fleets) registerMetrics() (unregister func()) {
	c := collector{fleets: f, conditions: promprovisioning.NewConditionCollector(f.conditions)}
	registry := prometheus.WrapRegistererWith(prometheus.Labels{"operator": f.config.Name}, metrics.Registry)
	if err := registry.Register(c); err != nil {
		f.log().Warn("the metrics cannot be registered", "error", err)
		return func() {}
	}
	return func() { registry.Unregister(c) }
}

// conditions returns those of the clusters. The verdict of an object takes precedence, because it may have no cluster, or a
// healthy one under an old Spec.
func (f *Fleets) conditions() map[string]condition.Condition {
	t := f.currentTerm()
	if t == nil {
		return nil
	}
	all := t.Conditions()
	for _, o := range f.objects.all() {
		if own := o.condition.Load(); own != nil {
			all[o.cluster] = *own
		}
	}
	return all
}

// Describe implements [prometheus.Collector].
func (c collector) Describe(descs chan<- *prometheus.Desc) {
	for _, desc := range []*prometheus.Desc{leaderDesc, obstacleDesc, missingDesc, forgottenDesc, machinesDesc} {
		descs <- desc
	}
	c.conditions.Describe(descs)
}

// Collect implements [prometheus.Collector].
func (c collector) Collect(samples chan<- prometheus.Metric) {
	gauge := func(desc *prometheus.Desc, value int, labels ...string) {
		samples <- prometheus.MustNewConstMetric(desc, prometheus.GaugeValue, float64(value), labels...)
	}
	t := c.fleets.currentTerm()
	if t == nil {
		gauge(leaderDesc, 0)
		if obstacle := c.fleets.obstacle.Load(); obstacle != nil {
			gauge(obstacleDesc, 1, string(obstacle.Reason))
		}
		return
	}

	gauge(leaderDesc, 1)
	gauge(missingDesc, len(c.fleets.withoutObject(t)))
	gauge(forgottenDesc, len(t.Forgotten()))
	c.conditions.Collect(samples)
	for _, name := range t.Names() {
		cluster, _ := t.lookUp(name)
		if cluster.Controller == nil {
			continue
		}
		if status := cluster.Controller.Status(); hasCounted(status) {
			gauge(machinesDesc, status.Desired, name, "desired")
			gauge(machinesDesc, status.Up, name, "up")
			gauge(machinesDesc, status.Billed+unrecorded(status), name, "billed")
		}
	}
}

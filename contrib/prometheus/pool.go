// This file exports the jobs and machines of pools.

package promprovisioning

import (
	"slices"
	"time"

	"github.com/prometheus/client_golang/prometheus"

	"github.com/swactor/provisioning/pool"
)

// NewPoolCollector returns a collector for pools of different groups. Its values are those
// of this process, so add up those of all replicas.
func NewPoolCollector(pools ...*pool.Pool) prometheus.Collector {
	return poolCollector(slices.Clone(pools))
}

type poolCollector []*pool.Pool

var (
	poolJobs     = prometheus.NewDesc("provisioning_pool_jobs", "Jobs that wait for a machine, or have one.", []string{"group", "state"}, nil)
	poolMachines = prometheus.NewDesc("provisioning_pool_machines", "Machines that are busy, idle or starting.", []string{"group", "state"}, nil)
	poolQueueAge = prometheus.NewDesc("provisioning_pool_queue_age_seconds", "How long the first job in the queue has waited.", []string{"group"}, nil)
	poolWait     = prometheus.NewDesc("provisioning_pool_wait_seconds", "Time until a job had a machine.", []string{"group"}, nil)
)

// Describe implements prometheus.Collector.
func (c poolCollector) Describe(to chan<- *prometheus.Desc) { prometheus.DescribeByCollect(c, to) }

// Collect implements prometheus.Collector.
func (c poolCollector) Collect(to chan<- prometheus.Metric) {
	for _, p := range c {
		s := p.Stats()
		count := func(desc *prometheus.Desc, state string, n int) {
			to <- prometheus.MustNewConstMetric(desc, prometheus.GaugeValue, float64(n), string(s.Group), state)
		}
		count(poolJobs, "waiting", s.Waiting)
		count(poolJobs, "running", s.Claims)
		count(poolMachines, "busy", s.Busy)
		count(poolMachines, "idle", s.Idle)
		count(poolMachines, "starting", s.Starting)
		var age time.Duration
		if s.Waiting > 0 {
			age = time.Since(s.WaitingSince)
		}
		to <- prometheus.MustNewConstMetric(poolQueueAge, prometheus.GaugeValue, age.Seconds(), string(s.Group))
		to <- histogramOf(poolWait, s.Waits, string(s.Group))
	}
}

// Package promprovisioning exports the metrics of a cluster to Prometheus.
// README.md lists them.
package promprovisioning

import (
	_ "embed"
	"time"

	"github.com/prometheus/client_golang/prometheus"

	"github.com/swactor/provisioning"
	"github.com/swactor/provisioning/metrics"
)

// NewCollector returns a collector for one controller. Set counts.OnEvent as the
// OnEvent of the controller, or call it from there. Status is the controller's
// Status method. In a process that may stand by, it is that of a [metrics.Monitor], or
// the StatusFunc of a replica.
//
// To register the collectors of several controllers, give each its own label with
// [prometheus.WrapRegistererWith]. The alerts expect it to be named "run".
func NewCollector(counts *metrics.Collector, status func() provisioning.Status) prometheus.Collector {
	return &collector{counts, status}
}

// Alerts has alerting rules for these metrics, as a file for Prometheus.
//
//go:embed alerts.yml
var Alerts string

type collector struct {
	counts *metrics.Collector
	status func() provisioning.Status
}

var descs []*prometheus.Desc

// describe defines a metric. The values of a label must come from a fixed set, or
// be groups or alternatives. Never use a slot, an attempt or an error text.
func describe(name, help string, labels ...string) *prometheus.Desc {
	desc := prometheus.NewDesc("provisioning_"+name, help, labels, nil)
	descs = append(descs, desc)
	return desc
}

var (
	running  = describe("running", "1 while a controller drives the run, else 0. A standby exports 0.")
	tornDown = describe("torn_down", "1 once a teardown is complete, else 0.")

	slotsDesired       = describe("slots_desired", "Slots in the desired state.")
	slotsReady         = describe("slots_ready", "Desired slots that are ready with the exact spec.")
	slotsBilled        = describe("slots_billed", "Slots that have a machine, or may have one, and so are billed.")
	slotsSurplus       = describe("slots_surplus", "Slots that are billed and not desired.", "group")
	slotsNotReady      = describe("slots_not_ready_seconds", "How long a desired slot has not been ready, over all its attempts. This is the longest time in the group.", "group")
	converged          = describe("converged", "1 if the cluster is in the desired state, else 0.")
	paused             = describe("paused", "1 while growth is paused. The reason is empty if somebody has asked for the pause.", "reason")
	generationDesired  = describe("generation_desired", "Generation of the desired state.")
	generationObserved = describe("generation_observed", "Generation that the last pass worked on.")

	dispatched = describe("operations_dispatched_total", "Operations dispatched.", "operation")
	inFlight   = describe("operations_in_flight", "Operations dispatched that have not ended.", "operation")
	ended      = describe("operations_ended_total", "Operations ended, by failure class. The class of a success is none.", "operation", "class")
	expired    = describe("operations_expired_total", "Operations whose deadline came before their result.", "operation")
	givenUp    = describe("operations_given_up_total", "Operations given up after too many failures in a row.", "operation")
	noCapacity = describe("operations_out_of_capacity_total", "Operations that failed because the provider had no machine.", "operation")
	paced      = describe("calls_allowed_per_second", "Calls that the provider seems to take.", "operation", "provider")
	queued     = describe("nodes_awaiting_turn", "Nodes that wait until the provider takes another call.", "operation", "provider")
	throttled  = describe("calls_throttled_total", "Calls that the provider refused because they were too many.", "operation", "provider")
	noQuota    = describe("operations_quota_reached_total", "Operations that failed because of the account's quota.", "operation")
	duration   = describe("operation_duration_seconds", "Time from dispatch to end of an operation.", "operation", "class")

	attemptsStarted    = describe("attempts_started_total", "Attempts started.")
	attemptsReady      = describe("attempts_ready_total", "Attempts that became ready.")
	attemptsFailed     = describe("attempts_failed_total", "Attempts that failed before or after they were ready, except for lack of capacity.")
	attemptsNoCapacity = describe("attempts_out_of_capacity_total", "Attempts that failed because the provider had no machine.")
	attemptsDestroyed  = describe("attempts_destroyed_total", "Attempts whose cleanup is complete.")
	timeToReady        = describe("time_to_ready_seconds", "Time from the start of an attempt until it is ready.")

	callsRunning     = describe("calls_running", "Backend calls that have not returned.")
	callsOverrunning = describe("calls_overrunning", "Backend calls that have not returned by their deadline.")
	callsQueued      = describe("calls_queued", "Operations that wait for an earlier call of their attempt to return.")
	callPanics       = describe("call_panics_total", "Backend calls that panicked.")
	lateResults      = describe("late_results_discarded_total", "Results discarded because they came after the deadline.")

	// These exist for a group only while its rollout is in progress or halted.
	rolloutDesired = describe("rollout_slots_desired", "Slots of a group with a rollout in progress.", "group")
	rolloutDone    = describe("rollout_slots_done", "Slots that are up with the new spec.", "group")
	rolloutUp      = describe("rollout_nodes_up", "Nodes that are up with any spec, including those above the count.", "group")
	rolloutHalted  = describe("rollout_halted", "1 if the rollout is halted, else 0.", "group")
	rolloutAge     = describe("rollout_age_seconds", "Time since the rollout began or was halted.", "group")
	rollouts       = describe("rollouts_total", "Rollouts that were done or halted.", "result")

	notApplied = describe("observations_ignored_total", "Observations that changed nothing.", "reason")
	updates    = describe("updates_total", "Updates of the desired state.", "result")
	faults     = describe("faults_total", "Slots that the driver could not continue with, counted in every pass.")
	passes     = describe("passes_total", "Passes.")

	seemLost      = describe("slots_seem_lost", "Slots whose machine seems lost.")
	strangers     = describe("machines_unknown", "Machines of the run that no slot remembers and nobody destroys.")
	orphans       = describe("orphans_total", "Machines that were found although no slot remembers them.")
	drainsExpired = describe("drains_expired_total", "Machines that were destroyed because their drain ran out.")
	listsFailed   = describe("lists_failed_total", "Failed lists of machines.")
	followsFailed = describe("follows_failed_total", "Failed calls to follow a node.")
	commitsFailed = describe("commits_failed_total", "Failed commits to the store, including those that only test it.")
	storeFailing  = describe("store_failing", "1 while the store does not confirm a commit, or a standby cannot reach it, otherwise 0.")

	hookPanics = describe("hook_panics_total", "Panics of the event hook.")
	hookBlocks = describe("hook_blocks_seconds", "Time since the current call of the event hook began. No pass runs until it returns.")
)

func histogramOf(desc *prometheus.Desc, h metrics.Histogram, labels ...string) prometheus.Metric {
	buckets := make(map[float64]uint64)
	for i, bound := range metrics.Bounds() {
		buckets[bound.Seconds()] = h.Buckets[i]
	}
	return prometheus.MustNewConstHistogram(desc, h.Count, h.Sum.Seconds(), buckets, labels...)
}

// Describe implements prometheus.Collector.
func (c *collector) Describe(to chan<- *prometheus.Desc) {
	for _, desc := range descs {
		to <- desc
	}
}

// Collect implements prometheus.Collector.
func (c *collector) Collect(to chan<- prometheus.Metric) {
	gauge := func(desc *prometheus.Desc, value float64, labels ...string) {
		to <- prometheus.MustNewConstMetric(desc, prometheus.GaugeValue, value, labels...)
	}
	counter := func(desc *prometheus.Desc, value uint64, labels ...string) {
		to <- prometheus.MustNewConstMetric(desc, prometheus.CounterValue, float64(value), labels...)
	}
	histogram := func(desc *prometheus.Desc, h metrics.Histogram, labels ...string) {
		to <- histogramOf(desc, h, labels...)
	}

	status, counts := c.status(), c.counts.Snapshot()
	one := map[bool]float64{true: 1}
	gauge(running, one[status.Running])
	gauge(tornDown, one[status.TearingDown && status.Converged])
	gauge(storeFailing, one[status.StoreErr() != nil])
	if status.Standby { // it knows no other gauge, and 0 would say that nothing is billed
		gauge = func(*prometheus.Desc, float64, ...string) {}
	}
	gauge(slotsDesired, float64(status.Desired))
	gauge(slotsReady, float64(status.Ready))
	gauge(slotsBilled, float64(status.Billed))
	for _, g := range status.Groups {
		gauge(slotsSurplus, float64(g.Surplus), string(g.Group))
		notReady := time.Duration(0)
		if !g.NotReadySince.IsZero() {
			notReady = status.Now.Sub(g.NotReadySince)
		}
		gauge(slotsNotReady, notReady.Seconds(), string(g.Group))
		if !g.RolloutSince.IsZero() {
			gauge(rolloutDesired, float64(g.Desired), string(g.Group))
			gauge(rolloutDone, float64(g.Ready), string(g.Group))
			gauge(rolloutUp, float64(g.Up), string(g.Group))
			gauge(rolloutHalted, float64(min(g.Halted, 1)), string(g.Group))
			gauge(rolloutAge, status.Now.Sub(g.RolloutSince).Seconds(), string(g.Group))
		}
	}
	collectCapacity(&status, gauge)
	gauge(converged, one[status.Converged])
	if status.Hold == provisioning.HeldListening { // it follows each move of the store, and needs no person yet
		gauge(paused, 1, "")
	} else if status.Paused {
		gauge(paused, 1, status.PauseReason)
	}
	gauge(generationDesired, float64(status.Generation))
	gauge(generationObserved, float64(status.Observed))

	for kind := provisioning.CreateLease; kind <= provisioning.DrainNode; kind++ {
		o, operation := &counts.Operations[kind], kind.String()
		counter(dispatched, o.Dispatched, operation)
		gauge(inFlight, float64(o.InFlight), operation)
		counter(expired, o.Expired, operation)
		counter(noCapacity, o.OutOfCapacity, operation)
		counter(noQuota, o.QuotaReached, operation)
		if kind == provisioning.StartBootstrap || kind == provisioning.CancelBootstrap {
			counter(givenUp, o.GivenUp, operation) // CancelLimit applies only to these two
		}
		for i, h := range o.Ended {
			class := provisioning.FailureClass(i).String()
			counter(ended, h.Count, operation, class)
			if h.Count > 0 { // most of the 35 pairs never occur
				histogram(duration, h, operation, class)
			}
		}
	}

	for _, p := range status.Paces {
		operation, provider := p.Operation.String(), string(p.Provider)
		gauge(paced, p.PerSecond, operation, provider)
		gauge(queued, float64(p.Waiting), operation, provider)
		counter(throttled, p.Refused, operation, provider)
	}

	counter(attemptsStarted, counts.AttemptsStarted)
	counter(attemptsReady, counts.TimeToReady.Count)
	counter(attemptsFailed, counts.AttemptsFailed)
	counter(attemptsNoCapacity, counts.AttemptsOutOfCapacity)
	counter(attemptsDestroyed, counts.AttemptsDestroyed)
	histogram(timeToReady, counts.TimeToReady)

	gauge(callsRunning, float64(status.Executor.Running))
	gauge(callsOverrunning, float64(status.Executor.RunningExpired))
	gauge(callsQueued, float64(status.Executor.Queued))
	counter(callPanics, status.Executor.Panics)
	counter(lateResults, status.Executor.LateDiscarded)

	counter(rollouts, counts.RolloutsDone, "done")
	counter(rollouts, counts.RolloutsHalted, "halted")

	for reason, count := range counts.Ignored {
		counter(notApplied, count, reason)
	}
	counter(updates, counts.UpdatesAccepted, "accepted")
	counter(updates, counts.UpdatesRefused, "refused")
	counter(faults, counts.Faults)
	counter(passes, status.Driver.Passes)
	gauge(seemLost, float64(status.SeemLost))
	gauge(strangers, float64(status.Strangers))
	counter(orphans, counts.Orphans)
	counter(drainsExpired, counts.DrainsExpired)
	counter(listsFailed, counts.ListsFailed)
	counter(followsFailed, counts.FollowsFailed)
	counter(commitsFailed, counts.CommitsFailed)
	counter(hookPanics, status.Driver.HookPanics)
	gauge(hookBlocks, status.Driver.HookTook.Seconds())
}

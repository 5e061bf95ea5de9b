// Package metrics counts the events of a cluster. Create a [Collector], pass its
// OnEvent method to the controller, and read a [Snapshot] at any time:
//
//	var collector metrics.Collector
//	controller, err := provisioning.NewController(provisioning.ControllerConfig{OnEvent: collector.OnEvent, ...})
//	...
//	created := collector.Snapshot().Operations[provisioning.CreateLease].Dispatched
//
// The module contrib/prometheus exports a Collector to Prometheus. The module contrib/otel records the same events with
// OpenTelemetry. If your process can be a standby, give either module a [Monitor] as the source of the status.
package metrics

import (
	"maps"
	"math"
	"slices"
	"sync"
	"time"

	"github.com/swactor/provisioning"
)

// Collector counts the events of one driver at a time. The zero value is ready to use. Its
// methods are safe for concurrent use. Its size does not depend on the number of
// nodes.
type Collector struct {
	mu     sync.Mutex
	counts Snapshot
}

// Snapshot has the counts of a [Collector] since its creation.
type Snapshot struct {
	// Operations is indexed by kind: Operations[provisioning.CreateLease].
	Operations [provisioning.DrainNode + 1]Operation `json:"operations"`

	AttemptsStarted uint64 `json:"attemptsStarted"`
	// TimeToReady has the time from the start of an attempt until it was ready.
	TimeToReady Histogram `json:"timeToReady"`
	// AttemptsFailed does not include AttemptsOutOfCapacity, the attempts that
	// ended with [provisioning.ErrCapacity].
	AttemptsFailed        uint64 `json:"attemptsFailed"`
	AttemptsOutOfCapacity uint64 `json:"attemptsOutOfCapacity,omitzero"`
	// AttemptsDestroyed counts the attempts whose cleanup is complete. All other
	// attempts that started may still be billed.
	AttemptsDestroyed uint64 `json:"attemptsDestroyed"`

	UpdatesAccepted uint64 `json:"updatesAccepted,omitzero"`
	UpdatesRefused  uint64 `json:"updatesRefused,omitzero"`
	// Orphans counts the machines that were found although no slot remembers them.
	// ListsFailed counts the failed calls of a [provisioning.Lister].
	Orphans        uint64 `json:"orphans,omitzero"`
	ListsFailed    uint64 `json:"listsFailed,omitzero"`
	RolloutsHalted uint64 `json:"rolloutsHalted,omitzero"`
	RolloutsDone   uint64 `json:"rolloutsDone,omitzero"`
	// DrainsExpired counts the machines that were destroyed because their drain ran out.
	DrainsExpired uint64 `json:"drainsExpired,omitzero"`
	// FollowsFailed counts the failed calls of a [provisioning.Follower], and
	// CommitsFailed the events of the kind [provisioning.EventStoreFailed].
	FollowsFailed uint64 `json:"followsFailed,omitzero"`
	CommitsFailed uint64 `json:"commitsFailed,omitzero"`
	// Ignored counts the observations that changed nothing, by reason.
	Ignored map[string]uint64 `json:"ignored,omitzero"`
	// Faults counts the slots that the driver could not continue with. It counts
	// them again in every pass.
	Faults uint64 `json:"faults,omitzero"`
}

// Operation counts the operations of one kind.
type Operation struct {
	Dispatched uint64 `json:"dispatched"`
	InFlight   uint64 `json:"inFlight"` // dispatched and not ended
	// Ended has the time from dispatch to end, indexed by how the operation ended:
	// Ended[provisioning.ClassNone] are the successes.
	Ended [provisioning.ClassLeaseLost + 1]Histogram `json:"ended"`

	// The following operations are also in Ended.
	Expired       uint64 `json:"expired,omitzero"`       // the deadline came before the result
	OutOfCapacity uint64 `json:"outOfCapacity,omitzero"` // failed with [provisioning.ErrCapacity]
	QuotaReached  uint64 `json:"quotaReached,omitzero"`  // failed with [provisioning.ErrQuota]

	// GivenUp counts the operations that the driver gave up after
	// RetryPolicy.CancelLimit failures in a row.
	GivenUp uint64 `json:"givenUp,omitzero"`
}

// bounds include the default OperationTimeout (2 min) and the default
// BootstrapTimeout (30 min).
var bounds = [...]time.Duration{
	50 * time.Millisecond, 100 * time.Millisecond, 250 * time.Millisecond, 500 * time.Millisecond,
	time.Second, 2500 * time.Millisecond, 5 * time.Second, 10 * time.Second, 30 * time.Second,
	time.Minute, 2 * time.Minute, 5 * time.Minute, 10 * time.Minute, 30 * time.Minute, time.Hour,
}

// Bounds returns the upper bounds of the buckets of every [Histogram].
func Bounds() []time.Duration { return slices.Clone(bounds[:]) }

// Histogram is a distribution of durations.
type Histogram struct {
	Count uint64        `json:"count"`
	Sum   time.Duration `json:"sum"` // at most the largest Duration
	// Buckets[i] counts the durations that are not longer than Bounds()[i]. So the
	// buckets are cumulative, as in Prometheus.
	Buckets [len(bounds)]uint64 `json:"buckets"`
}

func (h *Histogram) add(took time.Duration) {
	h.Count++
	h.Sum += min(took, math.MaxInt64-h.Sum)
	for i, bound := range bounds {
		if took <= bound {
			h.Buckets[i]++
		}
	}
}

// Snapshot returns the counts so far.
func (c *Collector) Snapshot() Snapshot {
	c.mu.Lock()
	defer c.mu.Unlock()
	s := c.counts
	s.Ignored = maps.Clone(s.Ignored)
	return s
}

// OnEvent counts e. Set it as the OnEvent of a [provisioning.ControllerConfig] or
// [provisioning.Config].
func (c *Collector) OnEvent(e provisioning.Event) {
	c.mu.Lock()
	defer c.mu.Unlock()
	s := &c.counts
	switch e.Kind {
	case provisioning.EventStarted: // the operations of an earlier controller get no end
		for i := range s.Operations {
			s.Operations[i].InFlight = 0
		}
	case provisioning.EventDispatch:
		s.Operations[e.Operation].Dispatched++
		s.Operations[e.Operation].InFlight++
	case provisioning.EventObserved:
		if e.Operation != provisioning.NoOperation {
			s.Operations[e.Operation].end(&e)
		}
	case provisioning.EventGivenUp:
		s.Operations[e.Operation].GivenUp++
	case provisioning.EventIgnored:
		if s.Ignored == nil {
			s.Ignored = make(map[string]uint64)
		}
		s.Ignored[e.Reason]++
	case provisioning.EventAttemptStarted:
		s.AttemptsStarted++
	case provisioning.EventReady:
		s.TimeToReady.add(e.Took)
	case provisioning.EventAttemptFailed:
		if e.Cause == provisioning.OutOfCapacity {
			s.AttemptsOutOfCapacity++
		} else {
			s.AttemptsFailed++
		}
	case provisioning.EventDestroyed:
		s.AttemptsDestroyed++
	case provisioning.EventUpdateAccepted:
		s.UpdatesAccepted++
	case provisioning.EventUpdateRefused:
		s.UpdatesRefused++
	case provisioning.EventRolloutHalted:
		s.RolloutsHalted++
	case provisioning.EventRolloutDone:
		s.RolloutsDone++
	case provisioning.EventDrainExpired:
		s.DrainsExpired++
	case provisioning.EventFault:
		s.Faults++
	case provisioning.EventOrphan:
		s.Orphans++
	case provisioning.EventListFailed:
		s.ListsFailed++
	case provisioning.EventFollowFailed:
		s.FollowsFailed++
	case provisioning.EventStoreFailed:
		s.CommitsFailed++
	}
}

// end counts a completion.
func (o *Operation) end(e *provisioning.Event) {
	if o.InFlight > 0 { // 0: dispatched before the collector was set
		o.InFlight--
	}
	o.Ended[e.Class].add(e.Took)
	if e.Expired {
		o.Expired++
	}
	switch e.Cause {
	case provisioning.OutOfCapacity:
		o.OutOfCapacity++
	case provisioning.QuotaReached:
		o.QuotaReached++
	}
}

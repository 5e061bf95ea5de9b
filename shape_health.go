// This file defines the health policy of a group.

package provisioning

import (
	"math"
	"time"
)

// Health says when a node that became ready is replaced although its spec has not
// changed, and what happens to a machine that failed. Zero turns each field off.
// docs/change.md explains them with examples.
type Health struct {
	// ToleranceSeconds is how long a suspected node has to recover before it is drained
	// and replaced. It replaces the minute of [NodeSuspected]. If the backend is a
	// [Checker], it also turns checks on, and must be at least three times
	// [ControllerConfig.CheckInterval]. 600 suits most services.
	//
	// A suspicion keeps the tolerance with which it began, and the downtime of the service
	// does not count. One that began with a check needs another failed check after the
	// tolerance. So a node leaves at most two and a half intervals later than that.
	//
	// Agents may have died while the service was down. So after a restart, a group takes
	// no node down within its budget until each of its nodes was checked once, or the
	// tolerance has passed.
	ToleranceSeconds int `json:"toleranceSeconds,omitempty"`
	// MaxAgeSeconds is how long a node may be ready before it is replaced within the
	// budget of [Rollout], which needs a Surge or a MaxUnavailable for that. The limit
	// of each node is up to a tenth shorter, so nodes that began together do not leave
	// together. An old node stays while the budget is used up, and during a pause or a
	// halt. For a hard limit, use [Controller.LeaseEnds]. It must be at least twice
	// [Rollout.MinReadySeconds].
	MaxAgeSeconds int `json:"maxAgeSeconds,omitempty"`
	// KeepFailedSeconds is how long a machine that failed to boot or was suspected is
	// kept for inspection, at most a day. A group keeps one machine at a time, and only
	// one with its desired spec. The machine is billed, and it occupies its slot.
	//
	// An agent that exits before it is ready, or fails while it is unproven, is a failed boot.
	// One that exits after it has worked is not. In an outage no suspected machine is kept,
	// because all other repairs would wait for it.
	//
	// Neither a pause nor a restart extends the time. The machine goes earlier after Replace,
	// Retire, Retry, a new spec or a KeepFailedSeconds of 0, if it is lost, and if its slot is no
	// longer desired. With a Surge, a halt also takes it from a desired slot, because a halt
	// rents no stand-in. An agent that had joined may wake up and take a job meanwhile, so it is
	// drained once more at the end, unless it has exited.
	KeepFailedSeconds int `json:"keepFailedSeconds,omitempty"`
}

const maxKeepSeconds = 24 * 60 * 60

func (h *Health) tolerance() time.Duration { return time.Duration(h.ToleranceSeconds) * time.Second }
func (h *Health) maxAge() time.Duration    { return time.Duration(h.MaxAgeSeconds) * time.Second }
func (h *Health) keepTime() time.Duration  { return time.Duration(h.KeepFailedSeconds) * time.Second }

func (h *Health) validate(r *Rollout, report func(field, problem string, args ...any)) {
	number := func(field string, n, most int) {
		if n < 0 || n > most {
			report(field, "is %d, must be 0 to %d", n, most)
		}
	}
	number("health.toleranceSeconds", h.ToleranceSeconds, math.MaxInt32)
	number("health.maxAgeSeconds", h.MaxAgeSeconds, math.MaxInt32)
	number("health.keepFailedSeconds", h.KeepFailedSeconds, maxKeepSeconds)
	switch {
	case h.MaxAgeSeconds <= 0:
	case !r.gradual():
		report("health.maxAgeSeconds", "needs a rollout.maxUnavailable or a rollout.surge")
	case h.MaxAgeSeconds/2 < r.MinReadySeconds: // nodes would be old almost as soon as they are up
		report("health.maxAgeSeconds", "is %d, must be at least twice rollout.minReadySeconds", h.MaxAgeSeconds)
	}
}

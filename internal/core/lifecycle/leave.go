// This file says what speaks against a node: doubts about its machine, its reason to leave, and its failure.

package lifecycle

import (
	"slices"
	"strings"
	"time"

	"github.com/swactor/provisioning"
	"github.com/swactor/provisioning/internal/core/tag"
)

// Doubt says whether the machine seems lost. Most of that is forgotten when the node leaves.
type Doubt struct {
	State  provisioning.LossState // how far the controller has come with its judgement
	Reason string                 // for people; empty unless the last news of the machine is a loss or a suspicion
	Tag    tag.Tag                // that of Reason
	Since  time.Time              // when that news came
	// Unlisted says that the provider's last list lacks the machine, which may also mean that lists lag.
	Unlisted bool

	// SuspectedAt is the time of the last [provisioning.NodeSuspected] that was not withdrawn, and Tolerance is how long
	// the node has to recover from it. Accused says that it came from a report, and not from a check of the backend.
	SuspectedAt time.Time
	Tolerance   time.Duration
	Accused     bool
}

func doubtOf(r *provisioning.NodeRecord) Doubt {
	return Doubt{
		State: r.Loss.State, Reason: r.Loss.Reason, Tag: r.LossTag, Since: r.Loss.Since, Unlisted: !r.Loss.AbsentSince.IsZero(),
		SuspectedAt: r.Leaving.SuspectedAt, Tolerance: r.Leaving.Tolerance, Accused: !r.Leaving.SuspectedAt.IsZero() && !r.Leaving.Checked,
	}
}

func accusationOf(r *provisioning.NodeRecord) string {
	switch why := whyOf(r.Leaving.Reason); {
	case why == Stays && r.LossTag == tag.ByService:
		return r.Loss.Reason
	case why == Unhealthy && r.FailedTag == tag.ByService:
		return r.FailedReason
	}
	return ""
}

// SeemsLost reports whether there is any sign of a loss, however weak, or was one when the node began to leave.
func (d *Doubt) SeemsLost() bool {
	return d.State != provisioning.NoLoss || d.Unlisted || d.Reason != ""
}

// IsTolerated reports whether the controller has judged a suspicion, and now waits for the Tolerance to pass. Before
// that it waits a minute for other losses, because many at once are an outage.
func (d *Doubt) IsTolerated() bool {
	return d.State > provisioning.LossReported && !d.SuspectedAt.IsZero()
}

// Why is the reason for which a node leaves. It has only the distinctions of [provisioning.LeaveReason] that tenants make.
type Why uint8

// The reasons.
const (
	Stays     Why = iota
	Failed        // its boot or its agent has failed
	Lost          // its machine is lost, which may only mean that it is switched off
	Unhealthy     // a suspicion was not withdrawn in time
	Finished      // its agent has exited after its last job
	Undesired     // the shape has no place for it
	Replaced      // any other reason, such as a rollout, its age, a notice of the provider or the order of a person
)

func whyOf(reason provisioning.LeaveReason) Why {
	switch reason {
	case "":
		return Stays
	case "failed":
		return Failed
	case "lost":
		return Lost
	case "suspected":
		return Unhealthy
	case "finished":
		return Finished
	case "undesired":
		return Undesired
	}
	return Replaced
}

// IsFault reports whether the node leaves because something is wrong with its machine or its agent.
func (w Why) IsFault() bool { return w == Failed || w == Lost || w == Unhealthy }

// Leave says why a node leaves, and how far that is.
type Leave struct {
	// Why is set once. A node may have its reason a moment before its phase changes.
	Why Why
	// Planned says that nothing forces it to go now, as a fault or a notice would. Requested says that Retire or Replace was called.
	Planned, Requested bool
	// Deleting says that its cleanup has begun, which starts with the drain. A node that has failed gets there with the next pass.
	Deleting bool
	Held     bool // a tenant holds its drain; see [provisioning.ErrDrainHeld]
	Busy     bool // it has answered that it is finishing its work
	Kept     bool // its machine stays for inspection, or will after its drain
	// LockedOut says that it has no address at which it could be asked to drain, and that the limit of its drain stands
	// still. That happens while the provider answers neither look-ups nor lists, and also during a pause or while the
	// store fails.
	LockedOut bool

	WasLetGo  bool // it has data, and may have been told to end in this boot
	Forfeited bool // a person has given that data up, or the machine is gone
	Exited    bool // its agent has exited, perhaps while the node drained for another reason
	HadWork   bool // it may have had work when it left, or has joined since

	// LeaseEndsAt is when the provider has said that it takes the machine, or zero. LeaseOver says that such a time has
	// passed while no process ran.
	LeaseEndsAt time.Time
	LeaseOver   bool

	// AwaitsProxies says that its drain is held only until its proxies have dropped it.
	AwaitsProxies bool
	// GivenToHook says that the hook Drain of its service may have been called, so it does not return. AwaitsEnsure says that
	// it is free to go once the service has seen it leave.
	GivenToHook, AwaitsEnsure bool
	// HookWorks says that Drain holds it with a job. HookRefusal is the text of a hold for any other error of Drain, or "".
	HookWorks   bool
	HookRefusal string
}

var plannedReasons = []provisioning.LeaveReason{"undesired", "drained", "outdated", "aged", "outranked"}

func leaveOf(m *provisioning.ManagedNode) Leave {
	l := &m.Record.Leaving
	requested := l.Reason == "retired" || l.Reason == "replaced"
	return Leave{
		Planned: requested || slices.Contains(plannedReasons, l.Reason), Requested: requested, WasLetGo: l.WasLetGo, Forfeited: l.Forfeited,
		Why: whyOf(l.Reason), Deleting: m.Intent == provisioning.Deleting,
		Held: l.Held != "", Busy: l.Busy, Kept: !l.KeptUntil.IsZero(), Exited: l.Exited, HadWork: l.HadWork,
		AwaitsProxies: l.HeldTag == tag.AwaitsProxies,
		GivenToHook:   l.HookTag >= tag.HookAsked,
		AwaitsEnsure:  l.HeldTag == tag.AwaitsEnsure,
		HookWorks:     l.HeldTag == tag.HookWorks,
		HookRefusal:   hookRefusalOf(l),
		LockedOut:     m.Record.Connection == nil && !l.StoodSince.IsZero() && l.Held == "",
		LeaseEndsAt:   m.Record.Loss.LeaseEndsAt, LeaseOver: l.LeaseOver,
	}
}

func hookRefusalOf(l *provisioning.Leaving) string {
	if l.HeldTag != tag.HookFails && l.HeldTag != tag.HookHolds {
		return ""
	}
	return strings.TrimPrefix(l.Held, provisioning.ErrDrainHeld.Error()+": ")
}

// IsDecided reports whether the node has a reason to leave, or is being deleted. An old store may lack the reason.
func (l *Leave) IsDecided() bool { return l.Why != Stays || l.Deleting }

// LeaseEndsBy reports whether the provider has said that it takes the machine at this time or earlier.
func (l *Leave) LeaseEndsBy(t time.Time) bool {
	return !l.LeaseEndsAt.IsZero() && !l.LeaseEndsAt.After(t)
}

// Failure says what has gone wrong with the attempt.
type Failure struct {
	// Cause, Reason and At are zero unless the attempt has failed. Reason is for people.
	Cause  provisioning.FailureCause
	Reason string
	At     time.Time
	// Machines counts the attempts of the slot that have failed in a row after they had a machine.
	Machines int
	// LastError is that of the last call that failed, even if the attempt goes on. It may also say what a boot or a drain is
	// waiting for, which LastErrorTag tells.
	LastError    string
	LastErrorTag tag.Tag
	LastErrorAt  time.Time
}

func failureOf(m *provisioning.ManagedNode) Failure {
	return Failure{
		Cause: m.Record.FailedCause, Reason: m.Record.FailedReason, At: m.Record.FailedAt,
		Machines: int(m.Retry.FailedMachines), LastError: m.Retry.LastError, LastErrorTag: m.Retry.LastErrorTag, LastErrorAt: m.Retry.LastFailureAt,
	}
}

// MachineFailed reports whether the attempt has got a machine, and has then failed through the fault of that machine
// or its spec. That is so after a boot that times out, but not after a refused create or an interruption.
func (n *Node) MachineFailed() bool {
	return n.Failure.Cause == provisioning.OtherCause && n.Create.Refusal == NoRefusal && n.Failure.Machines > 0
}

// HasFailed reports whether the attempt has failed. A node that a rollout replaces has not, for example.
func (n *Node) HasFailed() bool { return !n.Failure.At.IsZero() }

// IsMissing reports whether the provider's last list lacks a machine with data. A machine that is switched off is still listed.
// While its drain is held, the record has only the first such list, and Unlisted comes after the SettleTime.
func (d *Doubt) IsMissing(l *Leave) bool { return d.Unlisted || l.Held && !d.Since.IsZero() }

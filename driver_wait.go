// This file lists the waits of a slot. Package wait has a row for each reason.
//
// The sentence of an explanation describes the present step, with its countdown. A wait is the
// lasting cause, so it stays the same between a call and the backoff that follows it.

package provisioning

import (
	"cmp"
	"slices"
	"strings"
	"time"

	"github.com/swactor/provisioning/internal/core/tag"
	"github.com/swactor/provisioning/internal/core/wait"
)

// A Wait is a cause for which a slot does not advance. docs/waits.md lists the reasons.
type Wait struct {
	// Reason is a stable word, such as "Throttled" or "DrainHeld". Later releases may add more.
	Reason string `json:"reason"`

	// Detail is for a person, so do not parse it. It quotes the backend, the check or the tenant if
	// they have said why. It has no countdown, so it changes only if the cause does.
	Detail string `json:"detail,omitempty"`

	// Until is when the wait ends at the latest, in the driver's clock. Another wait may follow. It is
	// zero if no time limit ends the wait, or while that limit stands still, as in a pause.
	Until time.Time `json:"until,omitzero"`
}

// Waits returns all that holds the slot up, beginning with what has to end first. For example, a slot
// whose machine has failed to boot, and whose next create the provider throttles, has the waits
// "Throttled" and "MachineFails". The result is empty if the slot is as desired, or if nothing
// keeps the next pass from taking its step.
func (e Explanation) Waits() []Wait {
	if e.whyNoSlot != "" {
		return nil
	}
	var own waitList
	own.add(e.pausedBy, e.pauseReason, noLimit)
	e.addGateWaits(&own)
	before := len(own)
	e.addDrainWait(&own)
	isDrained := len(own) > before
	if d := &e.Decision; d.Rule.Name == "keep-machine" {
		own.add(wait.Inspection, e.keptMachine+" is kept and billed", d.Until)
	}
	e.addLossWait(&own)
	e.addFailure(&own)
	if !isDrained { // Its calls and delays only ask whether the drain is over.
		e.addRuleWait(&own)
	}
	if len(own) == 0 && e.Decision.Action == NoAction {
		return nil
	}

	var stops waitList
	e.addStops(&stops)
	if len(stops) == 0 {
		return own
	}
	for i := range own {
		own[i].Until = noLimit
	}
	return append(stops, own...)
}

type waitList []Wait

// noLimit is the Until of a wait that time does not end.
var noLimit time.Time

// add ignores a reason that is nil, or in the list already.
func (l *waitList) add(r *wait.Reason, detail string, until time.Time) {
	if r != nil && !slices.ContainsFunc(*l, func(w Wait) bool { return w.Reason == r.Name }) {
		*l = append(*l, Wait{r.Name, detail, until})
	}
}

// addStops adds what keeps all slots from their steps. No time limit has an effect meanwhile.
func (e *Explanation) addStops(l *waitList) {
	if e.loop.stopped {
		l.add(wait.NotRunning, "", noLimit)
	}
	if hookClause(e.HookSince, e.Now) != "" {
		l.add(wait.EventHook, "", noLimit)
	}
	s := &e.store
	commitHangs := !s.since.IsZero() && e.Now.Sub(s.since) > slowCommit
	if s.err != "" || e.blockedBy == byStore || commitHangs {
		l.add(wait.StoreFails, cmp.Or(s.err, "it does not answer"), noLimit)
	}
	if err := e.Decision.Err; err != nil {
		l.add(wait.Fault, err.Error(), noLimit)
	}
}

// gateWaits has the reason for each way in which the gate holds a step back. It lacks byPause and
// byPermit, because Explanation.Paused and Explanation.Queued stand for them.
var gateWaits = map[blockReason]*wait.Reason{
	byStore:       wait.StoreFails,
	byListing:     wait.FirstList,
	byBrake:       wait.Brake,
	byOrphanPause: wait.Paused,
	bySlot:        wait.OrphanSlot,
	byCheck:       wait.FirstChecks,
	byPlacement:   wait.Alternative,
	byNewGroups:   wait.NewGroups,
	byPace:        wait.Rationed,
	byAccount:     wait.Account,
}

func (e *Explanation) addGateWaits(l *waitList) {
	if e.Capped {
		l.add(wait.SpendingCap, e.closures, noLimit)
	}
	switch reason := gateWaits[e.blockedBy]; e.blockedBy {
	case byStore, byOrphanPause: // Waits adds the store and the pause itself.
	case byListing, byAccount:
		l.add(reason, e.loop.listError, noLimit)
	case byBrake:
		l.add(reason, e.loss.reason, noLimit)
	case byPlacement:
		if !e.Capped && !e.SoldOut { // Those say more.
			l.add(reason, e.closures, noLimit)
		}
	case notBlocked:
		if e.mayGetAlternative {
			l.add(wait.Alternative, "", noLimit)
		}
	case byPace:
		if e.throttledBy == nil {
			l.add(reason, "", noLimit)
		}
	default:
		l.add(reason, "", e.blockedUntil.AsTime())
	}
	if e.awaitsTurn {
		l.add(wait.RateLimited, "", noLimit)
	}
	l.add(e.throttledBy, e.throttling, noLimit)
	if e.Queued {
		l.add(wait.MaxInFlight, "", noLimit)
	}
	if call := e.StillRunning; call != nil && e.Stage != StageDestroyed && cmp.Or(e.Pending, e.nextOperation).waitsFor(call.Kind) {
		l.add(wait.OverdueCall, "the call to "+call.Kind.Words(), noLimit)
	}
}

// hookWaits has the reason for each hold of a hook.
var hookWaits = map[MessageTag]*wait.Reason{
	tag.AwaitsEnsure: wait.Deregistration,
	tag.HookAsked:    wait.DrainHook,
	tag.HookFails:    wait.DrainHook,
	tag.HookWorks:    wait.DrainJob,
	tag.HookHolds:    wait.DrainHook,
}

func (e *Explanation) addDrainWait(l *waitList) {
	hold := strings.TrimPrefix(e.drainHold, ErrDrainHeld.Error()+": ")
	until := e.DrainBy.Add(e.drainRenewal)
	if e.drainSuspended || e.drainUnsent {
		until = noLimit
	}
	switch {
	case tag.IsOfHook(e.holdTag) && e.drainSuspended:
		l.add(hookWaits[e.holdTag], hold, noLimit)
	case tag.IsOfHook(e.holdTag):
		l.add(hookWaits[e.holdTag], hold, e.hookDeadline.AsTime())
	case e.Held:
		l.add(wait.HasData, hold, noLimit)
	case e.drainHold != "":
		l.add(wait.DrainHeld, hold, noLimit)
	case !e.DrainBy.After(e.Now):
	case e.drainOffline:
		l.add(wait.DrainOffline, e.LastError, noLimit)
	case e.drainUnanswered:
		l.add(wait.DrainUnanswered, e.LastError, until)
	case e.Failures > 0: // It has reported work before.
		l.add(wait.Working, e.LastError, until)
	default:
		l.add(wait.Working, cmp.Or(e.putOff, e.workText), until)
	}
}

// addLossWait adds why a machine that seems lost is not replaced yet.
func (e *Explanation) addLossWait(l *waitList) {
	loss := &e.loss
	tolerated := loss.toleratedUntil().AsTime()
	switch settled := e.AbsentSince.Add(e.settleTime); {
	case e.Held, e.Decision.Action == BeginDelete:
	case !e.Suspected() && e.AbsentSince.IsZero():
	case !e.Suspected() && settled.After(e.Now):
		l.add(wait.Unlisted, notListed, settled)
	case !e.Suspected():
		l.add(wait.Verdict, withReason(notListed, e.loop.listError), noLimit)
	case e.keptBy != nil:
		l.add(e.keptBy, cmp.Or(e.keptBecause, loss.reason), noLimit)
	case loss.state == LossDoubtful:
		l.add(wait.Outage, loss.reason, noLimit)
	case tolerated.After(e.Now) && (loss.state == LossReported || loss.checked):
		l.add(wait.Tolerance, loss.reason, tolerated)
	default:
		l.add(wait.Verdict, withReason(loss.reason, e.LastError), noLimit)
	}
}

// addFailure adds the last failure. That wait lasts until the slot has a ready node again, and not
// only during a backoff.
func (e *Explanation) addFailure(l *waitList) {
	if e.Ready || e.Held {
		return
	}
	reason, detail := wait.MachineFails, e.LastFailure()
	if e.isPastRefusal {
		detail = ""
	}
	failedCall := wait.CallFails
	if tag.BlamesOwnLimiter(e.lastErrorTag) {
		failedCall = wait.RateLimited
	}
	boots := e.Stage == StageBootstrapRunning && e.Intent == Active
	drains := e.DrainBy.After(e.Now) && !e.drainOffline
	isAboutMachine := drains || boots || e.lastErrorTag == tag.NoAddressYet
	hasNewerError := e.Failures > 0 && e.LastError != "" && e.LastError != detail
	if hasNewerError && !isAboutMachine {
		reason, detail = failedCall, e.LastError
	}
	if e.SoldOut {
		reason, detail = wait.SoldOut, cmp.Or(detail, e.closures)
	}
	switch e.refusal {
	case nil:
	case wait.CallFails:
		reason = failedCall
	default:
		reason = e.refusal
	}
	if detail != "" {
		l.add(reason, detail, noLimit)
	}
}

var refusals = map[FailureCause]*wait.Reason{OutOfCapacity: wait.SoldOut, QuotaReached: wait.Quota, InvalidSpec: wait.InvalidSpec}

// refusal returns why the slot of n has no machine, or nil if it has not been refused one. An attempt
// that has had no answer yet has the refusal of the one before it.
func (n *node) refusal() *wait.Reason {
	switch reason := cmp.Or(refusals[n.failedCause], refusals[n.setback]); {
	case n.lease != "":
		return nil
	case reason != nil:
		return reason
	case n.setback != NoCause:
		return wait.CallFails
	}
	return n.earlierRefusal()
}

// earlierRefusal returns why the attempt before a live one got no machine, or nil if it got one.
func (n *node) earlierRefusal() *wait.Reason {
	switch {
	case !n.isLive():
		return nil
	case n.lastFailure == OtherCause && n.failedMachines == 0:
		return wait.CallFails
	}
	return refusals[n.lastFailure]
}

// addRuleWait adds the wait of the ladder itself. A look-up and the delay before the next are one wait.
func (e *Explanation) addRuleWait(l *waitList) {
	needsAddress := e.Intent == Active && e.Stage == StageLeaseCreated
	switch d := &e.Decision; {
	case needsAddress && e.Paused: // The pause will stop the clock.
		l.add(wait.Address, e.said(tag.NoAddressYet), noLimit)
	case needsAddress && e.addressBy != 0 && !e.addressBy.AsTime().After(e.Now):
		l.add(wait.LastLookup, e.said(tag.NoAddressYet), noLimit)
	case needsAddress:
		l.add(wait.Address, e.said(tag.NoAddressYet), e.addressBy.AsTime())
	case d.Rule.Number == ruleAwaitBootstrap:
		l.add(wait.Boot, e.said(tag.NoJoinYet), d.Until)
	case d.Rule.Number == ruleAwaitOperation:
		l.add(wait.Call, "the call to "+e.Pending.Words(), d.Until)
	case e.waitsForTime():
		l.add(wait.Delay, "", d.Until)
	}
	if r := &e.rollout; e.Decision.Action == NoAction {
		l.add(r.reason, r.detail, r.until.AsTime())
		wantsBetterAlternative := e.Leaving == leavesOutranked && e.Ready
		if wantsBetterAlternative && r.reason == nil && !e.Capped {
			l.add(wait.Alternative, e.closures, noLimit)
		}
	}
}

package provisioning

import (
	"fmt"
	"math"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/stretchr/testify/require"
	"pgregory.net/rapid"

	"github.com/swactor/provisioning/internal/test/verify"
)

// ftPolicy returns the default policy without Jitter, changed by edits. The
// delays are 1, 2, 4, 8 … 60 s.
func ftPolicy(edits ...func(*RetryPolicy)) *RetryPolicy {
	p := RetryPolicy{Jitter: -1}
	for _, edit := range edits {
		edit(&p)
	}
	p = p.withDefaults()
	return &p
}

// ftFold is a test case: one observation folded into one node.
type ftFold struct {
	why    string
	from   ManagedNode
	policy *RetryPolicy // nil: ftPolicy
	see    Observation
	reason string
	// then makes the expected changes to the node; nil means none. The end of
	// the pending operation is expected for every completion that is applied.
	then func(*ManagedNode)
}

func ftFolds(t *testing.T, rows ...ftFold) {
	t.Helper()
	for _, row := range rows {
		t.Run(row.why, func(t *testing.T) {
			if row.policy == nil {
				row.policy = ftPolicy()
			}
			n := ftImport(t, row.from)
			want := n.export()
			reason := n.fold(&row.see, row.policy, nearestInstant(ftNow))
			require.Equal(t, row.reason, reason)
			if row.see.Kind == OperationCompleted && row.reason == "" {
				want.Pending = nil
			}
			if row.then != nil {
				row.then(&want)
			}
			require.Equal(t, want, n.export())

			if row.see.Kind == OperationCompleted {
				reason = n.fold(&row.see, row.policy, nearestInstant(ftAfter(time.Second)))
				require.Equal(t, NotPending, reason, "an operation ends once")
				require.Equal(t, want, n.export())
			}
		})
	}
}

// ftAll combines edits.
func ftAll(edits ...func(*ManagedNode)) func(*ManagedNode) {
	return func(m *ManagedNode) {
		for _, edit := range edits {
			edit(m)
		}
	}
}

// The three conditions of a node in which an operation can end. Each has two
// consecutive failures (and the one that ended a failed attempt), and one
// failure of the cleanup.

func ftActive(kind OperationKind, edits ...func(*ManagedNode)) ManagedNode {
	return ftNode(append(edits, ftFailures(2, 0), ftPending(kind))...)
}

func ftGivenUpOn(kind OperationKind, edits ...func(*ManagedNode)) ManagedNode {
	return ftNode(append(edits, ftFailures(2, 1), ftDeleting, ftPending(kind))...)
}

func ftAlreadyFailed(kind OperationKind, edits ...func(*ManagedNode)) ManagedNode {
	return ftNode(append(edits, ftFailures(2, 0), ftFailed, ftPending(kind))...)
}

// ftDone completes the pending operation of a node made by ftNode.
func ftDone(kind OperationKind, class FailureClass, edits ...func(*Completion)) Observation {
	c := Completion{Operation: OperationID{Attempt: ftAttempt, Sequence: ftNextSequence - 1}, Kind: kind, Class: class}
	if class != ClassNone {
		c.Message = "no luck"
	}
	for _, edit := range edits {
		edit(&c)
	}
	return Observation{Kind: OperationCompleted, Node: "w-0", Attempt: ftAttempt, Completion: c}
}

func ftBecause(cause FailureCause) func(*Completion) {
	return func(c *Completion) { c.Cause = cause }
}

func ftWithLease(c *Completion)    { c.Lease = "lease-new" }
func ftWithEndpoint(c *Completion) { c.Endpoint = &SSHEndpoint{Host: "192.0.2.9", Port: 2222} }
func ftWithSession(c *Completion)  { c.Session = ftSession }
func ftAsking(d time.Duration) func(*Completion) {
	return func(c *Completion) { c.RetryAfter = d }
}

// The effects of folds on a node.

func ftLeaseIs(m *ManagedNode)    { m.Record.Lease = "lease-new" }
func ftEndpointIs(m *ManagedNode) { m.Record.Connection = &SSHEndpoint{Host: "192.0.2.9", Port: 2222} }
func ftCreatedNow(m *ManagedNode) {
	m.Retry.CreatesSent, m.Retry.LastCreateAt = m.Retry.CreatesSent+1, ftNow
}
func ftInDoubt(m *ManagedNode) {
	m.Retry.Ambiguous, m.Retry.StageDeadline = CreateLease, ftAfter(DefaultAmbiguousCreateTimeout)
}
func ftForgotten(m *ManagedNode) { m.Retry.Ambiguous = NoOperation }
func ftNoSession(m *ManagedNode) { m.ActiveBootstrap = "" }
func ftEarlyDropped(m *ManagedNode) {
	m.Early = nil
}

// ftCleanupReset ends a cleanup step.
func ftCleanupReset(m *ManagedNode) {
	m.Retry.CleanupFailures, m.Retry.CancelsFailed, m.Retry.NextEffectAt = 0, 0, time.Time{}
}

// ftGone is what the loss of a machine changes after the deletion has begun.
func ftGone(m *ManagedNode) { m.Retry.DrainSince = ftNow }

func ftDoublings(n uint32) time.Duration {
	return min(time.Second<<(min(n, 10)-1), time.Minute)
}

// ftBacksOff counts one more failure and sets its delay.
func ftBacksOff(text string) func(*ManagedNode) {
	return func(m *ManagedNode) {
		count := &m.Retry.ConsecutiveFailures
		if m.Intent == Deleting {
			count = &m.Retry.CleanupFailures
		}
		*count++
		m.Retry.LastError, m.Retry.LastFailureAt, m.Retry.NextEffectAt = text, ftNow, ftAfter(ftDoublings(*count))
	}
}

// ftFails ends the attempt.
func ftFails(reason string) func(*ManagedNode) { return ftFailsAs(leavesFailed, reason) }

// ftLoses ends the attempt because its machine is lost.
func ftLoses(reason string) func(*ManagedNode) { return ftFailsAs(leavesLost, reason) }

// ftDrains begins the drain of a node that may have work.
func ftDrains(m *ManagedNode) {
	m.Record.Leaving.HadWork, m.Record.Leaving.DrainTimeout, m.Retry.DrainBy = true, time.Hour, ftAfter(time.Hour)
}

// ftHasJoined reports whether a join is on record, or held until its session is.
func ftHasJoined(m *ManagedNode) bool {
	return m.Record.Swactor.ID != "" || slices.ContainsFunc(m.Early, func(o Observation) bool { return o.Kind == SwactorJoined })
}

func ftFailsAs(why LeaveReason, reason string) func(*ManagedNode) {
	return func(m *ManagedNode) {
		if m.Record.Leaving.Reason = why; why != leavesLost && ftHasJoined(m) {
			ftDrains(m)
		}
		m.Retry.ConsecutiveFailures++
		m.Record.Stage, m.Record.Ready = StageFailed, false
		m.Record.FailedReason, m.Record.FailedCause, m.Record.FailedAt, m.Retry.LastError = reason, OtherCause, ftNow, reason
		m.Retry.LastFailureAt = ftNow
		if m.Record.Lease != "" {
			m.Retry.FailedMachines++
		}
		m.Retry.RestartAt = ftAfter(ftDoublings(m.Retry.ConsecutiveFailures))
		m.Retry.NextEffectAt, m.Retry.StageDeadline = time.Time{}, time.Time{}
	}
}

// ftNotBefore sets the wait that the provider asked for; 0 means none.
func ftNotBefore(asked time.Duration) func(*ManagedNode) {
	return func(m *ManagedNode) {
		if asked > 0 {
			m.Retry.RestartNotBefore = ftAfter(asked)
		}
	}
}

func ftHandsOff(m *ManagedNode) {
	m.Record.Stage, m.Record.Ready, m.Record.ReadyAt, m.Record.Swactor.HandedOffAt = StageDormant, true, ftNow, ftNow
	m.ActiveBootstrap = ""
	m.Retry = RetryState{FailuresBeforeReady: m.Retry.ConsecutiveFailures, FailedMachines: m.Retry.FailedMachines, CreatesSent: m.Retry.CreatesSent, LastCreateAt: m.Retry.LastCreateAt}
}

func TestFold_CreateLease(t *testing.T) {
	const kind, failed = CreateLease, "could not create the machine: no luck"
	doubt := ftAmbiguous(kind)
	outOfCapacity := ftAll(ftFails("could not create the machine: out of capacity: no luck"), func(m *ManagedNode) { m.Record.FailedCause = OutOfCapacity })
	ftFolds(t,
		ftFold{why: "success, Active: a machine without an endpoint", from: ftActive(kind, ftRequested), see: ftDone(kind, ClassNone, ftWithLease),
			then: ftAll(ftCreatedNow, ftLeaseIs, ftStage(StageLeaseCreated), ftStageDeadlineIn(10*time.Minute))},
		ftFold{why: "success, Active: a machine with an endpoint", from: ftActive(kind, ftRequested), see: ftDone(kind, ClassNone, ftWithLease, ftWithEndpoint),
			then: ftAll(ftCreatedNow, ftLeaseIs, ftEndpointIs, ftStage(StageEndpointKnown), ftStageDeadlineIn(30*time.Minute))},
		ftFold{why: "success, Active: the outcome is known", from: ftActive(kind, ftRequested, doubt, ftBackingOff(time.Hour)), see: ftDone(kind, ClassNone, ftWithLease),
			then: ftAll(ftCreatedNow, ftLeaseIs, ftForgotten, ftBackingOff(0), func(m *ManagedNode) { m.Retry.NextEffectAt = time.Time{} },
				ftStage(StageLeaseCreated), ftStageDeadlineIn(10*time.Minute))},
		ftFold{why: "success, Active: no limit is no deadline", from: ftActive(kind, ftRequested), see: ftDone(kind, ClassNone, ftWithLease),
			policy: ftPolicy(func(p *RetryPolicy) { p.EndpointTimeout = -1 }), then: ftAll(ftCreatedNow, ftLeaseIs, ftStage(StageLeaseCreated))},
		ftFold{why: "success, Active: no limit of the bootstrap either", from: ftActive(kind, ftRequested), see: ftDone(kind, ClassNone, ftWithLease, ftWithEndpoint),
			policy: ftPolicy(func(p *RetryPolicy) { p.BootstrapTimeout = -1 }), then: ftAll(ftCreatedNow, ftLeaseIs, ftEndpointIs, ftStage(StageEndpointKnown))},
		ftFold{why: "success, Deleting: a machine to destroy, in the stage it was", from: ftGivenUpOn(kind, ftRequested), see: ftDone(kind, ClassNone, ftWithLease, ftWithEndpoint),
			then: ftAll(ftCreatedNow, ftLeaseIs, ftEndpointIs, ftCleanupReset)},
		ftFold{why: "success, Deleting: resolved, and no create was sent", from: ftGivenUpOn(kind, ftRequested, func(m *ManagedNode) { m.Retry.CancelsFailed = 2 }), see: ftDone(kind, ClassNone, ftWithLease),
			then: ftAll(ftCreatedNow, ftLeaseIs, ftCleanupReset)},
		ftFold{why: "success, Deleting: an adoption", from: ftNode(ftRequested, ftFailures(2, 1), ftDeleting, ftPending(kind), ftResolving), see: ftDone(kind, ClassNone, ftWithLease),
			then: ftAll(ftLeaseIs, ftForgotten, ftCleanupReset)},
		ftFold{why: "success, Failed: a machine to destroy", from: ftAlreadyFailed(kind, ftRequested, doubt), see: ftDone(kind, ClassNone, ftWithLease),
			then: ftAll(ftCreatedNow, ftLeaseIs, ftForgotten)},

		ftFold{why: "a success without a lease, Active: a machine may exist", from: ftActive(kind, ftRequested), see: ftDone(kind, ClassNone, ftWithEndpoint),
			then: ftAll(ftCreatedNow, ftInDoubt, ftBacksOff("could not create the machine: the success names no lease"))},
		ftFold{why: "a success without a lease, Deleting", from: ftGivenUpOn(kind, ftRequested), see: ftDone(kind, ClassNone),
			then: ftAll(ftCreatedNow, doubt, ftBacksOff("could not create the machine: the success names no lease"))},
		ftFold{why: "a success without a lease, Failed", from: ftAlreadyFailed(kind, ftRequested), see: ftDone(kind, ClassNone), then: ftAll(ftCreatedNow, doubt)},

		ftFold{why: "Rejected, Active", from: ftActive(kind, ftRequested), see: ftDone(kind, ClassRejected), then: ftAll(ftBacksOff(failed))},
		ftFold{why: "Rejected, Active: the outcome is known", from: ftActive(kind, ftRequested, doubt), see: ftDone(kind, ClassRejected), then: ftAll(ftForgotten, ftBacksOff(failed))},
		ftFold{why: "Rejected, Deleting: nothing is there, and nothing to wait for", from: ftGivenUpOn(kind, ftRequested, doubt), see: ftDone(kind, ClassRejected, ftAsking(time.Hour)),
			then: ftAll(ftForgotten, ftCleanupReset)},
		ftFold{why: "Rejected, Failed: the first failure stands", from: ftAlreadyFailed(kind, ftRequested, doubt), see: ftDone(kind, ClassRejected), then: ftAll(ftForgotten)},

		ftFold{why: "out of capacity, Active: only a new attempt may choose another zone", from: ftActive(kind, ftRequested, doubt),
			see: ftDone(kind, ClassRejected, ftBecause(OutOfCapacity)), then: ftAll(ftForgotten, outOfCapacity)},
		ftFold{why: "out of capacity, Active: and the provider names a time", from: ftActive(kind, ftRequested),
			see:  ftDone(kind, ClassRejected, ftBecause(OutOfCapacity), ftAsking(10*time.Minute)),
			then: ftAll(outOfCapacity, ftRestartIn(10*time.Minute), ftNotBefore(10*time.Minute))},
		ftFold{why: "out of capacity, Deleting: nothing to wait for", from: ftGivenUpOn(kind, ftRequested, doubt),
			see: ftDone(kind, ClassRejected, ftBecause(OutOfCapacity)), then: ftAll(ftForgotten, ftCleanupReset)},
		ftFold{why: "out of capacity, Failed: the first failure stands", from: ftAlreadyFailed(kind, ftRequested, doubt),
			see: ftDone(kind, ClassRejected, ftBecause(OutOfCapacity)), then: ftAll(ftForgotten)},
		ftFold{why: "out of capacity, or not: still ambiguous", from: ftActive(kind, ftRequested), see: ftDone(kind, ClassAmbiguous, ftBecause(OutOfCapacity)),
			then: ftAll(ftCreatedNow, ftInDoubt, ftBacksOff("could not create the machine: out of capacity: no luck"))},
		ftFold{why: "never started, and out of capacity: the attempt goes on", from: ftActive(kind, ftRequested), see: ftDone(kind, ClassNotStarted, ftBecause(OutOfCapacity)),
			then: ftAll(ftCreatedNow, ftBacksOff("could not create the machine: out of capacity: no luck"))},
		ftFold{why: "the quota is reached: another attempt would meet it too", from: ftActive(kind, ftRequested), see: ftDone(kind, ClassRejected, ftBecause(QuotaReached)),
			then: ftAll(ftBacksOff("could not create the machine: quota reached: no luck"))},
		ftFold{why: "a cause that does not exist is none", from: ftActive(kind, ftRequested), see: ftDone(kind, ClassRejected, ftBecause(failureCauses)),
			then: ftAll(ftBacksOff(failed))},

		ftFold{why: "Ambiguous, Active", from: ftActive(kind, ftRequested), see: ftDone(kind, ClassAmbiguous), then: ftAll(ftCreatedNow, ftInDoubt, ftBacksOff(failed))},
		ftFold{why: "Ambiguous, Deleting", from: ftGivenUpOn(kind, ftRequested), see: ftDone(kind, ClassAmbiguous), then: ftAll(ftCreatedNow, doubt, ftBacksOff(failed))},
		ftFold{why: "Ambiguous, Deleting: asked, still ambiguous, and counted to no limit", from: ftNode(ftRequested, ftFailures(2, 1), ftDeleting, ftPending(kind), ftResolving),
			see: ftDone(kind, ClassAmbiguous), then: ftBacksOff(failed)},
		ftFold{why: "Ambiguous, Failed", from: ftAlreadyFailed(kind, ftRequested), see: ftDone(kind, ClassAmbiguous), then: ftAll(ftCreatedNow, doubt)},
		ftFold{why: "Ambiguous without a word", from: ftActive(kind, ftRequested), see: ftDone(kind, ClassAmbiguous, func(c *Completion) { c.Message = "" }),
			then: ftAll(ftCreatedNow, ftInDoubt, ftBacksOff("could not create the machine: Ambiguous"))},

		ftFold{why: "NotStarted, Active", from: ftActive(kind, ftRequested), see: ftDone(kind, ClassNotStarted), then: ftAll(ftCreatedNow, ftBacksOff(failed))},
		ftFold{why: "NotStarted, Active: an earlier create is still ambiguous", from: ftActive(kind, ftRequested, doubt), see: ftDone(kind, ClassNotStarted), then: ftAll(ftCreatedNow, ftBacksOff(failed))},
		ftFold{why: "NotStarted, Deleting: still ambiguous", from: ftNode(ftRequested, ftFailures(2, 1), ftDeleting, ftPending(kind), ftResolving), see: ftDone(kind, ClassNotStarted), then: ftBacksOff(failed)},
		ftFold{why: "NotStarted, Failed", from: ftAlreadyFailed(kind, ftRequested, doubt), see: ftDone(kind, ClassNotStarted), then: ftCreatedNow},

		ftFold{why: "LeaseLost, Active: the key cannot be used again", from: ftActive(kind, ftRequested, doubt), see: ftDone(kind, ClassLeaseLost),
			then: ftAll(ftCreatedNow, ftForgotten, ftLoses(failed), func(m *ManagedNode) { m.Retry.FailedMachines = 1 })},
		ftFold{why: "LeaseLost, Active: the dead machine is still billed (B11)", from: ftActive(kind, ftRequested), see: ftDone(kind, ClassLeaseLost, ftWithLease),
			then: ftAll(ftCreatedNow, ftLeaseIs, ftLoses(failed))},
		ftFold{why: "LeaseLost, Deleting: no wait", from: ftGivenUpOn(kind, ftRequested, doubt), see: ftDone(kind, ClassLeaseLost), then: ftAll(ftCreatedNow, ftForgotten, ftCleanupReset)},
		ftFold{why: "LeaseLost, Deleting: the dead machine is destroyed (B11)", from: ftNode(ftRequested, ftFailures(2, 1), ftDeleting, ftPending(kind), ftResolving), see: ftDone(kind, ClassLeaseLost, ftWithLease),
			then: ftAll(ftLeaseIs, ftForgotten, ftCleanupReset)},
		ftFold{why: "LeaseLost, Failed", from: ftAlreadyFailed(kind, ftRequested, doubt), see: ftDone(kind, ClassLeaseLost, ftWithLease), then: ftAll(ftCreatedNow, ftLeaseIs, ftForgotten)},
	)
}

// An incomplete endpoint means "not yet", and an ID that is too long counts as
// missing.
func TestFold_UnusableAnswers(t *testing.T) {
	long := strings.Repeat("x", maxText+1)
	for _, endpoint := range []SSHEndpoint{{}, {Port: 22}, {Host: "192.0.2.9"}, {Host: long, Port: 22}} {
		nowhere := func(c *Completion) { c.Endpoint = &endpoint }
		ftFolds(t,
			ftFold{why: "a create that does not know the address yet", from: ftNode(ftRequested, ftPending(CreateLease)), see: ftDone(CreateLease, ClassNone, ftWithLease, nowhere),
				then: ftAll(ftLeaseIs, ftCreatedNow, ftStage(StageLeaseCreated), ftStageDeadlineIn(DefaultEndpointTimeout))},
			ftFold{why: "a look-up: repeated, and not counted as a failure", from: ftNode(ftLeased, ftPending(LookupEndpoint)), see: ftDone(LookupEndpoint, ClassNone, nowhere),
				then: ftBackingOff(DefaultEndpointProbeInterval)},
		)
	}
	tooLong := func(what string) string { return what + " ID has more than 1024 bytes" }
	ftFolds(t,
		ftFold{why: "a lease that cannot be kept", from: ftNode(ftRequested, ftPending(CreateLease)), see: ftDone(CreateLease, ClassNone, func(c *Completion) { c.Lease = ProviderLeaseID(long) }),
			then: ftAll(ftCreatedNow, ftInDoubt, ftBacksOff(tooLong("could not create the machine: the lease")))},
		ftFold{why: "a dead machine that cannot be named is not taken for nothing", from: ftNode(ftRequested, ftPending(CreateLease)), see: ftDone(CreateLease, ClassLeaseLost, func(c *Completion) { c.Lease = ProviderLeaseID(long) }),
			then: ftAll(ftCreatedNow, ftInDoubt, ftBacksOff(tooLong("could not create the machine: the lease")))},
		ftFold{why: "a session that cannot be kept", from: ftStarting(), see: ftDone(StartBootstrap, ClassNone, func(c *Completion) { c.Session = BootstrapSessionID(long) }),
			then: ftAll(ftAmbiguous(StartBootstrap), ftBacksOff(tooLong("could not start the boot: the session")))},
		ftFold{why: "the longest that is allowed", from: ftNode(ftRequested, ftPending(CreateLease)), see: ftDone(CreateLease, ClassNone, func(c *Completion) { c.Lease = ProviderLeaseID(long[1:]) }),
			then: ftAll(func(m *ManagedNode) { m.Record.Lease = ProviderLeaseID(long[1:]) }, ftCreatedNow, ftStage(StageLeaseCreated), ftStageDeadlineIn(DefaultEndpointTimeout))},
	)
}

func TestFold_LookupEndpoint(t *testing.T) {
	const kind, failed = LookupEndpoint, "could not look up the machine: no luck"
	ftFolds(t,
		ftFold{why: "success, Active: the endpoint is known, and BootstrapTimeout starts", from: ftActive(kind, ftLeased), see: ftDone(kind, ClassNone, ftWithEndpoint),
			then: ftAll(ftEndpointIs, ftStage(StageEndpointKnown), ftStageDeadlineIn(30*time.Minute))},
		ftFold{why: "success, Deleting: a fact", from: ftGivenUpOn(kind, ftLeased), see: ftDone(kind, ClassNone, ftWithEndpoint), then: ftEndpointIs},
		ftFold{why: "success, Failed: a fact", from: ftAlreadyFailed(kind, ftLeased), see: ftDone(kind, ClassNone, ftWithEndpoint), then: ftEndpointIs},
		ftFold{why: "not yet, Active: a probe and no failure; the deadline stays where it is", from: ftActive(kind, ftLeased), see: ftDone(kind, ClassNone), then: ftBackingOff(2 * time.Second)},
		ftFold{why: "not yet, Active: the interval is the policy's", from: ftActive(kind, ftLeased), see: ftDone(kind, ClassNone),
			policy: ftPolicy(func(p *RetryPolicy) { p.EndpointProbeInterval = 7 }), then: ftBackingOff(7)},
		ftFold{why: "not yet, Deleting: no wait", from: ftGivenUpOn(kind, ftLeased), see: ftDone(kind, ClassNone)},
		ftFold{why: "not yet, Failed: no wait", from: ftAlreadyFailed(kind, ftLeased), see: ftDone(kind, ClassNone)},
		ftFold{why: "LeaseLost, Active: the machine is destroyed all the same", from: ftActive(kind, ftLeased), see: ftDone(kind, ClassLeaseLost), then: ftLoses(failed)},
		ftFold{why: "LeaseLost, Active: out of capacity after the create was accepted; no machine has failed", from: ftActive(kind, ftLeased),
			see:  ftDone(kind, ClassLeaseLost, ftBecause(OutOfCapacity)),
			then: ftAll(ftLoses("could not look up the machine: out of capacity: no luck"), func(m *ManagedNode) { m.Record.FailedCause, m.Retry.FailedMachines = OutOfCapacity, 0 })},
		ftFold{why: "LeaseLost, Deleting: no wait, the lease is destroyed", from: ftGivenUpOn(kind, ftLeased), see: ftDone(kind, ClassLeaseLost)},
		ftFold{why: "LeaseLost, Failed", from: ftAlreadyFailed(kind, ftLeased), see: ftDone(kind, ClassLeaseLost)},
	)
	for _, class := range []FailureClass{ClassRejected, ClassAmbiguous, ClassNotStarted} {
		ftFolds(t,
			ftFold{why: class.String() + ", Active", from: ftActive(kind, ftLeased), see: ftDone(kind, class), then: ftBacksOff(failed)},
			ftFold{why: class.String() + ", Deleting: no wait", from: ftGivenUpOn(kind, ftLeased), see: ftDone(kind, class, ftAsking(time.Hour))},
			ftFold{why: class.String() + ", Failed: the first failure stands", from: ftAlreadyFailed(kind, ftLeased), see: ftDone(kind, class)},
		)
	}
}

// ftSessionBegins records a new session.
func ftSessionBegins(m *ManagedNode) {
	m.ActiveBootstrap = ftSession
	b := &m.Record.Bootstrap
	b.Session, b.LastStage, b.LastObservedAt = ftSession, BootstrapStageCreated, ftNow
	b.LastStdoutSequence, b.LastStderrSequence = 0, 0
}

func TestFold_StartBootstrap(t *testing.T) {
	const kind, failed = StartBootstrap, "could not start the boot: no luck"
	doubt := ftAmbiguous(kind)
	resolving := func(edits ...func(*ManagedNode)) ManagedNode {
		return ftNode(append([]func(*ManagedNode){ftReachable, ftFailures(2, 1), ftDeleting, ftPending(kind), ftResolving}, edits...)...)
	}
	cancels := func(n uint32) func(*ManagedNode) { return func(m *ManagedNode) { m.Retry.CancelsFailed = n } }
	old := func(m *ManagedNode) {
		b := &m.Record.Bootstrap
		b.Session, b.LastStage, b.LastObservedAt = "old", BootstrapStageStreamError, ftAfter(-time.Hour)
		b.LastStdoutSequence, b.LastStderrSequence = 9, 9
	}
	ftFolds(t,
		ftFold{why: "success, Active; the stage deadline is kept", from: ftActive(kind, ftReachable), see: ftDone(kind, ClassNone, ftWithSession),
			then: ftAll(ftSessionBegins, ftStage(StageBootstrapRunning))},
		ftFold{why: "success, Active: the outcome is known, and the facts begin anew", from: ftActive(kind, ftReachable, doubt, old), see: ftDone(kind, ClassNone, ftWithSession),
			then: ftAll(ftSessionBegins, ftForgotten, ftStage(StageBootstrapRunning))},
		ftFold{why: "success, Deleting: a session to cancel", from: ftGivenUpOn(kind, ftReachable), see: ftDone(kind, ClassNone, ftWithSession), then: ftAll(ftSessionBegins, ftCleanupReset)},
		ftFold{why: "success, Deleting: the outcome is known", from: resolving(cancels(4)), see: ftDone(kind, ClassNone, ftWithSession), then: ftAll(ftSessionBegins, ftForgotten, ftCleanupReset)},
		ftFold{why: "success, Failed: a session to cancel", from: ftAlreadyFailed(kind, ftReachable, doubt), see: ftDone(kind, ClassNone, ftWithSession), then: ftAll(ftSessionBegins, ftForgotten)},

		ftFold{why: "a success without a session, Active", from: ftActive(kind, ftReachable), see: ftDone(kind, ClassNone),
			then: ftAll(doubt, ftBacksOff("could not start the boot: the success names no session"))},
		ftFold{why: "a success without a session, Deleting, counts to the limit like any doubt", from: resolving(), see: ftDone(kind, ClassNone),
			then: ftAll(cancels(1), ftBacksOff("could not start the boot: the success names no session"))},
		ftFold{why: "a success without a session, Failed", from: ftAlreadyFailed(kind, ftReachable), see: ftDone(kind, ClassNone), then: doubt},

		ftFold{why: "Rejected, Active: the attempt is over", from: ftActive(kind, ftReachable), see: ftDone(kind, ClassRejected), then: ftFails(failed)},
		ftFold{why: "Rejected, Active: no longer ambiguous", from: ftActive(kind, ftReachable, doubt), see: ftDone(kind, ClassRejected), then: ftAll(ftForgotten, ftFails(failed))},
		ftFold{why: "Rejected, Deleting: no wait", from: resolving(cancels(4)), see: ftDone(kind, ClassRejected), then: ftAll(ftForgotten, ftCleanupReset)},
		ftFold{why: "Rejected, Failed: the first failure stands", from: ftAlreadyFailed(kind, ftReachable, doubt), see: ftDone(kind, ClassRejected), then: ftForgotten},

		ftFold{why: "Ambiguous, Active", from: ftActive(kind, ftReachable), see: ftDone(kind, ClassAmbiguous), then: ftAll(doubt, ftBacksOff(failed))},
		ftFold{why: "Ambiguous, Deleting: of the start itself, counted to no limit", from: ftGivenUpOn(kind, ftReachable), see: ftDone(kind, ClassAmbiguous), then: ftAll(doubt, ftBacksOff(failed))},
		ftFold{why: "Ambiguous, Deleting: asked, counted to the limit", from: resolving(cancels(3)), see: ftDone(kind, ClassAmbiguous), then: ftAll(cancels(4), ftBacksOff(failed))},
		ftFold{why: "Ambiguous, Deleting: at the limit the start is abandoned and the lease is destroyed", from: resolving(cancels(4)), see: ftDone(kind, ClassAmbiguous),
			then: ftAll(ftBacksOff(failed), ftForgotten, ftCleanupReset, func(m *ManagedNode) { m.Retry.GivenUp = StartBootstrap })},
		ftFold{why: "Ambiguous, Deleting: a negative limit means no limit", from: resolving(cancels(math.MaxUint32)), see: ftDone(kind, ClassAmbiguous),
			policy: ftPolicy(func(p *RetryPolicy) { p.CancelLimit = -1 }), then: ftBacksOff(failed)},
		ftFold{why: "Ambiguous, Failed", from: ftAlreadyFailed(kind, ftReachable), see: ftDone(kind, ClassAmbiguous), then: doubt},

		ftFold{why: "NotStarted, Active: still ambiguous", from: ftActive(kind, ftReachable, doubt), see: ftDone(kind, ClassNotStarted), then: ftBacksOff(failed)},
		ftFold{why: "NotStarted, Active: not ambiguous", from: ftActive(kind, ftReachable), see: ftDone(kind, ClassNotStarted), then: ftBacksOff(failed)},
		ftFold{why: "NotStarted, Deleting: counted to the limit", from: resolving(cancels(3)), see: ftDone(kind, ClassNotStarted), then: ftAll(ftBacksOff(failed), cancels(4))},
		ftFold{why: "NotStarted, Failed: still ambiguous", from: ftAlreadyFailed(kind, ftReachable, doubt), see: ftDone(kind, ClassNotStarted)},

		ftFold{why: "LeaseLost, Active", from: ftActive(kind, ftReachable, doubt), see: ftDone(kind, ClassLeaseLost), then: ftAll(ftForgotten, ftLoses(failed))},
		ftFold{why: "LeaseLost, Deleting: no wait, the lease is destroyed", from: resolving(cancels(4)), see: ftDone(kind, ClassLeaseLost), then: ftAll(ftForgotten, ftCleanupReset)},
		ftFold{why: "LeaseLost, Failed", from: ftAlreadyFailed(kind, ftReachable, doubt), see: ftDone(kind, ClassLeaseLost), then: ftForgotten},
	)
}

func TestFold_BootstrapConvergenceObserved(t *testing.T) {
	const kind, failed = BootstrapConvergenceObserved, "could not confirm the join: no luck"
	lost := ftLoses("the node was lost: no luck")
	ftFolds(t,
		ftFold{why: "success, Active: hand off", from: ftActive(kind, ftJoined, ftBackingOff(time.Hour), func(m *ManagedNode) { m.Retry.LastError = "earlier" }), see: ftDone(kind, ClassNone), then: ftHandsOff},
		ftFold{why: "success, Deleting: nothing more", from: ftGivenUpOn(kind, ftJoined), see: ftDone(kind, ClassNone)},
		ftFold{why: "success, Failed: nothing more", from: ftAlreadyFailed(kind, ftJoined), see: ftDone(kind, ClassNone)},
		ftFold{why: "success, handed off already: nothing more", from: ftNode(ftReady, ftPending(kind)), see: ftDone(kind, ClassNone)},

		ftFold{why: "Rejected, Active: the attempt is over", from: ftActive(kind, ftJoined), see: ftDone(kind, ClassRejected), then: ftFails(failed)},
		ftFold{why: "Ambiguous, Active: repeated after a delay", from: ftActive(kind, ftJoined), see: ftDone(kind, ClassAmbiguous), then: ftBacksOff(failed)},
		ftFold{why: "NotStarted, Active: repeated after a delay", from: ftActive(kind, ftJoined), see: ftDone(kind, ClassNotStarted), then: ftBacksOff(failed)},
		ftFold{why: "LeaseLost, Active: the attempt is over", from: ftActive(kind, ftJoined), see: ftDone(kind, ClassLeaseLost), then: ftLoses(failed)},

		ftFold{why: "LeaseLost, handed off already: the node is lost, soon after it became ready", see: ftDone(kind, ClassLeaseLost),
			from: ftNode(ftReady, ftPending(kind), func(m *ManagedNode) { m.Retry.FailuresBeforeReady = 4 }), then: ftAll(ftFailures(4, 0), lost)},
		ftFold{why: "LeaseLost, handed off already, asks for time", see: ftDone(kind, ClassLeaseLost, ftAsking(90*time.Second)),
			from: ftNode(ftReady, ftPending(kind)), then: ftAll(lost, ftRestartIn(90*time.Second), ftNotBefore(90*time.Second))},
		ftFold{why: "LeaseLost, handed off and given up on", from: ftGivenUpOn(kind, ftReady), see: ftDone(kind, ClassLeaseLost), then: ftGone},
		ftFold{why: "LeaseLost, handed off and failed: nothing more", from: ftAlreadyFailed(kind, ftReady), see: ftDone(kind, ClassLeaseLost)},
	)
	for _, class := range []FailureClass{ClassRejected, ClassAmbiguous, ClassNotStarted, ClassLeaseLost} {
		ftFolds(t,
			ftFold{why: class.String() + ", Deleting: no wait", from: ftGivenUpOn(kind, ftJoined), see: ftDone(kind, class, ftAsking(time.Hour))},
			ftFold{why: class.String() + ", Failed: the first failure stands", from: ftAlreadyFailed(kind, ftJoined), see: ftDone(kind, class)},
		)
		if class != ClassLeaseLost {
			ftFolds(t, ftFold{why: class.String() + ", handed off already: harmless", from: ftNode(ftReady, ftPending(kind)), see: ftDone(kind, class, ftAsking(time.Hour))})
		}
	}
}

func TestFold_CancelBootstrap(t *testing.T) {
	const kind, failed = CancelBootstrap, "could not stop the boot: no luck"
	cancels := func(n uint32) func(*ManagedNode) { return func(m *ManagedNode) { m.Retry.CancelsFailed = n } }
	says := func(stage BootstrapStage) func(*ManagedNode) {
		return func(m *ManagedNode) { m.Record.Bootstrap.LastStage = stage }
	}
	givenUp := func(m *ManagedNode) { m.Retry.GivenUp = CancelBootstrap }
	limit := func(n int) *RetryPolicy { return ftPolicy(func(p *RetryPolicy) { p.CancelLimit = n }) }
	ftFolds(t,
		ftFold{why: "success", from: ftGivenUpOn(kind, ftRunning, cancels(3)), see: ftDone(kind, ClassNone), then: ftAll(ftNoSession, says(BootstrapStageCancelled), ftCleanupReset)},
		ftFold{why: "success after convergence was seen", from: ftGivenUpOn(kind, ftJoined, says(BootstrapStageConverged)), see: ftDone(kind, ClassNone),
			then: ftAll(ftNoSession, says(BootstrapStageCancelled), ftCleanupReset)},
		ftFold{why: "success after the bootstrap broke: the first end stands", from: ftGivenUpOn(kind, ftRunning, says(BootstrapStageStreamError)), see: ftDone(kind, ClassNone),
			then: ftAll(ftNoSession, ftCleanupReset)},
		ftFold{why: "success of a failed attempt", from: ftGivenUpOn(kind, ftRunning, ftFailed), see: ftDone(kind, ClassNone), then: ftAll(ftNoSession, says(BootstrapStageCancelled), ftCleanupReset)},
		ftFold{why: "NotStarted says nothing about the host, and is not counted to the limit", from: ftGivenUpOn(kind, ftRunning, cancels(4)), see: ftDone(kind, ClassNotStarted), then: ftBacksOff(failed)},
		ftFold{why: "LeaseLost: no machine, no session, no wait", from: ftGivenUpOn(kind, ftRunning, cancels(4)), see: ftDone(kind, ClassLeaseLost), then: ftAll(ftNoSession, ftCleanupReset)},
	)
	for _, class := range []FailureClass{ClassRejected, ClassAmbiguous} {
		ftFolds(t,
			ftFold{why: class.String() + ": the session is kept", from: ftGivenUpOn(kind, ftRunning), see: ftDone(kind, class), then: ftAll(cancels(1), ftBacksOff(failed))},
			ftFold{why: class.String() + ": the fourth in a row", from: ftGivenUpOn(kind, ftRunning, cancels(3)), see: ftDone(kind, class), then: ftAll(cancels(4), ftBacksOff(failed))},
			ftFold{why: class.String() + ": the fifth gives the session up, its facts stay, and the lease is next at once", from: ftGivenUpOn(kind, ftRunning, cancels(4)), see: ftDone(kind, class, ftAsking(time.Hour)),
				then: ftAll(ftBacksOff(failed), ftNoSession, ftCleanupReset, givenUp)},
			ftFold{why: class.String() + ": a limit of one gives up at once", from: ftGivenUpOn(kind, ftRunning), see: ftDone(kind, class), policy: limit(1),
				then: ftAll(ftBacksOff(failed), ftNoSession, ftCleanupReset, givenUp)},
			ftFold{why: class.String() + ": a negative limit means no limit", from: ftGivenUpOn(kind, ftRunning, cancels(math.MaxUint32)), see: ftDone(kind, class), policy: limit(-1), then: ftBacksOff(failed)},
		)
	}
}

func TestFold_DestroyLease(t *testing.T) {
	const kind, failed = DestroyLease, "could not destroy the machine: no luck"
	gone := ftAll(ftCleanupReset, func(m *ManagedNode) { m.Record.Lease, m.Record.Connection = "", nil })
	ftFolds(t,
		ftFold{why: "success", from: ftGivenUpOn(kind, ftReachable), see: ftDone(kind, ClassNone), then: gone},
		ftFold{why: "LeaseLost: gone as well", from: ftGivenUpOn(kind, ftReachable), see: ftDone(kind, ClassLeaseLost, ftAsking(time.Hour)), then: gone},
		ftFold{why: "success of a failed attempt: the restart time stays", from: ftGivenUpOn(kind, ftReady, ftFailed), see: ftDone(kind, ClassNone), then: gone},
	)
	for _, class := range []FailureClass{ClassRejected, ClassAmbiguous, ClassNotStarted} {
		ftFolds(t,
			ftFold{why: class.String() + ": the facts are kept", from: ftGivenUpOn(kind, ftReachable), see: ftDone(kind, class), then: ftBacksOff(failed)},
			ftFold{why: class.String() + " asks for time", from: ftGivenUpOn(kind, ftReachable), see: ftDone(kind, class, ftAsking(20*time.Minute)), then: ftAll(ftBacksOff(failed), ftBackingOff(20*time.Minute))},
		)
	}
}

// Of all completions, only the answer to a repeated create or start resolves an
// ambiguous one. The tests of lost machines and of CancelLimit cover the other
// ways to resolve a start.
func TestFold_AmbiguityIsSticky(t *testing.T) {
	stages := map[OperationKind]func(*ManagedNode){CreateLease: ftRequested, LookupEndpoint: ftLeased, StartBootstrap: ftReachable,
		BootstrapConvergenceObserved: ftJoined, CancelBootstrap: ftRunning, DestroyLease: ftReachable, DrainNode: ftReachable}
	for kind := CreateLease; kind < operationKinds; kind++ {
		for class := ClassNone; class < failureClasses; class++ {
			for _, remembered := range []OperationKind{NoOperation, CreateLease, StartBootstrap} {
				for name, life := range map[string]func(OperationKind, ...func(*ManagedNode)) ManagedNode{"Active": ftActive, "Deleting": ftGivenUpOn, "Failed": ftAlreadyFailed} {
					if kind == BootstrapConvergenceObserved && class == ClassNone && name == "Active" {
						continue // a ready node has no ambiguous operation
					}
					n := ftImport(t, life(kind, stages[kind], ftAmbiguous(remembered)))
					done := ftDone(kind, class, ftWithLease, ftWithSession)
					require.Empty(t, n.fold(&done, ftPolicy(), nearestInstant(ftNow)))
					want := remembered
					if kind == CreateLease || kind == StartBootstrap {
						switch class {
						case ClassAmbiguous:
							want = kind
						case ClassNone, ClassRejected, ClassLeaseLost:
							if remembered == kind {
								want = NoOperation
							}
						}
					}
					require.Equal(t, want, n.ambiguous, "%s: %s ends as %s, remembered was %s", name, kind, class, remembered)
				}
			}
		}
	}
}

// The class of a completion comes from the executor, which users may implement.
// An unknown class counts as Ambiguous.
func TestFold_UnknownClass(t *testing.T) {
	ftFolds(t,
		ftFold{why: "create", from: ftActive(CreateLease, ftRequested), see: ftDone(CreateLease, failureClasses), then: ftAll(ftCreatedNow, ftInDoubt, ftBacksOff("could not create the machine: no luck"))},
		ftFold{why: "start", from: ftActive(StartBootstrap, ftReachable), see: ftDone(StartBootstrap, math.MaxUint8), then: ftAll(ftAmbiguous(StartBootstrap), ftBacksOff("could not start the boot: no luck"))},
		ftFold{why: "destroy", from: ftGivenUpOn(DestroyLease, ftReachable), see: ftDone(DestroyLease, failureClasses), then: ftBacksOff("could not destroy the machine: no luck")},
	)
}

func TestFold_RetryAfter(t *testing.T) {
	const failed = "could not create the machine: no luck"
	policy := func(edit func(*RetryPolicy)) *RetryPolicy { return ftPolicy(edit) }
	for _, row := range []struct {
		why    string
		ask    time.Duration
		policy *RetryPolicy
		wait   time.Duration // after the third failure
	}{
		{"nothing asked: the delay", 0, ftPolicy(), 4 * time.Second},
		{"less than the delay shortens nothing", time.Second, ftPolicy(), 4 * time.Second},
		{"a negative wait shortens nothing", math.MinInt64, ftPolicy(), 4 * time.Second},
		{"more than the delay", 5 * time.Second, ftPolicy(), 5 * time.Second},
		{"more than MaxDelay", 90 * time.Second, ftPolicy(), 90 * time.Second},
		{"up to an hour", time.Hour, ftPolicy(), time.Hour},
		{"not more", time.Hour + 1, ftPolicy(), time.Hour},
		{"nor for ever", math.MaxInt64, ftPolicy(), time.Hour},
		{"the bound is the policy's", time.Hour, policy(func(p *RetryPolicy) { p.MaxRetryAfter = 7 * time.Second }), 7 * time.Second},
		{"the bound does not shorten the delay", time.Hour, policy(func(p *RetryPolicy) { p.MaxRetryAfter = time.Second }), 4 * time.Second},
	} {
		ftFolds(t,
			ftFold{why: row.why, policy: row.policy, from: ftActive(CreateLease, ftRequested), see: ftDone(CreateLease, ClassRejected, ftAsking(row.ask)),
				then: ftAll(ftBacksOff(failed), ftBackingOff(row.wait))},
			ftFold{why: row.why + ", RestartAt", policy: row.policy, from: ftActive(StartBootstrap, ftReachable), see: ftDone(StartBootstrap, ClassRejected, ftAsking(row.ask)),
				then: ftAll(ftFails("could not start the boot: no luck"), ftRestartIn(row.wait), ftNotBefore(min(max(row.ask, 0), row.policy.MaxRetryAfter)))},
		)
	}
	for kind, from := range map[OperationKind]func(*ManagedNode){CreateLease: ftRequested, LookupEndpoint: ftLeased, BootstrapConvergenceObserved: ftJoined} {
		n := ftImport(t, ftActive(kind, from))
		done := ftDone(kind, ClassLeaseLost, ftAsking(10*time.Minute))
		n.fold(&done, ftPolicy(), nearestInstant(ftNow))
		require.Equal(t, ftAfter(10*time.Minute), n.restartAt.time(), kind)
	}
}

// A node that still works is asked again after 2, 4, 8 … 60 s, and at DrainBy
// at the latest.
func TestFold_DrainNode(t *testing.T) {
	left := func(d time.Duration) func(*ManagedNode) {
		return func(m *ManagedNode) { m.Retry.DrainSince, m.Retry.DrainBy = ftAfter(d-time.Hour), ftAfter(d) }
	}
	draining := func(d time.Duration, edits ...func(*ManagedNode)) ManagedNode {
		return ftNode(append(edits, ftReady, ftDeleting, ftFailures(0, 1), ftPending(DrainNode), left(d))...)
	}
	working := func(c *Completion) { c.Working = true }
	over := ftAll(ftCleanupReset, func(m *ManagedNode) { m.Retry.DrainBy = time.Time{} })
	lost := Observation{Kind: NodeLost, Node: "w-0", Attempt: ftAttempt}
	const hour = time.Hour
	ftFolds(t,
		ftFold{why: "no work is left", from: draining(hour), see: ftDone(DrainNode, ClassNone), then: over},
		ftFold{why: "the machine is lost", from: draining(hour), see: ftDone(DrainNode, ClassLeaseLost), then: over},
		ftFold{why: "another operation finds that out", from: ftNode(ftReady, ftDeleting, ftPending(LookupEndpoint), left(hour)), see: ftDone(LookupEndpoint, ClassLeaseLost), then: over},
		ftFold{why: "the first call finds work: no failure", from: draining(hour), see: ftDone(DrainNode, ClassNone, working), then: ftBackingOff(2 * time.Second)},
		ftFold{why: "the second", from: draining(hour - 2*time.Second), see: ftDone(DrainNode, ClassNone, working), then: ftBackingOff(4 * time.Second)},
		ftFold{why: "the third", from: draining(hour - 6*time.Second), see: ftDone(DrainNode, ClassNone, working), then: ftBackingOff(8 * time.Second)},
		ftFold{why: "a late one", from: draining(30 * time.Minute), see: ftDone(DrainNode, ClassNone, working), then: ftBackingOff(time.Minute)},
		ftFold{why: "the last", from: draining(time.Second), see: ftDone(DrainNode, ClassNone, working), then: ftBackingOff(time.Second)},
		ftFold{why: "the backend names the wait", from: draining(hour), see: ftDone(DrainNode, ClassNone, working, ftAsking(5*time.Minute)), then: ftBackingOff(5 * time.Minute)},
		ftFold{why: "an error counts, but not as a cancel", from: draining(hour), see: ftDone(DrainNode, ClassRejected), then: ftBacksOff("could not drain the node: no luck")},
		ftFold{why: "no error delays the destroy", from: draining(time.Second), see: ftDone(DrainNode, ClassAmbiguous), then: ftAll(ftBacksOff("could not drain the node: no luck"), ftBackingOff(time.Second))},
		ftFold{why: "an answer after the loss", from: draining(hour, func(m *ManagedNode) {}), see: lost, then: ftAll(over, func(m *ManagedNode) { m.Pending.Deadline = ftNow })},
		ftFold{why: "a loss ends the wait for the next call", from: ftNode(ftReady, ftDeleting, ftBackingOff(time.Minute), left(hour)), see: lost, then: over},
		ftFold{why: "a loss changes nothing about a destroy that backs off", from: ftNode(ftReady, ftDeleting, ftBackingOff(time.Minute)), see: lost, then: ftGone},
	)
	n := ftImport(t, draining(hour))
	n.endDrain(nearestInstant(ftNow))
	done := ftDone(DrainNode, ClassRejected)
	require.Empty(t, n.fold(&done, ftPolicy(), nearestInstant(ftNow)))
	require.Zero(t, n.cleanupFailures, "it does not matter any more")
}

// Replace drains a node that has been ready. It destroys any other node at once.
func TestFold_ReplaceDrains(t *testing.T) {
	replace := Observation{Kind: ReplaceRequested, Node: "w-0", Attempt: ftAttempt}
	for _, c := range []struct {
		from   ManagedNode
		policy *RetryPolicy
		want   time.Time
	}{
		{ftNode(ftReady), ftPolicy(), ftAfter(time.Hour)},
		{ftNode(ftReady), ftPolicy(func(p *RetryPolicy) { p.DrainTimeout = -1 }), time.Time{}},
		{ftNode(ftRunning), ftPolicy(), time.Time{}},
	} {
		n := ftImport(t, c.from)
		require.Empty(t, n.fold(&replace, c.policy, nearestInstant(ftNow)))
		require.Equal(t, c.want, n.drainBy.time())
		n.beginDelete(leavesUndesired, c.policy, nearestInstant(ftAfter(time.Second)))
		require.Equal(t, c.want, n.drainBy.time())
	}
}

// With MaxRestartDelay the delay depends on the number of consecutive attempts
// that had a machine.
func TestFold_MaxRestartDelay(t *testing.T) {
	hour := ftPolicy(func(p *RetryPolicy) { p.MaxRestartDelay = time.Hour })
	counts := func(failures, machines uint32, edits ...func(*ManagedNode)) ManagedNode {
		return ftNode(append(edits, ftFailures(failures, 0), func(m *ManagedNode) { m.Retry.FailedMachines = machines })...)
	}
	readyFor := func(d time.Duration, m ManagedNode) ManagedNode {
		m.Record.ReadyAt, m.Retry.ConsecutiveFailures, m.Retry.FailuresBeforeReady = ftAfter(-d), 0, 20
		return m
	}
	soldOut := ftDone(CreateLease, ClassRejected, ftBecause(OutOfCapacity))
	refused := ftDone(StartBootstrap, ClassRejected)
	lost := Observation{Kind: NodeLost, Node: "w-0", Attempt: ftAttempt}
	replaced := Observation{Kind: ReplaceRequested, Node: "w-0", Attempt: ftAttempt}
	for _, c := range []struct {
		why      string
		policy   *RetryPolicy
		from     ManagedNode
		see      Observation
		wait     time.Duration
		machines uint32
	}{
		{"the first machine", hour, counts(0, 0, ftReachable, ftPending(StartBootstrap)), refused, time.Second, 1},
		{"the seventh: beyond MaxDelay", hour, counts(6, 6, ftReachable, ftPending(StartBootstrap)), refused, 64 * time.Second, 7},
		{"the thirteenth: not beyond an hour", hour, counts(12, 12, ftReachable, ftPending(StartBootstrap)), refused, time.Hour, 13},
		{"not set: MaxDelay", ftPolicy(), counts(12, 12, ftReachable, ftPending(StartBootstrap)), refused, time.Minute, 13},
		{"refused creates do not count, but no wait is shorter for it", hour, counts(20, 1, ftReachable, ftPending(StartBootstrap)), refused, time.Minute, 2},
		{"a refused create costs nothing, and ends no row", hour, counts(12, 12, ftRequested, ftPending(CreateLease)), soldOut, time.Minute, 12},
		{"lost when hardly ready", hour, readyFor(time.Minute, counts(0, 12, ftReady)), lost, time.Hour, 13},
		{"replaced when hardly ready", hour, readyFor(time.Minute, counts(0, 12, ftReady)), replaced, time.Hour, 13},
		{"lost after StableAfter", hour, readyFor(10*time.Minute, counts(0, 12, ftReady)), lost, time.Second, 1},
	} {
		n := ftImport(t, c.from)
		require.Empty(t, n.fold(&c.see, c.policy, nearestInstant(ftNow)), c.why)
		require.Equal(t, ftAfter(c.wait), n.restartAt.time(), c.why)
		require.Equal(t, c.machines, n.failedMachines, c.why)
	}
}

// After a corrected spec the next attempt waits at most MaxDelay from then on,
// but at least as long as the provider asked for.
func TestFoldCorrection(t *testing.T) {
	hour := ftPolicy(func(p *RetryPolicy) { p.MaxRestartDelay = time.Hour })
	for _, c := range []struct {
		why         string
		left, asked time.Duration
		want        time.Duration
	}{
		{"cut", 40 * time.Minute, 0, time.Minute},
		{"nothing to cut", 59 * time.Second, 0, 59 * time.Second},
		{"over already", -time.Second, 0, -time.Second},
		{"the provider named a time", 40 * time.Minute, 10 * time.Minute, 10 * time.Minute},
		{"and a shorter one", 40 * time.Minute, time.Second, time.Minute},
	} {
		n := ftImport(t, ftNode(ftFailures(12, 0), ftFailed, ftDeleting, ftDestroyed, ftRestartIn(c.left), ftNotBefore(c.asked)))
		require.False(t, n.corrected(n.template), "the spec is the same")
		require.False(t, n.corrected(nil), "the slot is not desired")
		require.True(t, n.corrected(ftDrifted.template()))
		n.foldCorrection(hour, nearestInstant(ftNow))
		require.Equal(t, ftAfter(c.want), n.restartAt.time(), c.why)
		n.foldCorrection(hour, nearestInstant(ftAfter(30*time.Second)))
		require.Equal(t, ftAfter(c.want), n.restartAt.time(), "%s: a second time changes nothing", c.why)
	}
	require.False(t, ftImport(t, ftNode(ftReady)).corrected(ftDrifted.template()), "it has not failed")

	// The slots of a group are corrected together and must not restart
	// together.
	hour.Jitter = 0.5
	waits := map[instant]bool{}
	for attempt := range NodeAttemptID(100) {
		n := ftImport(t, ftNode(ftFailures(12, 0), ftFailed, ftDeleting, ftDestroyed, ftRestartIn(time.Hour)))
		n.attempt = attempt + 1
		n.foldCorrection(hour, nearestInstant(ftNow))
		waits[n.restartAt] = true
	}
	require.Greater(t, len(waits), 95)
}

func TestFold_CountsStayAtTheLargest(t *testing.T) {
	n := ftImport(t, ftNode(ftRequested, ftFailures(math.MaxUint32, 0), ftPending(CreateLease)))
	done := ftDone(CreateLease, ClassRejected)
	n.fold(&done, ftPolicy(), nearestInstant(ftNow))
	require.Equal(t, uint32(math.MaxUint32), n.failures)
	require.Equal(t, ftAfter(time.Minute), n.nextEffectAt.time())

	n = ftImport(t, ftNode(ftLeased, ftDeleting, ftFailures(0, math.MaxUint32), ftPending(DestroyLease)))
	done = ftDone(DestroyLease, ClassRejected)
	n.fold(&done, ftPolicy(), nearestInstant(ftNow))
	require.Equal(t, uint32(math.MaxUint32), n.cleanupFailures)
	require.Zero(t, n.failures)
}

// Each cleanup step has its own failure count.
func TestFold_CleanupFailuresPerStep(t *testing.T) {
	n := ftImport(t, ftNode(ftReachable, ftDeleting, ftAmbiguous(StartBootstrap)))
	p := ftPolicy()
	for _, step := range []struct {
		rule  string
		class FailureClass
		want  uint32
	}{
		{"resolve-ambiguous", ClassAmbiguous, 1}, {"resolve-ambiguous", ClassNotStarted, 2}, {"resolve-ambiguous", ClassNone, 0},
		{"cancel-bootstrap", ClassRejected, 1}, {"cancel-bootstrap", ClassAmbiguous, 2}, {"cancel-bootstrap", ClassNotStarted, 3}, {"cancel-bootstrap", ClassNone, 0},
		{"destroy-lease", ClassAmbiguous, 1}, {"destroy-lease", ClassRejected, 2}, {"destroy-lease", ClassNone, 0},
	} {
		d := decide(n, nil, maxInstant)
		require.Equal(t, step.rule, d.Name)
		e := recorded(n, d.operation, d.Number == ruleResolve, p, nearestInstant(ftNow))
		o := Observation{Kind: OperationCompleted, Attempt: n.attempt, Completion: Completion{Operation: e.Operation, Kind: e.Kind, Class: step.class, Session: ftSession}}
		require.Empty(t, n.fold(&o, p, nearestInstant(ftNow)))
		require.Equal(t, step.want, n.cleanupFailures, step.rule)
		if step.want == 0 {
			require.Zero(t, n.nextEffectAt, "the next step does not wait")
		} else {
			require.Equal(t, ftAfter(ftDoublings(step.want)), n.nextEffectAt.time())
		}
	}
	require.Equal(t, "mark-destroyed", decide(n, nil, 1).Name)
}

// Reports of the live bootstrap session.

func ftSays(kind ObservationKind, edits ...func(*Observation)) Observation {
	o := Observation{Kind: kind, Node: "w-0", Attempt: ftAttempt, Session: ftSession}
	for _, edit := range edits {
		edit(&o)
	}
	return o
}

func ftProgress(stage BootstrapStage, stdout, stderr uint64) Observation {
	return ftSays(BootstrapProgress, func(o *Observation) { o.Stage, o.StdoutSequence, o.StderrSequence = stage, stdout, stderr })
}

func ftJoins(agent SwactorID) Observation {
	return ftSays(SwactorJoined, func(o *Observation) { o.Swactor = agent })
}

func ftBreaks(reason string) Observation {
	return ftSays(BootstrapFailed, func(o *Observation) { o.Reason = reason })
}

func ftHeard(m *ManagedNode) { m.Record.Bootstrap.LastObservedAt = ftNow }

func ftHeardStage(stage BootstrapStage) func(*ManagedNode) {
	return func(m *ManagedNode) { ftHeard(m); m.Record.Bootstrap.LastStage = stage }
}

func ftHeardLines(stdout, stderr uint64) func(*ManagedNode) {
	return func(m *ManagedNode) {
		m.Record.Bootstrap.LastStdoutSequence, m.Record.Bootstrap.LastStderrSequence = stdout, stderr
	}
}

func ftLastStage(stage BootstrapStage) func(*ManagedNode) {
	return func(m *ManagedNode) { m.Record.Bootstrap.LastStage = stage }
}

func TestFold_BootstrapProgress(t *testing.T) {
	ftFolds(t,
		ftFold{why: "facts only; no deadline moves", from: ftNode(ftRunning, ftFailures(2, 0)), see: ftProgress(BootstrapStageStdoutStreaming, 12, 6),
			then: ftAll(ftHeardStage(BootstrapStageStdoutStreaming), ftHeardLines(12, 6))},
		ftFold{why: "line numbers never go back, a stage that is no end may", from: ftNode(ftRunning), see: ftProgress(BootstrapStageSSHConnecting, 9, 7),
			then: ftAll(ftHeardStage(BootstrapStageSSHConnecting), ftHeardLines(10, 7))},
		ftFold{why: "no stage said", from: ftNode(ftRunning), see: ftProgress(NoBootstrapStage, 12, 1), then: ftAll(ftHeard, ftHeardLines(12, 5))},
		ftFold{why: "convergence does not go back to work", from: ftNode(ftRunning, ftLastStage(BootstrapStageConverged)), see: ftProgress(BootstrapStageBootChecking, 12, 6), then: ftAll(ftHeard, ftHeardLines(12, 6))},
		ftFold{why: "a stored wait is not shortened", from: ftNode(ftJoined, ftFailures(2, 0), ftBackingOff(time.Hour)), see: ftProgress(BootstrapStageWaitingForSwactorJoin, 12, 6),
			then: ftAll(ftHeardStage(BootstrapStageWaitingForSwactorJoin), ftHeardLines(12, 6))},
		ftFold{why: "Deleting: facts", from: ftNode(ftRunning, ftDeleting, ftFailures(2, 1), ftBackingOff(time.Hour)), see: ftProgress(BootstrapStageStdoutStreaming, 12, 6),
			then: ftAll(ftHeardStage(BootstrapStageStdoutStreaming), ftHeardLines(12, 6))},
		ftFold{why: "Failed: not applied", from: ftNode(ftRunning, ftFailed), see: ftProgress(BootstrapStageStdoutStreaming, 12, 6), reason: AlreadyFailed},
		ftFold{why: "Failed and Deleting: not applied", from: ftNode(ftRunning, ftFailed, ftDeleting), see: ftProgress(BootstrapStageStdoutStreaming, 12, 6), reason: AlreadyFailed},
		ftFold{why: "Destroyed: not applied", from: ftNode(ftRunning, ftDestroyed), see: ftProgress(BootstrapStageStdoutStreaming, 12, 6), reason: DeadSession},
		ftFold{why: "handed off: not applied", from: ftNode(ftReady), see: ftProgress(BootstrapStageStdoutStreaming, 12, 6), reason: DeadSession},
		ftFold{why: "another session: not applied", from: ftNode(ftRunning), see: ftSays(BootstrapProgress, func(o *Observation) { o.Session = "another" }), reason: DeadSession},
		ftFold{why: "no session said: not applied", from: ftNode(ftRunning), see: ftSays(BootstrapProgress, func(o *Observation) { o.Session = "" }), reason: DeadSession},
		ftFold{why: "no session begun, none said: not applied", from: ftNode(ftReachable), see: ftSays(BootstrapProgress, func(o *Observation) { o.Session = "" }), reason: DeadSession},
		ftFold{why: "no session begun: not applied", from: ftNode(ftReachable), see: ftProgress(BootstrapStageStdoutStreaming, 12, 6), reason: DeadSession},
	)
}

func TestFold_ConvergedStage(t *testing.T) {
	see := ftProgress(BootstrapStageConverged, 12, 6)
	heard := ftAll(ftHeardStage(BootstrapStageConverged), ftHeardLines(12, 6))
	ftFolds(t,
		ftFold{why: "with a join on record: hand off", from: ftNode(ftJoined, ftFailures(2, 0)), see: see, then: ftAll(heard, ftHandsOff)},
		ftFold{why: "with a join on record while the call about it runs: hand off, the call stays on record", from: ftActive(BootstrapConvergenceObserved, ftJoined), see: see, then: ftAll(heard, ftHandsOff)},
		ftFold{why: "failures and ambiguity are reset", from: ftNode(ftJoined, ftFailures(2, 3), ftAmbiguous(CreateLease)), see: see, then: ftAll(heard, ftHandsOff)},
		ftFold{why: "with a join on record while backing off: hand off", from: ftNode(ftJoined, ftFailures(2, 0), ftBackingOff(time.Hour)), see: see, then: ftAll(heard, ftHandsOff)},
		ftFold{why: "without: the join is still to come", from: ftNode(ftRunning, ftFailures(2, 0)), see: see, then: heard},
		ftFold{why: "Deleting: a fact", from: ftNode(ftJoined, ftDeleting), see: see, then: heard},
		ftFold{why: "Failed: not applied", from: ftNode(ftJoined, ftFailed), see: see, reason: AlreadyFailed},
	)
}

func TestFold_SwactorJoined(t *testing.T) {
	joined := func(m *ManagedNode) {
		ftHeard(m)
		m.Record.Swactor.ID, m.Record.Swactor.JoinedAt = "agent-7", ftNow
	}
	ftFolds(t,
		ftFold{why: "the bootstrap runs: joined", from: ftNode(ftRunning, ftFailures(2, 0)), see: ftJoins("agent-7"), then: ftAll(joined, ftStage(StageSwactorJoined))},
		ftFold{why: "convergence was seen before: hand off at once", from: ftNode(ftRunning, ftFailures(2, 0), ftLastStage(BootstrapStageConverged)), see: ftJoins("agent-7"), then: ftAll(joined, ftHandsOff)},
		ftFold{why: "the same again", from: ftNode(ftJoined), see: ftJoins("agent-7"), reason: AlreadyJoined},
		ftFold{why: "another agent: the first is kept", from: ftNode(ftJoined), see: ftJoins("agent-8"), reason: AnotherJoined},
		ftFold{why: "an agent without a name could not be told from another one", from: ftNode(ftRunning), see: ftJoins(""), reason: UnnamedJoined},
		ftFold{why: "a name that is too long is none", from: ftNode(ftRunning), see: ftJoins(SwactorID(strings.Repeat("a", maxText+1))), reason: UnnamedJoined},
		ftFold{why: "the agent is named later", from: ftNode(ftJoined, func(m *ManagedNode) { m.Record.Swactor.ID = "" }), see: ftJoins(""), reason: UnnamedJoined},
		ftFold{why: "Deleting: a fact, the stage stays", from: ftNode(ftRunning, ftDeleting, ftLastStage(BootstrapStageConverged)), see: ftJoins("agent-7"), then: joined},
		ftFold{why: "Deleting: the same again", from: ftNode(ftJoined, ftDeleting), see: ftJoins("agent-7"), reason: AlreadyJoined},
		ftFold{why: "Failed: the attempt stays failed", from: ftNode(ftRunning, ftFailed), see: ftJoins("agent-7"), reason: AlreadyFailed},
		ftFold{why: "Failed and Deleting", from: ftNode(ftRunning, ftFailed, ftDeleting), see: ftJoins("agent-7"), reason: AlreadyFailed},
		ftFold{why: "handed off", from: ftNode(ftReady), see: ftJoins("agent-7"), reason: DeadSession},
		ftFold{why: "Destroyed", from: ftNode(ftRunning, ftDestroyed), see: ftJoins("agent-7"), reason: DeadSession},
		ftFold{why: "another session", from: ftNode(ftRunning), see: ftSays(SwactorJoined, func(o *Observation) { o.Session, o.Swactor = "another", "agent-7" }), reason: DeadSession},
		ftFold{why: "another attempt", from: ftNode(ftRunning), see: ftSays(SwactorJoined, func(o *Observation) { o.Attempt--; o.Swactor = "agent-7" }), reason: StaleAttempt},
	)
}

func TestFold_BootstrapFailed(t *testing.T) {
	for _, row := range []struct {
		why   string
		see   Observation
		facts func(*ManagedNode)
		text  string
	}{
		{"with a reason", ftBreaks("no disk"), ftHeard, "the bootstrap failed: no disk"},
		{"without a word", ftBreaks(""), ftHeard, "the bootstrap failed"},
		{"with a stage", ftSays(BootstrapFailed, func(o *Observation) { o.Stage = BootstrapStageStartFailed }), ftHeardStage(BootstrapStageStartFailed), "the bootstrap failed: StartFailed"},
		{"SSHConnectFailed", ftProgress(BootstrapStageSSHConnectFailed, 12, 6), ftAll(ftHeardStage(BootstrapStageSSHConnectFailed), ftHeardLines(12, 6)), "the bootstrap failed: SSHConnectFailed"},
		{"BootCheckFailed", ftProgress(BootstrapStageBootCheckFailed, 0, 0), ftHeardStage(BootstrapStageBootCheckFailed), "the bootstrap failed: BootCheckFailed"},
		{"StartFailed", ftProgress(BootstrapStageStartFailed, 0, 0), ftHeardStage(BootstrapStageStartFailed), "the bootstrap failed: StartFailed"},
		{"SwactorJoinFailed", ftProgress(BootstrapStageSwactorJoinFailed, 0, 0), ftHeardStage(BootstrapStageSwactorJoinFailed), "the bootstrap failed: SwactorJoinFailed"},
		{"StreamError", ftProgress(BootstrapStageStreamError, 0, 0), ftHeardStage(BootstrapStageStreamError), "the bootstrap failed: StreamError"},
		{"a failure that names an orderly end is still a failure", ftSays(BootstrapFailed, func(o *Observation) { o.Stage, o.Reason = BootstrapStageClosed, "cut" }), ftHeard, "the bootstrap failed: cut"},
		{"a failure that names convergence is still a failure", ftSays(BootstrapFailed, func(o *Observation) { o.Stage, o.Reason = BootstrapStageConverged, "cut" }), ftHeard, "the bootstrap failed: cut"},
	} {
		ftFolds(t,
			ftFold{why: row.why + ", running: the attempt is over, the session is still to be cancelled", from: ftNode(ftRunning, ftFailures(2, 0)), see: row.see, then: ftAll(row.facts, ftFails(row.text))},
			ftFold{why: row.why + ", joined", from: ftNode(ftJoined, ftFailures(2, 0), ftBackingOff(time.Hour)), see: row.see, then: ftAll(row.facts, ftFails(row.text))},
			ftFold{why: row.why + ", while a call runs: it stays on record", from: ftActive(BootstrapConvergenceObserved, ftJoined), see: row.see, then: ftAll(row.facts, ftFails(row.text))},
			ftFold{why: row.why + ", Deleting: facts, no count, no delay", from: ftNode(ftRunning, ftDeleting, ftFailures(2, 1), ftBackingOff(time.Hour)), see: row.see, then: row.facts},
			ftFold{why: row.why + ", Failed: the first failure stands", from: ftNode(ftRunning, ftFailed), see: row.see, reason: AlreadyFailed},
			ftFold{why: row.why + ", handed off", from: ftNode(ftReady), see: row.see, reason: DeadSession},
		)
	}
	ftFolds(t,
		ftFold{why: "a failure after convergence", from: ftNode(ftRunning, ftLastStage(BootstrapStageConverged)), see: ftProgress(BootstrapStageStreamError, 12, 6),
			then: ftAll(ftHeardStage(BootstrapStageStreamError), ftHeardLines(12, 6), ftFails("the bootstrap failed: StreamError"))},
		ftFold{why: "Deleting: of two ends the first stands", from: ftNode(ftRunning, ftDeleting, ftLastStage(BootstrapStageStartFailed)), see: ftProgress(BootstrapStageStreamError, 0, 0), then: ftHeard},
	)
}

func TestFold_BootstrapClosed(t *testing.T) {
	for name, see := range map[string]Observation{"event": ftSays(BootstrapClosed), "stage": ftProgress(BootstrapStageClosed, 0, 0)} {
		closed := ftHeardStage(BootstrapStageClosed)
		ftFolds(t,
			ftFold{why: name + ", joined: hand off", from: ftNode(ftJoined, ftFailures(2, 0)), see: see, then: ftAll(closed, ftHandsOff)},
			ftFold{why: name + ", joined, while the call about it runs: hand off, the call stays on record", from: ftActive(BootstrapConvergenceObserved, ftJoined), see: see, then: ftAll(closed, ftHandsOff)},
			ftFold{why: name + ", running: the agent never joined", from: ftNode(ftRunning, ftFailures(2, 0)), see: see, then: ftAll(closed, ftNoSession, ftFails("the bootstrap session closed before the agent joined"))},
			ftFold{why: name + ", converged, and no join: the same", from: ftNode(ftRunning, ftFailures(2, 0), ftLastStage(BootstrapStageConverged)), see: see,
				then: ftAll(closed, ftNoSession, ftFails("the bootstrap session closed before the agent joined"))},
			ftFold{why: name + ", Deleting: no session is left to cancel; the delay stays", from: ftNode(ftRunning, ftDeleting, ftFailures(2, 1), ftBackingOff(time.Hour)), see: see, then: ftAll(closed, ftNoSession)},
			ftFold{why: name + ", Deleting with a join on record: folded directly, it is not ready", from: ftNode(ftJoined, ftDeleting), see: see, then: ftAll(closed, ftNoSession)},
			ftFold{why: name + ", Failed: no session is left to cancel", from: ftNode(ftRunning, ftFailed), see: see, then: ftAll(closed, ftNoSession)},
			ftFold{why: name + ", Failed with a join on record: it stays failed", from: ftNode(ftJoined, ftFailed), see: see, then: ftAll(closed, ftNoSession)},
			ftFold{why: name + ", Failed by the stream: that end stands", from: ftNode(ftRunning, ftFailed, ftLastStage(BootstrapStageStreamError)), see: see, then: ftAll(ftHeard, ftNoSession)},
			ftFold{why: name + ", handed off: changes nothing", from: ftNode(ftReady), see: see, reason: DeadSession},
			ftFold{why: name + ", Destroyed", from: ftNode(ftRunning, ftDestroyed), see: see, reason: DeadSession},
		)
		see.Session = "another"
		ftFolds(t, ftFold{why: name + ", of another session", from: ftNode(ftJoined), see: see, reason: DeadSession})
	}
}

func TestFold_CancelledStage(t *testing.T) {
	see := ftProgress(BootstrapStageCancelled, 0, 0)
	cancelled := ftAll(ftHeardStage(BootstrapStageCancelled), ftNoSession)
	ftFolds(t,
		ftFold{why: "running: the attempt is over", from: ftNode(ftRunning, ftFailures(2, 0)), see: see, then: ftAll(cancelled, ftFails("the bootstrap session was cancelled"))},
		ftFold{why: "joined: the attempt is over too", from: ftNode(ftJoined, ftFailures(2, 0)), see: see, then: ftAll(cancelled, ftFails("the bootstrap session was cancelled"))},
		ftFold{why: "Deleting", from: ftNode(ftJoined, ftDeleting, ftFailures(2, 1), ftBackingOff(time.Hour)), see: see, then: cancelled},
		ftFold{why: "Failed", from: ftNode(ftRunning, ftFailed), see: see, then: cancelled},
		ftFold{why: "handed off", from: ftNode(ftReady), see: see, reason: DeadSession},
	)
}

func TestFold_NodeLost(t *testing.T) {
	see := Observation{Kind: NodeLost, Node: "w-0", Attempt: ftAttempt, Reason: "spot"}
	lost := ftLoses("the node was lost: spot")
	doubt := ftAmbiguous(StartBootstrap)
	ftFolds(t,
		ftFold{why: "no machine, nothing lost", from: ftNode(ftRequested, ftAmbiguous(CreateLease)), see: see, reason: NoLease},
		ftFold{why: "nothing begun", from: ftNode(), see: see, reason: NoLease},
		ftFold{why: "Destroyed", from: ftNode(ftReady, ftDestroyed), see: see, reason: NoLease},
		ftFold{why: "another attempt's machine", from: ftNode(ftReady), see: Observation{Kind: NodeLost, Node: "w-0", Attempt: ftAttempt + 1}, reason: StaleAttempt},

		ftFold{why: "leased", from: ftNode(ftLeased, ftFailures(2, 0), ftBackingOff(time.Hour)), see: see, then: lost},
		ftFold{why: "leased, while a look-up runs: it stays on record", from: ftActive(LookupEndpoint, ftLeased), see: see, then: lost},
		ftFold{why: "reachable, a start ambiguous: a dead machine runs no bootstrap", from: ftNode(ftReachable, ftFailures(2, 0), doubt), see: see, then: ftAll(ftForgotten, lost)},
		ftFold{why: "reachable, while the start runs", from: ftActive(StartBootstrap, ftReachable), see: see, then: lost},
		ftFold{why: "running, with any session", from: ftNode(ftRunning, ftFailures(2, 0)), see: ftSays(NodeLost, func(o *Observation) { o.Session, o.Reason = "another", "spot" }), then: ftAll(ftNoSession, lost)},
		ftFold{why: "joined", from: ftNode(ftJoined, ftFailures(2, 0)), see: see, then: ftAll(ftNoSession, lost)},
		ftFold{why: "without a reason", from: ftNode(ftJoined), see: ftSays(NodeLost), then: ftAll(ftNoSession, ftLoses("the node was lost"))},

		ftFold{why: "Deleting: the session is gone with it; no count, and no reason to hurry", from: ftNode(ftRunning, ftDeleting, ftFailures(2, 1), ftBackingOff(time.Hour)), see: see, then: ftNoSession},
		ftFold{why: "Deleting, a start ambiguous", from: ftNode(ftReachable, ftDeleting, ftFailures(2, 1), doubt), see: see, then: ftForgotten},
		ftFold{why: "Deleting, a create ambiguous beside a lease: still ambiguous", from: ftNode(ftReachable, ftDeleting, ftAmbiguous(CreateLease)), see: see},
		ftFold{why: "Failed: the first failure stands", from: ftNode(ftRunning, ftFailed, doubt), see: see, then: ftAll(ftNoSession, ftForgotten)},
	)

	// A node resets its failure counts if it was ready for exactly StableAfter,
	// but not for a nanosecond less.
	readySince := func(d time.Duration) func(*ManagedNode) {
		return ftAll(ftReady, func(m *ManagedNode) { m.Record.ReadyAt, m.Retry.FailuresBeforeReady = ftAfter(-d), 4 })
	}
	for _, row := range []struct {
		ready   time.Duration
		carried uint32
	}{{0, 4}, {10*time.Minute - 1, 4}, {10 * time.Minute, 0}, {10*time.Minute + 1, 0}} {
		ftFolds(t, ftFold{why: fmt.Sprintf("ready for %v", row.ready), from: ftNode(readySince(row.ready)), see: see, then: ftAll(ftFailures(row.carried, 0), lost)})
	}
	ftFolds(t,
		ftFold{why: "StableAfter is the policy's", policy: ftPolicy(func(p *RetryPolicy) { p.StableAfter = 5 }), from: ftNode(readySince(5)), see: see, then: ftAll(ftFailures(0, 0), lost)},
		ftFold{why: "never ready: the count goes on for any StableAfter", policy: ftPolicy(func(p *RetryPolicy) { p.StableAfter = math.MaxInt64 }), from: ftNode(ftJoined, ftFailures(2, 0)), see: see, then: ftAll(ftNoSession, lost)},
		ftFold{why: "ready in HandedOff, which is reserved", from: ftNode(readySince(1), ftStage(StageHandedOff)), see: see, then: ftAll(ftFailures(4, 0), lost)},
		ftFold{why: "ready, while the overtaken call runs: it stays on record", from: ftNode(readySince(1), ftPending(BootstrapConvergenceObserved)), see: see, then: ftAll(ftFailures(4, 0), lost)},
		ftFold{why: "ready and then deleted: no failure", from: ftNode(readySince(1), ftDeleting), see: see, then: ftGone},
	)
}

func TestFold_StaleOrUnknown(t *testing.T) {
	other := ftDone(CreateLease, ClassNone, ftWithLease)
	from := ftActive(CreateLease, ftRequested)
	edit := func(change func(*Observation)) Observation { o := other; change(&o); return o }
	ftFolds(t,
		ftFold{why: "no observation at all", from: from, see: Observation{Attempt: ftAttempt}, reason: UnknownObservation},
		ftFold{why: "an unknown observation", from: from, see: Observation{Kind: observationKinds, Attempt: ftAttempt}, reason: UnknownObservation},
	)
	for why, row := range map[string]struct {
		see    Observation
		reason string
	}{
		"an earlier attempt":             {edit(func(o *Observation) { o.Attempt-- }), StaleAttempt},
		"a later attempt":                {edit(func(o *Observation) { o.Attempt++ }), StaleAttempt},
		"an earlier operation":           {edit(func(o *Observation) { o.Completion.Operation.Sequence-- }), NotPending},
		"a later operation":              {edit(func(o *Observation) { o.Completion.Operation.Sequence++ }), NotPending},
		"an operation of another":        {edit(func(o *Observation) { o.Completion.Operation.Attempt-- }), NotPending},
		"the operation as another kind":  {edit(func(o *Observation) { o.Completion.Kind = DestroyLease }), NotPending},
		"the operation as no kind":       {edit(func(o *Observation) { o.Completion.Kind = NoOperation }), NotPending},
		"nothing said of the completion": {edit(func(o *Observation) { o.Completion = Completion{} }), NotPending},
	} {
		n := ftImport(t, from)
		before := n.export()
		require.Equal(t, row.reason, n.fold(&row.see, ftPolicy(), nearestInstant(ftNow)), why)
		require.Equal(t, before, n.export(), why)
	}
	n := ftImport(t, ftNode())
	require.Equal(t, NotPending, n.fold(&Observation{Kind: OperationCompleted, Attempt: ftAttempt}, ftPolicy(), 1), "nothing is pending")
}

// Early observations: the bootstrap may report before StartBootstrap has
// returned.

// ftStarting returns a node with a pending StartBootstrap.
func ftStarting(edits ...func(*ManagedNode)) ManagedNode {
	return ftNode(append([]func(*ManagedNode){ftReachable, ftPending(StartBootstrap)}, edits...)...)
}

func TestFold_EarlyUntilTheSessionIsOnRecord(t *testing.T) {
	hold := func(os ...Observation) func(*ManagedNode) {
		return func(m *ManagedNode) { m.Early = append(slices.Clone(m.Early), os...) }
	}
	converged, join := ftProgress(BootstrapStageConverged, 3, 4), ftJoins("agent-7")
	started := ftDone(StartBootstrap, ClassNone, ftWithSession)
	joined := func(m *ManagedNode) { m.Record.Swactor.ID, m.Record.Swactor.JoinedAt = "agent-7", ftNow }
	ftFolds(t,
		ftFold{why: "the start is pending", from: ftStarting(), see: join, reason: BeforeSession, then: hold(join)},
		ftFold{why: "the start is remembered", from: ftNode(ftReachable, ftAmbiguous(StartBootstrap)), see: join, reason: BeforeSession, then: hold(join)},
		ftFold{why: "the start is pending on a node that is being deleted", from: ftStarting(ftDeleting), see: join, reason: BeforeSession, then: hold(join)},
		ftFold{why: "the start is pending on a failed node", from: ftStarting(ftFailed), see: join, reason: BeforeSession, then: hold(join)},
		ftFold{why: "another operation is pending", from: ftActive(CreateLease, ftRequested), see: join, reason: DeadSession},
		ftFold{why: "a join that names no agent", from: ftStarting(), see: ftJoins(""), reason: UnnamedJoined},
		ftFold{why: "a report that names no session", from: ftStarting(), see: ftSays(BootstrapClosed, func(o *Observation) { o.Session = "" }), reason: DeadSession},
		ftFold{why: "a session that no start can return", from: ftStarting(), see: ftSays(BootstrapClosed, func(o *Observation) { o.Session = BootstrapSessionID(strings.Repeat("s", maxText+1)) }), reason: DeadSession},
		ftFold{why: "without what is not of the stream", from: ftStarting(), see: func() Observation { o := join; o.Completion.Message = "a long text"; return o }(), reason: BeforeSession, then: hold(join)},
		ftFold{why: "the loss of the machine is folded at once", from: ftStarting(hold(join)), see: ftSays(NodeLost), then: ftLoses("the node was lost")},
		ftFold{why: "of another attempt", from: ftStarting(), see: ftSays(SwactorJoined, func(o *Observation) { o.Attempt-- }), reason: StaleAttempt},

		ftFold{why: "folded when the session is on record", from: ftStarting(hold(join)), see: started,
			then: ftAll(ftEarlyDropped, ftSessionBegins, joined, ftStage(StageSwactorJoined))},
		ftFold{why: "in order: a close after the join hands off", from: ftStarting(hold(join, ftSays(BootstrapClosed))), see: started,
			then: ftAll(ftEarlyDropped, ftSessionBegins, joined, ftLastStage(BootstrapStageClosed), ftHandsOff)},
		ftFold{why: "in order: a close before the join is an end", from: ftStarting(hold(ftSays(BootstrapClosed), join)), see: started,
			then: ftAll(ftEarlyDropped, ftSessionBegins, ftNoSession, ftLastStage(BootstrapStageClosed), ftFails("the bootstrap session closed before the agent joined"), ftDrains)},
		ftFold{why: "converged, then joined", from: ftStarting(hold(converged, join)), see: started,
			then: ftAll(ftEarlyDropped, ftSessionBegins, joined, ftLastStage(BootstrapStageConverged), ftHeardLines(3, 4), ftHandsOff)},
		ftFold{why: "a failure", from: ftStarting(hold(join, ftBreaks("no disk"))), see: started,
			then: ftAll(ftEarlyDropped, ftSessionBegins, joined, ftFails("the bootstrap failed: no disk"))},
		ftFold{why: "only what names the session", from: ftStarting(hold(ftSays(SwactorJoined, func(o *Observation) { o.Session = "another" }), ftSays(BootstrapClosed, func(o *Observation) { o.Session = "" }))), see: started,
			then: ftAll(ftEarlyDropped, ftSessionBegins, ftStage(StageBootstrapRunning))},
		ftFold{why: "Deleting: facts", from: ftStarting(ftDeleting, hold(join, ftSays(BootstrapClosed))), see: started,
			then: ftAll(ftEarlyDropped, ftSessionBegins, joined, ftNoSession, ftLastStage(BootstrapStageClosed))},
		ftFold{why: "Failed: only the end of the session counts", from: ftStarting(ftFailed, hold(join, ftSays(BootstrapClosed))), see: started,
			then: ftAll(ftEarlyDropped, ftSessionBegins, ftNoSession, ftLastStage(BootstrapStageClosed))},

		ftFold{why: "kept through a start ambiguous", from: ftStarting(hold(join)), see: ftDone(StartBootstrap, ClassAmbiguous), then: ftAll(ftAmbiguous(StartBootstrap), ftBacksOff("could not start the boot: no luck"))},
		ftFold{why: "kept while an earlier start is ambiguous", from: ftStarting(ftAmbiguous(StartBootstrap), hold(join)), see: ftDone(StartBootstrap, ClassNotStarted), then: ftBacksOff("could not start the boot: no luck")},
		ftFold{why: "dropped when no start is pending or ambiguous", from: ftStarting(hold(join)), see: ftDone(StartBootstrap, ClassNotStarted), then: ftAll(ftEarlyDropped, ftBacksOff("could not start the boot: no luck"))},
		ftFold{why: "dropped when the start was refused", from: ftStarting(hold(join)), see: ftDone(StartBootstrap, ClassRejected), then: ftAll(ftEarlyDropped, ftFails("could not start the boot: no luck"), ftDrains)},
		ftFold{why: "dropped with the machine, when the start is only remembered", from: ftNode(ftReachable, ftAmbiguous(StartBootstrap), hold(join)), see: ftSays(NodeLost),
			then: ftAll(ftEarlyDropped, ftForgotten, ftLoses("the node was lost"))},
	)

	n := ftImport(t, ftStarting(hold(join)))
	n.beginDelete(leavesUndesired, ftPolicy(), nearestInstant(ftNow))
	require.Empty(t, n.early, "beginDelete drops early observations")
	n = ftImport(t, ftNode(ftDestroyed, hold(join)))
	n.restart(n.template, 8)
	require.Empty(t, n.early, "a new attempt has no early observations")
}

// The number of early observations is limited. The oldest progress reports are
// dropped first, then the oldest of the others.
func TestFold_EarlyIsBounded(t *testing.T) {
	verify.Slow(t)
	p, now := ftPolicy(), nearestInstant(ftNow)
	see := func(n *node, o Observation) { require.Equal(t, BeforeSession, n.fold(&o, p, now)) }
	lines := func(n *node) (held []string) {
		for _, o := range n.early {
			switch {
			case o.Kind == BootstrapProgress && o.Stage.rank() == 0:
				held = append(held, fmt.Sprintf("line %d", o.StdoutSequence))
			case o.Kind == SwactorJoined:
				held = append(held, "join "+string(o.Swactor))
			default:
				held = append(held, o.Kind.String()+o.Reason)
			}
		}
		return held
	}
	progress := func(line uint64) Observation { return ftProgress(BootstrapStageStdoutStreaming, line, 0) }

	n := ftImport(t, ftStarting())
	see(n, ftJoins("early"))
	for line := range uint64(50_000) {
		see(n, progress(line))
	}
	see(n, ftBreaks("1"))
	for line := range uint64(50_000) {
		see(n, progress(50_000+line))
		require.LessOrEqual(t, len(n.early), maxEarly)
		require.LessOrEqual(t, cap(n.early), 4*maxEarly)
	}
	want := []string{"join early", "BootstrapFailed1"}
	for line := 100_000 - (maxEarly - 2); line < 100_000; line++ {
		want = append(want, fmt.Sprintf("line %d", line))
	}
	require.Equal(t, want, lines(n), "in the order they came")

	ofSession := func(i int, o Observation) Observation {
		o.Session = BootstrapSessionID(fmt.Sprint("session ", i))
		return o
	}
	for i := range 20 {
		see(n, ofSession(i, ftBreaks(fmt.Sprint(i))))
	}
	want = []string{"join early"}
	for i := 5; i < 20; i++ {
		want = append(want, fmt.Sprintf("BootstrapFailed%d", i))
	}
	require.Equal(t, want, lines(n), "the newest that matter, and the join")

	for line := range uint64(100) {
		see(n, progress(line))
	}
	require.Equal(t, want, lines(n), "progress never takes the place of what matters")
	see(n, ftProgress(BootstrapStageConverged, 0, 0))
	require.Equal(t, append(slices.Delete(want, 1, 2), "BootstrapProgress"), lines(n), "convergence matters")

	// With many sessions that repeat their reports, a close is never kept
	// without the join that came before it.
	n = ftImport(t, ftStarting())
	for i := range 60 {
		see(n, ofSession(i%20, ftJoins("agent")))
		see(n, ofSession(i%20, ftProgress(BootstrapStageConverged, 0, 0)))
		for session := range i + 1 {
			see(n, ofSession(session%20, ftSays(BootstrapClosed)))
			joined := make(map[BootstrapSessionID]bool)
			for _, o := range n.early {
				joined[o.Session] = joined[o.Session] || o.Kind == SwactorJoined
				require.True(t, o.Kind != BootstrapClosed || joined[o.Session], "%d, %d: %v", i, session, n.early)
			}
		}
	}
	require.Len(t, n.early, maxEarly)
}

// A stream may repeat itself while a start hangs. Only reports that would
// change something are kept: the first of each kind, and none after the end of
// the session.
func TestFold_EarlyOnce(t *testing.T) {
	converged := ftProgress(BootstrapStageConverged, 0, 0)
	for _, row := range []struct {
		why       string
		see, held []Observation
	}{
		{"a join and a close, again and again", slices.Repeat([]Observation{ftJoins("a"), ftSays(BootstrapClosed)}, 20), []Observation{ftJoins("a"), ftSays(BootstrapClosed)}},
		{"the first agent that joined", []Observation{ftJoins("a"), ftJoins("b")}, []Observation{ftJoins("a")}},
		{"the first failure", []Observation{ftBreaks("1"), ftBreaks("2"), ftProgress(BootstrapStageStreamError, 0, 0)}, []Observation{ftBreaks("1")}},
		{"nothing behind a close", []Observation{ftSays(BootstrapClosed), ftJoins("a"), converged, ftBreaks("1"), ftProgress(BootstrapStageCancelled, 0, 0)}, []Observation{ftSays(BootstrapClosed)}},
		{"nothing behind a cancel", []Observation{ftProgress(BootstrapStageCancelled, 0, 0), ftSays(BootstrapClosed)}, []Observation{ftProgress(BootstrapStageCancelled, 0, 0)}},
		{"what ends a session that has failed", []Observation{ftBreaks("1"), ftSays(BootstrapClosed)}, []Observation{ftBreaks("1"), ftSays(BootstrapClosed)}},
		{"convergence and a join", []Observation{converged, converged, ftJoins("a"), converged}, []Observation{converged, ftJoins("a")}},
		{"each line", []Observation{ftProgress(BootstrapStageSSHReady, 1, 0), ftProgress(BootstrapStageSSHReady, 2, 0)}, []Observation{ftProgress(BootstrapStageSSHReady, 1, 0), ftProgress(BootstrapStageSSHReady, 2, 0)}},
	} {
		n := ftImport(t, ftStarting())
		for _, o := range row.see {
			require.Equal(t, BeforeSession, n.fold(&o, ftPolicy(), nearestInstant(ftNow)), row.why)
		}
		require.Equal(t, row.held, n.early, row.why)
	}
}

// A stage deadline is set once and is exact to the nanosecond.
func TestFold_StageDeadline(t *testing.T) {
	now := nearestInstant(ftNow)
	for _, row := range []struct {
		why     string
		node    ManagedNode
		overdue bool
	}{
		{"a nanosecond to go", ftNode(ftLeased, ftStageDeadlineIn(1)), false},
		{"now", ftNode(ftLeased, ftStageDeadlineIn(0)), true},
		{"a nanosecond ago", ftNode(ftLeased, ftStageDeadlineIn(-1)), true},
		{"no limit", ftNode(ftRunning, func(m *ManagedNode) { m.Retry.StageDeadline = time.Time{} }), false},
		{"with any pending operation", ftNode(ftLeased, ftStageDeadlineIn(0), ftPending(LookupEndpoint)), true},
		{"ready", ftNode(ftReady, ftStageDeadlineIn(0)), false},
		{"failed already", ftNode(ftRunning, ftFailed, ftStageDeadlineIn(0)), false},
		{"being deleted", ftNode(ftRunning, ftDeleting, ftStageDeadlineIn(0)), false},
	} {
		require.Equal(t, row.overdue, ftImport(t, row.node).stageOverdue(now), row.why)
	}

	for _, row := range []struct {
		from func(*ManagedNode)
		text string
	}{
		{ftLeased, "the machine had no endpoint in time"},
		{ftReachable, "the bootstrap did not finish in time"},
		{ftRunning, "the bootstrap did not finish in time"},
		{ftJoined, "the bootstrap did not finish in time"},
	} {
		n := ftImport(t, ftNode(row.from, ftFailures(2, 0), ftStageDeadlineIn(0)))
		want := n.export()
		ftFails(row.text)(&want)
		n.foldStageDeadline(ftPolicy(), now)
		require.Equal(t, want, n.export(), "the facts are kept")
		n.foldStageDeadline(ftPolicy(), nearestInstant(ftAfter(time.Second)))
		require.Equal(t, want, n.export(), "an attempt ends once")
	}

	// The deadline is set with the lease, replaced with the endpoint, and kept
	// until the hand-off.
	n := ftImport(t, ftNode())
	p := ftPolicy()
	at := func(d time.Duration) instant { return nearestInstant(ftAfter(d)) }
	complete := func(d time.Duration, kind OperationKind, class FailureClass, edits ...func(*Completion)) {
		e := recorded(n, kind, false, p, at(d))
		o := ftDone(kind, class, edits...)
		o.Completion.Operation = e.Operation
		require.Empty(t, n.fold(&o, p, at(d)))
	}
	deadline := func() time.Time { return n.stageDeadline.time() }
	complete(0, CreateLease, ClassAmbiguous)
	complete(10*time.Second, CreateLease, ClassAmbiguous)
	require.Equal(t, ftAfter(30*time.Minute), deadline(), "the first unknown result counts")
	complete(20*time.Second, CreateLease, ClassRejected)
	require.Zero(t, n.stageDeadline, "refused creates have no limit")
	complete(30*time.Second, CreateLease, ClassAmbiguous)
	complete(time.Minute, CreateLease, ClassNone, ftWithLease)
	require.Equal(t, ftAfter(11*time.Minute), deadline())
	complete(2*time.Minute, LookupEndpoint, ClassNone)
	complete(3*time.Minute, LookupEndpoint, ClassRejected)
	require.Equal(t, ftAfter(11*time.Minute), deadline(), "probes push nothing out")
	complete(4*time.Minute, LookupEndpoint, ClassNone, ftWithEndpoint)
	require.Equal(t, ftAfter(34*time.Minute), deadline())
	complete(5*time.Minute, StartBootstrap, ClassAmbiguous)
	complete(6*time.Minute, StartBootstrap, ClassNone, ftWithSession)
	for _, o := range []Observation{ftProgress(BootstrapStageSwactorStarting, 1, 1), ftJoins("agent-7")} {
		require.Empty(t, n.fold(&o, p, at(7*time.Minute)))
	}
	complete(8*time.Minute, BootstrapConvergenceObserved, ClassAmbiguous)
	require.Equal(t, ftAfter(34*time.Minute), deadline(), "retries and progress push nothing out")
	complete(9*time.Minute, BootstrapConvergenceObserved, ClassNone)
	require.Zero(t, n.stageDeadline)
	require.True(t, n.ready)
}

// If an operation expires in the pass that ends its attempt, both failures
// count.
func TestFold_ExpiryAndStageDeadlineCountBoth(t *testing.T) {
	n := ftImport(t, ftActive(LookupEndpoint, ftLeased, ftStageDeadlineIn(0)))
	done := ftDone(LookupEndpoint, ClassAmbiguous)
	n.fold(&done, ftPolicy(), nearestInstant(ftNow))
	require.True(t, n.stageOverdue(nearestInstant(ftNow)))
	n.foldStageDeadline(ftPolicy(), nearestInstant(ftNow))
	require.EqualValues(t, 4, n.failures)
	require.Equal(t, ftAfter(8*time.Second), n.restartAt.time())
	require.Zero(t, n.nextEffectAt)
}

// A deadline beyond the largest instant is the largest instant.
func TestFold_WaitsSaturate(t *testing.T) {
	n := ftImport(t, ftActive(CreateLease, ftRequested))
	done := ftDone(CreateLease, ClassRejected)
	n.fold(&done, ftPolicy(), maxInstant-1)
	require.Equal(t, maxInstant, n.nextEffectAt)
	require.NoError(t, ftState(t, n.export()).Check())
}

// ftDrawObservation draws an observation of n. Most of them match its current
// state.
func ftDrawObservation(t *rapid.T, n *node) Observation {
	o := Observation{Kind: ObservationKind(rapid.IntRange(0, int(observationKinds)).Draw(t, "kind")), Node: n.id, Attempt: n.attempt}
	if n.pending != NoOperation && rapid.Bool().Draw(t, "it ends") {
		o.Kind = OperationCompleted
	}
	if rapid.IntRange(0, 9).Draw(t, "stale") == 0 {
		o.Attempt++
	}
	o.Session = rapid.SampledFrom([]BootstrapSessionID{"s1", "s1", "s1", "s2", ""}).Draw(t, "session")
	o.Stage = BootstrapStage(rapid.IntRange(0, int(bootstrapStages)-1).Draw(t, "stage"))
	o.StdoutSequence, o.StderrSequence = rapid.Uint64Range(0, 9).Draw(t, "stdout"), rapid.Uint64Range(0, 9).Draw(t, "stderr")
	o.Swactor = rapid.SampledFrom([]SwactorID{"a1", "a2"}).Draw(t, "agent")
	if o.Kind == OperationCompleted {
		o.Completion = Completion{Operation: n.pendingID(), Kind: n.pending, Class: FailureClass(rapid.IntRange(0, int(failureClasses)).Draw(t, "class")),
			RetryAfter: time.Duration(rapid.Int64Range(-1e9, 1e13).Draw(t, "retry after")),
			Lease:      rapid.SampledFrom([]ProviderLeaseID{"l1", "l1", ""}).Draw(t, "lease"),
			Session:    rapid.SampledFrom([]BootstrapSessionID{"s1", "s1", "s2", ""}).Draw(t, "started")}
		if rapid.Bool().Draw(t, "answers") {
			o.Completion.Endpoint = &SSHEndpoint{Host: "h", Port: 22}
		}
	}
	return o
}

// After any sequence of observations a valid node is still valid, a rule
// matches it, and its progress has not been reversed. The test applies the
// steps of the driver that the ladder chooses.
func TestProp_FoldsKeepTheInvariants(t *testing.T) {
	rapid.Check(t, func(t *rapid.T) {
		p := ftPolicy(func(p *RetryPolicy) {
			p.CancelLimit = rapid.SampledFrom([]int{1, 2, -1}).Draw(t, "cancel limit")
			p.EndpointTimeout = rapid.SampledFrom([]time.Duration{0, -1}).Draw(t, "endpoint timeout")
			p.BootstrapTimeout = rapid.SampledFrom([]time.Duration{0, -1}).Draw(t, "bootstrap timeout")
		})
		spec := ftWanted.template()
		n := newNode("w-0", 0, spec, 1)
		n.index = 0
		state := &ClusterState{NextAttemptID: 2}
		state.add(state.groupFor("w"), n)
		now := nearestInstant(ftNow)
		wanted := spec
		for range rapid.IntRange(1, 60).Draw(t, "steps") {
			now = now.plus(time.Duration(rapid.SampledFrom([]int64{0, 1, 1e9, 4e9, 6e10, 6e11, 4e12}).Draw(t, "time passes")))
			before, attempt := n.export(), n.attempt
			switch rapid.IntRange(0, 4).Draw(t, "what happens") {
			case 0, 1:
				o := ftDrawObservation(t, n)
				reason := n.fold(&o, p, now)
				after := n.export()
				if reason != "" {
					if reason == BeforeSession {
						after.Early, before.Early = nil, nil
						if o.Kind == SwactorJoined && before.Record.Leaving.Reason != stays { // the drain does not wait for the session
							before.Record.Leaving, before.Retry.DrainBy = after.Record.Leaving, after.Retry.DrainBy
						}
					}
					require.Equal(t, before, after, "%s: not applied means no change", reason)
				}
				ftNothingGoesBack(t, before, after)
			case 2:
				wanted = rapid.SampledFrom([]*template{spec, spec, spec, nil}).Draw(t, "wanted")
			default:
				if n.pending != NoOperation && n.pendingDeadline.due(now) {
					o := Observation{Kind: OperationCompleted, Attempt: n.attempt, Completion: Completion{Operation: n.pendingID(), Kind: n.pending, Class: ClassAmbiguous}}
					require.Empty(t, n.fold(&o, p, now))
				}
				if n.stageOverdue(now) {
					n.foldStageDeadline(p, now)
				}
				d := decide(n, wanted, now)
				require.NotEqual(t, ruleUnmatched, d.Number, "%+v", before)
				require.NoError(t, d.fault)
				switch d.action {
				case BeginDelete:
					n.beginDelete(leavesUndesired, p, now)
				case MarkDestroyed:
					n.markDestroyed(now)
				case Restart:
					n.restart(spec, state.NextAttemptID)
					state.NextAttemptID++
				case Dispatch:
					if d.operation == DestroyLease {
						require.NotEqual(t, CreateLease, n.ambiguous, "no destroy while a create is remembered (G5)")
					}
					n.record(d.operation, d.Number == ruleResolve, p, now)
				case NoAction:
					if d.until != nil && d.until(n) != 0 {
						require.Greater(t, d.wakeAt(n, now), now, "a waiting node has a deadline: %s", d.Rule)
					}
				}
			}
			require.NoError(t, state.Check(), "%+v", n.export())
			if n.attempt == attempt && before.Intent == Deleting {
				require.Equal(t, Deleting, n.intent, "a Deleting attempt stays Deleting")
			}
			require.LessOrEqual(t, len(n.early), maxEarly)
		}
	})
}

func ftNothingGoesBack(t require.TestingT, before, after ManagedNode) {
	b, a := before.Record.Bootstrap, after.Record.Bootstrap
	if b.Session == a.Session && before.ActiveBootstrap == a.Session {
		require.GreaterOrEqual(t, a.LastStdoutSequence, b.LastStdoutSequence)
		require.GreaterOrEqual(t, a.LastStderrSequence, b.LastStderrSequence)
		require.GreaterOrEqual(t, a.LastStage.rank(), b.LastStage.rank(), "an end never goes back")
		if b.LastStage.rank() > 1 {
			require.Equal(t, b.LastStage, a.LastStage, "the first end stands")
		}
	}
	if after.Intent == Deleting || before.Record.Stage == StageFailed {
		require.Equal(t, before.Record.Stage, after.Record.Stage, "the stage does not move")
		require.False(t, after.Record.Ready)
		require.Equal(t, before.Retry.ConsecutiveFailures, after.Retry.ConsecutiveFailures)
		require.Equal(t, before.Retry.RestartAt, after.Retry.RestartAt)
		require.Equal(t, before.Record.FailedReason, after.Record.FailedReason, "the first failure stands")
	}
	if before.Retry.Ambiguous == CreateLease && after.Retry.Ambiguous != CreateLease && after.Record.Stage == StageLeaseRequested {
		require.Zero(t, after.Retry.StageDeadline, "a refusal ends the doubt, and its limit")
	} else if before.Record.Stage == after.Record.Stage && !before.Retry.StageDeadline.IsZero() {
		require.Equal(t, before.Retry.StageDeadline, after.Retry.StageDeadline, "never pushed out")
	}
	if before.Pending == nil {
		require.Equal(t, before.Retry.Ambiguous == CreateLease, after.Retry.Ambiguous == CreateLease, "no stream ends the doubt about a create (G5)")
		require.Equal(t, before.Record.Lease, after.Record.Lease, "no stream makes or unmakes a lease (G5)")
	}
}

// A node does not store an unknown stage, because the state could not be
// written as JSON.
func TestFold_StageThatDoesNotExist(t *testing.T) {
	n := ftState(t, ftNode(ftRunning)).find("w-0")
	o := Observation{Kind: BootstrapProgress, Node: "w-0", Attempt: n.attempt, Session: n.session, Stage: bootstrapStages}
	before := n.export()
	require.Equal(t, UnknownObservation, n.fold(&o, ftPolicy(), nearestInstant(ftNow)))
	require.Equal(t, before, n.export())
}

// ftTransition applies one action of the driver and compares the whole node.
func ftTransition(t *testing.T, why string, from ManagedNode, apply func(*node), then func(*ManagedNode)) {
	t.Helper()
	n := ftImport(t, from)
	want := n.export()
	apply(n)
	if then != nil {
		then(&want)
	}
	require.Equal(t, want, n.export(), why)
}

func TestBeginDelete(t *testing.T) {
	begun := func(m *ManagedNode) {
		m.Intent, m.Record.Ready, m.Early = Deleting, false, nil
		m.Retry.NextEffectAt, m.Retry.StageDeadline, m.Retry.CleanupFailures, m.Retry.CancelsFailed = time.Time{}, time.Time{}, 0, 0
	}
	held := func(m *ManagedNode) { m.Early = []Observation{ftJoins("agent-7")} }
	for why, from := range map[string]ManagedNode{
		"nothing begun":                ftNode(),
		"the first step never waits":   ftNode(ftRequested, ftFailures(3, 0), ftBackingOff(time.Hour), ftAmbiguous(CreateLease)),
		"the call that runs stays":     ftActive(StartBootstrap, ftReachable, held),
		"a doubt and its memory stay":  ftNode(ftReachable, ftAmbiguous(StartBootstrap), held),
		"a restart, and a new session": ftNode(ftRunning, ftNoSession, ftStage(StageEndpointKnown), ftAmbiguous(StartBootstrap)),
		"ready":                        ftNode(ftReady),
		"failed: it restarts later":    ftNode(ftRunning, ftFailed),
		"counts of no cleanup are old": ftNode(ftRunning, ftFailures(2, 3), func(m *ManagedNode) { m.Retry.CancelsFailed = 4 }),
	} {
		policy, now := ftPolicy(), nearestInstant(ftNow)
		begun := func(m *ManagedNode) {
			if begun(m); from.Record.Stage != StageFailed {
				m.Record.Leaving = Leaving{Reason: leavesUndesired, HadWork: ftHasJoined(&from)}
			}
		}
		ftTransition(t, why, from, func(n *node) { n.beginDelete(leavesUndesired, policy, now) }, func(m *ManagedNode) {
			if begun(m); ftHasJoined(&from) {
				ftDrains(m)
			}
		})
		policy.DrainTimeout = -1
		ftTransition(t, why+", without a Drainer", from, func(n *node) { n.beginDelete(leavesUndesired, policy, now) }, begun)
	}
	ftTransition(t, "the provider calls the machine lost", ftNode(ftReady, func(m *ManagedNode) { m.Record.Loss.State = LossConfirmed }),
		func(n *node) { n.beginDelete(leavesLost, ftPolicy(), nearestInstant(ftNow)) }, func(m *ManagedNode) {
			ftLoses("the node was lost")(m)
			begun(m)
			m.Record.Loss = NodeRecord{}.Loss
		})
}

func TestMarkDestroyed(t *testing.T) {
	for why, from := range map[string]ManagedNode{
		"nothing was there":        ftNode(ftDeleting),
		"a delay is left over":     ftNode(ftDeleting, ftBackingOff(time.Hour)),
		"the restart time stays":   ftNode(ftFailed, ftDeleting, ftRestartIn(time.Minute)),
		"what was given up stays":  ftNode(ftDeleting, func(m *ManagedNode) { m.Retry.GivenUp = CancelBootstrap }),
		"the facts of a life stay": ftNode(ftReady, ftDeleting, func(m *ManagedNode) { m.Record.Lease, m.Record.Connection = "", nil }),
	} {
		ftTransition(t, why, from, func(n *node) { n.markDestroyed(nearestInstant(ftNow)) }, func(m *ManagedNode) {
			m.Record.Stage, m.Record.DestroyedAt, m.Retry.NextEffectAt = StageDestroyed, ftNow, time.Time{}
		})
	}
}

func TestRestart(t *testing.T) {
	latest := ftDrifted.template()
	for _, row := range []struct {
		why  string
		from ManagedNode
		then RetryState
	}{
		{"the old attempt failed: its count goes on", ftNode(ftReady, ftFailures(4, 0), ftFailed, ftDestroyed),
			RetryState{ConsecutiveFailures: 5, EarlierAttempts: 1, LastFailure: OtherCause}},
		{"it failed for a cause with a name", ftNode(ftFailures(4, 0), ftFailed, ftDestroyed, func(m *ManagedNode) { m.Record.FailedCause = OutOfCapacity }),
			RetryState{ConsecutiveFailures: 5, EarlierAttempts: 1, LastFailure: OutOfCapacity}},
		{"it had failures and did not fail: a replacement for drift owes nothing", ftNode(ftRequested, ftFailures(4, 0), ftDestroyed), RetryState{EarlierAttempts: 1}},
		{"it was well, and the one before it failed", ftNode(ftReady, ftDestroyed, func(m *ManagedNode) { m.Retry.EarlierAttempts, m.Retry.LastFailure = 7, OtherCause }),
			RetryState{EarlierAttempts: 8}},
	} {
		ftTransition(t, row.why, row.from, func(n *node) { n.restart(latest, 9) }, func(m *ManagedNode) {
			*m = ManagedNode{Attempt: 9, NextSequence: 1, Record: NodeRecord{Node: "w-0", Group: "w", Spec: *ftDrifted},
				Retry: row.then}
		})
	}
	n := ftState(t, ftMove(ftNode(ftDestroyed), "w", 3, 7)).find("w-3")
	n.marks, n.standing = marks{heldSince: 5}, standing{dirty: true}
	group := n.group
	n.restart(latest, 9)
	require.Same(t, group, n.group, "the slot stays where it is")
	require.Same(t, n, group.at(3))
	require.Equal(t, marks{heldSince: 5}, n.marks, "what the driver keeps about the slot stays")
	require.Equal(t, standing{dirty: true}, n.standing, "what the driver keeps about the slot stays")
}

func TestRecord(t *testing.T) {
	now := nearestInstant(ftNow)
	pending := func(kind OperationKind, timeout time.Duration) func(*ManagedNode) {
		return func(m *ManagedNode) {
			m.Pending = &PendingOperation{ID: OperationID{Attempt: ftAttempt, Sequence: ftNextSequence}, Kind: kind, Deadline: ftAfter(timeout)}
			m.NextSequence, m.Retry.NextEffectAt = ftNextSequence+1, time.Time{}
		}
	}
	earlier := ftAfter(-20 * time.Second)
	for _, row := range []struct {
		why       string
		from      ManagedNode
		kind      OperationKind
		resolving bool
		effect    Effect // without the fields that all effects share
		timeout   time.Duration
		then      func(*ManagedNode)
	}{
		{"the first create: nothing was sent before it", ftNode(), CreateLease, false, Effect{}, 2 * time.Minute,
			func(m *ManagedNode) { m.Record.Stage = StageLeaseRequested }},
		{"the next create says when the last one went", ftNode(ftRequested, ftBackingOff(0)), CreateLease, false,
			Effect{CreatesSent: 1, LastCreateAt: earlier}, 2 * time.Minute, nil},
		{"of a later attempt", ftNode(func(m *ManagedNode) { m.Retry.EarlierAttempts, m.Retry.LastFailure = 2, OutOfCapacity }), CreateLease, false,
			Effect{SlotAttempt: 3, LastFailure: OutOfCapacity}, 2 * time.Minute,
			func(m *ManagedNode) { m.Record.Stage = StageLeaseRequested }},
		{"asking after a create sends none (B4)", ftNode(ftRequested, ftDeleting, ftAmbiguous(CreateLease)), CreateLease, true,
			Effect{AdoptOnly: true, CreatesSent: 1, LastCreateAt: earlier}, 2 * time.Minute,
			func(m *ManagedNode) { m.Pending.Resolving = true }},
		{"asking after a create leaves the stage", ftNode(ftDeleting, ftAmbiguous(CreateLease)), CreateLease, true,
			Effect{AdoptOnly: true}, 2 * time.Minute,
			func(m *ManagedNode) { m.Pending.Resolving = true }},
		{"a look-up says when the last create went (B3)", ftNode(ftLeased), LookupEndpoint, false, Effect{Lease: ftLease, CreatesSent: 1, LastCreateAt: earlier}, 2 * time.Minute, nil},
		{"a start", ftNode(ftReachable), StartBootstrap, false,
			Effect{Lease: ftLease, Endpoint: &ftEndpoint, CreatesSent: 1, LastCreateAt: earlier}, 2 * time.Minute, nil},
		{"asking after a start", ftNode(ftReachable, ftDeleting, ftAmbiguous(StartBootstrap)), StartBootstrap, true,
			Effect{Lease: ftLease, Endpoint: &ftEndpoint, repeats: true, CreatesSent: 1, LastCreateAt: earlier}, 2 * time.Minute,
			func(m *ManagedNode) { m.Pending.Resolving = true }},
		{"a report of the join", ftNode(ftJoined), BootstrapConvergenceObserved, false,
			Effect{Lease: ftLease, Endpoint: &ftEndpoint, Session: ftSession, Swactor: "agent-7", CreatesSent: 1, LastCreateAt: earlier}, 2 * time.Minute, nil},
		{"a cancel has less time", ftNode(ftRunning, ftDeleting), CancelBootstrap, false,
			Effect{Lease: ftLease, Endpoint: &ftEndpoint, Session: ftSession, CreatesSent: 1, LastCreateAt: earlier}, 30 * time.Second, nil},
		{"a destroy", ftNode(ftRunning, ftDeleting), DestroyLease, false,
			Effect{Lease: ftLease, CreatesSent: 1, LastCreateAt: earlier}, 2 * time.Minute, nil},
	} {
		ftTransition(t, row.why, row.from, func(n *node) {
			want := row.effect
			want.Operation, want.Kind = OperationID{Attempt: ftAttempt, Sequence: ftNextSequence}, row.kind
			want.Key = ExternalKey{Run: "r", Node: "w-0", Attempt: ftAttempt}
			want.DispatchedAt, want.Deadline = ftNow, ftAfter(row.timeout)
			want.template = n.template
			if row.kind == CreateLease {
				want.SlotAttempt = max(want.SlotAttempt, 1)
			}
			got := recorded(n, row.kind, row.resolving, ftPolicy(), now)
			require.Equal(t, want, got, row.why)
			require.Equal(t, *ftWanted, got.Spec())
		}, func(m *ManagedNode) {
			pending(row.kind, row.timeout)(m)
			if row.then != nil {
				row.then(m)
			}
		})
	}
}

// recorded records an operation and returns its effect.
func recorded(n *node, kind OperationKind, resolving bool, p *RetryPolicy, now instant) Effect {
	n.record(kind, resolving, p, now)
	return n.effect(now)
}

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

	"github.com/swactor/provisioning/internal/core/tag"
	"github.com/swactor/provisioning/internal/test/verify"
)

// exactPolicy returns the default policy without Jitter, changed by edits. The
// delays are 1, 2, 4, 8 … 60 s.
func exactPolicy(edits ...func(*RetryPolicy)) *RetryPolicy {
	p := RetryPolicy{Jitter: -1}
	for _, edit := range edits {
		edit(&p)
	}
	p = p.withDefaults()
	return &p
}

// foldCase is a test case: one observation folded into one node.
type foldCase struct {
	why    string
	from   ManagedNode
	policy *RetryPolicy // nil: exactPolicy
	see    Observation
	reason string
	// then makes the expected changes to the node; nil means none. The end of
	// the pending operation is expected for every completion that is applied.
	then func(*ManagedNode)
}

func checkFoldCases(t *testing.T, rows ...foldCase) {
	t.Helper()
	for _, row := range rows {
		t.Run(row.why, func(t *testing.T) {
			if row.policy == nil {
				row.policy = exactPolicy()
			}
			n := mustImportNode(t, row.from)
			want := n.export()
			reason := n.fold(&row.see, row.policy, nearestInstant(testNow))
			require.Equal(t, row.reason, reason)
			if row.see.Kind == OperationCompleted && row.reason == "" {
				want.Pending = nil
			}
			if row.then != nil {
				row.then(&want)
			}
			require.Equal(t, want, n.export())

			if row.see.Kind == OperationCompleted {
				reason = n.fold(&row.see, row.policy, nearestInstant(nowPlus(time.Second)))
				require.Equal(t, NotPending, reason, "an operation ends once")
				require.Equal(t, want, n.export())
			}
		})
	}
}

// allEdits combines edits.
func allEdits(edits ...func(*ManagedNode)) func(*ManagedNode) {
	return func(m *ManagedNode) {
		for _, edit := range edits {
			edit(m)
		}
	}
}

// The three conditions of a node in which an operation can end. Each has two
// consecutive failures (and the one that ended a failed attempt), and one
// failure of the cleanup.

func activeNodeAwaiting(kind OperationKind, edits ...func(*ManagedNode)) ManagedNode {
	return nodeWith(append(edits, withFailureCounts(2, 0), withPending(kind))...)
}

func deletingNodeAwaiting(kind OperationKind, edits ...func(*ManagedNode)) ManagedNode {
	return nodeWith(append(edits, withFailureCounts(2, 1), asDeleting, withPending(kind))...)
}

func failedNodeAwaiting(kind OperationKind, edits ...func(*ManagedNode)) ManagedNode {
	return nodeWith(append(edits, withFailureCounts(2, 0), asFailed, withPending(kind))...)
}

// pendingCompletes completes the pending operation of a node made by nodeWith.
func pendingCompletes(kind OperationKind, class FailureClass, edits ...func(*Completion)) Observation {
	c := Completion{Operation: OperationID{Attempt: testAttempt, Sequence: testNextSequence - 1}, Kind: kind, Class: class}
	if class != ClassNone {
		c.Message = "no luck"
	}
	for _, edit := range edits {
		edit(&c)
	}
	return Observation{Kind: OperationCompleted, Node: "w-0", Attempt: testAttempt, Completion: c}
}

func withFailureCause(cause FailureCause) func(*Completion) {
	return func(c *Completion) { c.Cause = cause }
}

func withNewLease(c *Completion)    { c.Lease = "lease-new" }
func withNewEndpoint(c *Completion) { c.Endpoint = &SSHEndpoint{Host: "192.0.2.9", Port: 2222} }
func withNodeSession(c *Completion) { c.Session = testSession }
func askingToWait(d time.Duration) func(*Completion) {
	return func(c *Completion) { c.RetryAfter = d }
}

// The effects of folds on a node.

func recordsNewLease(m *ManagedNode) { m.Record.Lease = "lease-new" }
func recordsNewEndpoint(m *ManagedNode) {
	m.Record.Connection = &SSHEndpoint{Host: "192.0.2.9", Port: 2222}
}
func recordsCreation(m *ManagedNode) {
	m.Retry.CreatesSent, m.Retry.LastCreateAt = m.Retry.CreatesSent+1, testNow
}
func recordsDoubt(m *ManagedNode) {
	m.Retry.Ambiguous, m.Retry.StageDeadline = CreateLease, nowPlus(DefaultAmbiguousCreateTimeout)
}
func clearsAmbiguity(m *ManagedNode) { m.Retry.Ambiguous = NoOperation }
func clearsSession(m *ManagedNode)   { m.ActiveBootstrap = "" }
func dropsEarlyReports(m *ManagedNode) {
	m.Early = nil
}

// endsCleanupStep ends a cleanup step.
func endsCleanupStep(m *ManagedNode) {
	m.Retry.CleanupFailures, m.Retry.CancelsFailed, m.Retry.NextEffectAt = 0, 0, time.Time{}
}

// recordsMachineGone is what the loss of a machine changes after the deletion has begun.
func recordsMachineGone(m *ManagedNode) { m.Retry.DrainSince = testNow }

func delayAfterFailures(n uint32) time.Duration {
	return min(time.Second<<(min(n, 10)-1), time.Minute)
}

// backsOffWith counts one more failure and sets its delay.
func backsOffWith(text string) func(*ManagedNode) {
	return func(m *ManagedNode) {
		count := &m.Retry.ConsecutiveFailures
		if m.Intent == Deleting {
			count = &m.Retry.CleanupFailures
		}
		*count++
		m.Retry.LastError, m.Retry.LastFailureAt, m.Retry.NextEffectAt = text, testNow, nowPlus(delayAfterFailures(*count))
	}
}

// endsAsFailed ends the attempt.
func endsAsFailed(reason string) func(*ManagedNode) { return endsBecause(leavesFailed, reason) }

// endsAsLost ends the attempt because its machine is lost.
func endsAsLost(reason string) func(*ManagedNode) { return endsBecause(leavesLost, reason) }

// beginsDraining begins the drain of a node that may have work.
func beginsDraining(m *ManagedNode) {
	m.Record.Leaving.HadWork, m.Record.Leaving.DrainTimeout, m.Retry.DrainBy = true, time.Hour, nowPlus(time.Hour)
}

// hasJoinOnRecord reports whether a join is on record, or held until its session is.
func hasJoinOnRecord(m *ManagedNode) bool {
	return m.Record.Swactor.ID != "" || slices.ContainsFunc(m.Early, func(o Observation) bool { return o.Kind == SwactorJoined })
}

func endsBecause(why LeaveReason, reason string) func(*ManagedNode) {
	return func(m *ManagedNode) {
		if m.Record.Leaving.Reason = why; why != leavesLost && hasJoinOnRecord(m) {
			beginsDraining(m)
		}
		m.Retry.ConsecutiveFailures++
		m.Record.Stage, m.Record.Ready = StageFailed, false
		m.Record.FailedReason, m.Record.FailedCause, m.Record.FailedAt, m.Retry.LastError = reason, OtherCause, testNow, reason
		m.Retry.LastFailureAt = testNow
		if m.Record.Lease != "" {
			m.Retry.FailedMachines++
		}
		m.Retry.RestartAt = nowPlus(delayAfterFailures(m.Retry.ConsecutiveFailures))
		m.Retry.NextEffectAt, m.Retry.StageDeadline = time.Time{}, time.Time{}
	}
}

// recordsAskedWait sets the wait that the provider asked for; 0 means none.
func recordsAskedWait(asked time.Duration) func(*ManagedNode) {
	return func(m *ManagedNode) {
		if asked > 0 {
			m.Retry.RestartNotBefore = nowPlus(asked)
		}
	}
}

func recordsHandOff(m *ManagedNode) {
	m.Record.Stage, m.Record.Ready, m.Record.ReadyAt, m.Record.Swactor.HandedOffAt = StageDormant, true, testNow, testNow
	m.ActiveBootstrap = ""
	m.Retry = RetryState{FailuresBeforeReady: m.Retry.ConsecutiveFailures, FailedMachines: m.Retry.FailedMachines, CreatesSent: m.Retry.CreatesSent, LastCreateAt: m.Retry.LastCreateAt}
}

func TestFold_CreateLease(t *testing.T) {
	const kind, failed = CreateLease, "could not create the machine: no luck"
	doubt := withAmbiguous(kind)
	outOfCapacity := allEdits(endsAsFailed("could not create the machine: out of capacity: no luck"), func(m *ManagedNode) { m.Record.FailedCause = OutOfCapacity })
	checkFoldCases(t,
		foldCase{why: "success, Active: a machine without an endpoint", from: activeNodeAwaiting(kind, asRequested), see: pendingCompletes(kind, ClassNone, withNewLease),
			then: allEdits(recordsCreation, recordsNewLease, inStage(StageLeaseCreated), withStageDeadlineIn(10*time.Minute))},
		foldCase{why: "success, Active: a machine with an endpoint", from: activeNodeAwaiting(kind, asRequested), see: pendingCompletes(kind, ClassNone, withNewLease, withNewEndpoint),
			then: allEdits(recordsCreation, recordsNewLease, recordsNewEndpoint, inStage(StageEndpointKnown), withStageDeadlineIn(30*time.Minute))},
		foldCase{why: "success, Active: the outcome is known", from: activeNodeAwaiting(kind, asRequested, doubt, backingOffFor(time.Hour)), see: pendingCompletes(kind, ClassNone, withNewLease),
			then: allEdits(recordsCreation, recordsNewLease, clearsAmbiguity, backingOffFor(0), func(m *ManagedNode) { m.Retry.NextEffectAt = time.Time{} },
				inStage(StageLeaseCreated), withStageDeadlineIn(10*time.Minute))},
		foldCase{why: "success, Active: no limit is no deadline", from: activeNodeAwaiting(kind, asRequested), see: pendingCompletes(kind, ClassNone, withNewLease),
			policy: exactPolicy(func(p *RetryPolicy) { p.EndpointTimeout = -1 }), then: allEdits(recordsCreation, recordsNewLease, inStage(StageLeaseCreated))},
		foldCase{why: "success, Active: no limit of the bootstrap either", from: activeNodeAwaiting(kind, asRequested), see: pendingCompletes(kind, ClassNone, withNewLease, withNewEndpoint),
			policy: exactPolicy(func(p *RetryPolicy) { p.BootstrapTimeout = -1 }), then: allEdits(recordsCreation, recordsNewLease, recordsNewEndpoint, inStage(StageEndpointKnown))},
		foldCase{why: "success, Deleting: a machine to destroy, in the stage it was", from: deletingNodeAwaiting(kind, asRequested), see: pendingCompletes(kind, ClassNone, withNewLease, withNewEndpoint),
			then: allEdits(recordsCreation, recordsNewLease, recordsNewEndpoint, endsCleanupStep)},
		foldCase{why: "success, Deleting: resolved, and no create was sent", from: deletingNodeAwaiting(kind, asRequested, func(m *ManagedNode) { m.Retry.CancelsFailed = 2 }), see: pendingCompletes(kind, ClassNone, withNewLease),
			then: allEdits(recordsCreation, recordsNewLease, endsCleanupStep)},
		foldCase{why: "success, Deleting: an adoption", from: nodeWith(asRequested, withFailureCounts(2, 1), asDeleting, withPending(kind), asResolving), see: pendingCompletes(kind, ClassNone, withNewLease),
			then: allEdits(recordsNewLease, clearsAmbiguity, endsCleanupStep)},
		foldCase{why: "success, Failed: a machine to destroy", from: failedNodeAwaiting(kind, asRequested, doubt), see: pendingCompletes(kind, ClassNone, withNewLease),
			then: allEdits(recordsCreation, recordsNewLease, clearsAmbiguity)},

		foldCase{why: "a success without a lease, Active: a machine may exist", from: activeNodeAwaiting(kind, asRequested), see: pendingCompletes(kind, ClassNone, withNewEndpoint),
			then: allEdits(recordsCreation, recordsDoubt, backsOffWith("could not create the machine: the success names no lease"))},
		foldCase{why: "a success without a lease, Deleting", from: deletingNodeAwaiting(kind, asRequested), see: pendingCompletes(kind, ClassNone),
			then: allEdits(recordsCreation, doubt, backsOffWith("could not create the machine: the success names no lease"))},
		foldCase{why: "a success without a lease, Failed", from: failedNodeAwaiting(kind, asRequested), see: pendingCompletes(kind, ClassNone), then: allEdits(recordsCreation, doubt)},

		foldCase{why: "Rejected, Active", from: activeNodeAwaiting(kind, asRequested), see: pendingCompletes(kind, ClassRejected), then: allEdits(backsOffWith(failed))},
		foldCase{why: "Rejected, Active: the outcome is known", from: activeNodeAwaiting(kind, asRequested, doubt), see: pendingCompletes(kind, ClassRejected), then: allEdits(clearsAmbiguity, backsOffWith(failed))},
		foldCase{why: "Rejected, Deleting: nothing is there, and nothing to wait for", from: deletingNodeAwaiting(kind, asRequested, doubt), see: pendingCompletes(kind, ClassRejected, askingToWait(time.Hour)),
			then: allEdits(clearsAmbiguity, endsCleanupStep)},
		foldCase{why: "Rejected, Failed: the first failure stands", from: failedNodeAwaiting(kind, asRequested, doubt), see: pendingCompletes(kind, ClassRejected), then: allEdits(clearsAmbiguity)},

		foldCase{why: "out of capacity, Active: only a new attempt may choose another zone", from: activeNodeAwaiting(kind, asRequested, doubt),
			see: pendingCompletes(kind, ClassRejected, withFailureCause(OutOfCapacity)), then: allEdits(clearsAmbiguity, outOfCapacity)},
		foldCase{why: "out of capacity, Active: and the provider names a time", from: activeNodeAwaiting(kind, asRequested),
			see:  pendingCompletes(kind, ClassRejected, withFailureCause(OutOfCapacity), askingToWait(10*time.Minute)),
			then: allEdits(outOfCapacity, restartingIn(10*time.Minute), recordsAskedWait(10*time.Minute))},
		foldCase{why: "out of capacity, Deleting: nothing to wait for", from: deletingNodeAwaiting(kind, asRequested, doubt),
			see: pendingCompletes(kind, ClassRejected, withFailureCause(OutOfCapacity)), then: allEdits(clearsAmbiguity, endsCleanupStep)},
		foldCase{why: "out of capacity, Failed: the first failure stands", from: failedNodeAwaiting(kind, asRequested, doubt),
			see: pendingCompletes(kind, ClassRejected, withFailureCause(OutOfCapacity)), then: allEdits(clearsAmbiguity)},
		foldCase{why: "out of capacity, or not: still ambiguous", from: activeNodeAwaiting(kind, asRequested), see: pendingCompletes(kind, ClassAmbiguous, withFailureCause(OutOfCapacity)),
			then: allEdits(recordsCreation, recordsDoubt, backsOffWith("could not create the machine: out of capacity: no luck"))},
		foldCase{why: "never started, and out of capacity: the attempt goes on", from: activeNodeAwaiting(kind, asRequested), see: pendingCompletes(kind, ClassNotStarted, withFailureCause(OutOfCapacity)),
			then: allEdits(recordsCreation, backsOffWith("could not create the machine: out of capacity: no luck"))},
		foldCase{why: "the quota is reached: another attempt would meet it too", from: activeNodeAwaiting(kind, asRequested), see: pendingCompletes(kind, ClassRejected, withFailureCause(QuotaReached)),
			then: allEdits(backsOffWith("could not create the machine: quota reached: no luck"))},
		foldCase{why: "a cause that does not exist is none", from: activeNodeAwaiting(kind, asRequested), see: pendingCompletes(kind, ClassRejected, withFailureCause(failureCauses)),
			then: allEdits(backsOffWith(failed))},

		foldCase{why: "Ambiguous, Active", from: activeNodeAwaiting(kind, asRequested), see: pendingCompletes(kind, ClassAmbiguous), then: allEdits(recordsCreation, recordsDoubt, backsOffWith(failed))},
		foldCase{why: "Ambiguous, Deleting", from: deletingNodeAwaiting(kind, asRequested), see: pendingCompletes(kind, ClassAmbiguous), then: allEdits(recordsCreation, doubt, backsOffWith(failed))},
		foldCase{why: "Ambiguous, Deleting: asked, still ambiguous, and counted to no limit", from: nodeWith(asRequested, withFailureCounts(2, 1), asDeleting, withPending(kind), asResolving),
			see: pendingCompletes(kind, ClassAmbiguous), then: backsOffWith(failed)},
		foldCase{why: "Ambiguous, Failed", from: failedNodeAwaiting(kind, asRequested), see: pendingCompletes(kind, ClassAmbiguous), then: allEdits(recordsCreation, doubt)},
		foldCase{why: "Ambiguous without a word", from: activeNodeAwaiting(kind, asRequested), see: pendingCompletes(kind, ClassAmbiguous, func(c *Completion) { c.Message = "" }),
			then: allEdits(recordsCreation, recordsDoubt, backsOffWith("could not create the machine: Ambiguous"))},

		foldCase{why: "NotStarted, Active", from: activeNodeAwaiting(kind, asRequested), see: pendingCompletes(kind, ClassNotStarted), then: allEdits(recordsCreation, backsOffWith(failed))},
		foldCase{why: "NotStarted, Active: an earlier create is still ambiguous", from: activeNodeAwaiting(kind, asRequested, doubt), see: pendingCompletes(kind, ClassNotStarted), then: allEdits(recordsCreation, backsOffWith(failed))},
		foldCase{why: "NotStarted, Deleting: still ambiguous", from: nodeWith(asRequested, withFailureCounts(2, 1), asDeleting, withPending(kind), asResolving), see: pendingCompletes(kind, ClassNotStarted), then: backsOffWith(failed)},
		foldCase{why: "NotStarted, Failed", from: failedNodeAwaiting(kind, asRequested, doubt), see: pendingCompletes(kind, ClassNotStarted), then: recordsCreation},

		foldCase{why: "LeaseLost, Active: the key cannot be used again", from: activeNodeAwaiting(kind, asRequested, doubt), see: pendingCompletes(kind, ClassLeaseLost),
			then: allEdits(recordsCreation, clearsAmbiguity, endsAsLost(failed), func(m *ManagedNode) { m.Retry.FailedMachines = 1 })},
		foldCase{why: "LeaseLost, Active: the dead machine is still billed (B11)", from: activeNodeAwaiting(kind, asRequested), see: pendingCompletes(kind, ClassLeaseLost, withNewLease),
			then: allEdits(recordsCreation, recordsNewLease, endsAsLost(failed))},
		foldCase{why: "LeaseLost, Deleting: no wait", from: deletingNodeAwaiting(kind, asRequested, doubt), see: pendingCompletes(kind, ClassLeaseLost), then: allEdits(recordsCreation, clearsAmbiguity, endsCleanupStep)},
		foldCase{why: "LeaseLost, Deleting: the dead machine is destroyed (B11)", from: nodeWith(asRequested, withFailureCounts(2, 1), asDeleting, withPending(kind), asResolving), see: pendingCompletes(kind, ClassLeaseLost, withNewLease),
			then: allEdits(recordsNewLease, clearsAmbiguity, endsCleanupStep)},
		foldCase{why: "LeaseLost, Failed", from: failedNodeAwaiting(kind, asRequested, doubt), see: pendingCompletes(kind, ClassLeaseLost, withNewLease), then: allEdits(recordsCreation, recordsNewLease, clearsAmbiguity)},
	)
}

// An incomplete endpoint means "not yet", and an ID that is too long counts as
// missing.
func TestFold_UnusableAnswers(t *testing.T) {
	long := strings.Repeat("x", maxText+1)
	for _, endpoint := range []SSHEndpoint{{}, {Port: 22}, {Host: "192.0.2.9"}, {Host: long, Port: 22}} {
		nowhere := func(c *Completion) { c.Endpoint = &endpoint }
		checkFoldCases(t,
			foldCase{why: "a create that does not know the address yet", from: nodeWith(asRequested, withPending(CreateLease)), see: pendingCompletes(CreateLease, ClassNone, withNewLease, nowhere),
				then: allEdits(recordsNewLease, recordsCreation, inStage(StageLeaseCreated), withStageDeadlineIn(DefaultEndpointTimeout))},
			foldCase{why: "a look-up: repeated, and not counted as a failure", from: nodeWith(asLeased, withPending(LookupEndpoint)), see: pendingCompletes(LookupEndpoint, ClassNone, nowhere),
				then: backingOffFor(DefaultEndpointProbeInterval)},
		)
	}
	tooLong := func(what string) string { return what + " ID has more than 1024 bytes" }
	checkFoldCases(t,
		foldCase{why: "a lease that cannot be kept", from: nodeWith(asRequested, withPending(CreateLease)), see: pendingCompletes(CreateLease, ClassNone, func(c *Completion) { c.Lease = ProviderLeaseID(long) }),
			then: allEdits(recordsCreation, recordsDoubt, backsOffWith(tooLong("could not create the machine: the lease")))},
		foldCase{why: "a dead machine that cannot be named is not taken for nothing", from: nodeWith(asRequested, withPending(CreateLease)), see: pendingCompletes(CreateLease, ClassLeaseLost, func(c *Completion) { c.Lease = ProviderLeaseID(long) }),
			then: allEdits(recordsCreation, recordsDoubt, backsOffWith(tooLong("could not create the machine: the lease")))},
		foldCase{why: "a session that cannot be kept", from: startingNode(), see: pendingCompletes(StartBootstrap, ClassNone, func(c *Completion) { c.Session = BootstrapSessionID(long) }),
			then: allEdits(withAmbiguous(StartBootstrap), backsOffWith(tooLong("could not start the boot: the session")))},
		foldCase{why: "the longest that is allowed", from: nodeWith(asRequested, withPending(CreateLease)), see: pendingCompletes(CreateLease, ClassNone, func(c *Completion) { c.Lease = ProviderLeaseID(long[1:]) }),
			then: allEdits(func(m *ManagedNode) { m.Record.Lease = ProviderLeaseID(long[1:]) }, recordsCreation, inStage(StageLeaseCreated), withStageDeadlineIn(DefaultEndpointTimeout))},
	)
}

func TestFold_LookupEndpoint(t *testing.T) {
	const kind, failed = LookupEndpoint, "could not look up the machine: no luck"
	checkFoldCases(t,
		foldCase{why: "success, Active: the endpoint is known, and BootstrapTimeout starts", from: activeNodeAwaiting(kind, asLeased), see: pendingCompletes(kind, ClassNone, withNewEndpoint),
			then: allEdits(recordsNewEndpoint, inStage(StageEndpointKnown), withStageDeadlineIn(30*time.Minute))},
		foldCase{why: "success, Deleting: a fact", from: deletingNodeAwaiting(kind, asLeased), see: pendingCompletes(kind, ClassNone, withNewEndpoint), then: recordsNewEndpoint},
		foldCase{why: "success, Failed: a fact", from: failedNodeAwaiting(kind, asLeased), see: pendingCompletes(kind, ClassNone, withNewEndpoint), then: recordsNewEndpoint},
		foldCase{why: "not yet, Active: a probe and no failure; the deadline stays where it is", from: activeNodeAwaiting(kind, asLeased), see: pendingCompletes(kind, ClassNone), then: backingOffFor(2 * time.Second)},
		foldCase{why: "not yet, Active: the interval is the policy's", from: activeNodeAwaiting(kind, asLeased), see: pendingCompletes(kind, ClassNone),
			policy: exactPolicy(func(p *RetryPolicy) { p.EndpointProbeInterval = 7 }), then: backingOffFor(7)},
		foldCase{why: "not yet, Deleting: no wait", from: deletingNodeAwaiting(kind, asLeased), see: pendingCompletes(kind, ClassNone)},
		foldCase{why: "not yet, Failed: no wait", from: failedNodeAwaiting(kind, asLeased), see: pendingCompletes(kind, ClassNone)},
		foldCase{why: "LeaseLost, Active: the machine is destroyed all the same", from: activeNodeAwaiting(kind, asLeased), see: pendingCompletes(kind, ClassLeaseLost), then: endsAsLost(failed)},
		foldCase{why: "LeaseLost, Active: out of capacity after the create was accepted; no machine has failed", from: activeNodeAwaiting(kind, asLeased),
			see:  pendingCompletes(kind, ClassLeaseLost, withFailureCause(OutOfCapacity)),
			then: allEdits(endsAsLost("could not look up the machine: out of capacity: no luck"), func(m *ManagedNode) { m.Record.FailedCause, m.Retry.FailedMachines = OutOfCapacity, 0 })},
		foldCase{why: "LeaseLost, Deleting: no wait, the lease is destroyed", from: deletingNodeAwaiting(kind, asLeased), see: pendingCompletes(kind, ClassLeaseLost)},
		foldCase{why: "LeaseLost, Failed", from: failedNodeAwaiting(kind, asLeased), see: pendingCompletes(kind, ClassLeaseLost)},
	)
	for _, class := range []FailureClass{ClassRejected, ClassAmbiguous, ClassNotStarted} {
		checkFoldCases(t,
			foldCase{why: class.String() + ", Active", from: activeNodeAwaiting(kind, asLeased), see: pendingCompletes(kind, class), then: backsOffWith(failed)},
			foldCase{why: class.String() + ", Deleting: no wait", from: deletingNodeAwaiting(kind, asLeased), see: pendingCompletes(kind, class, askingToWait(time.Hour))},
			foldCase{why: class.String() + ", Failed: the first failure stands", from: failedNodeAwaiting(kind, asLeased), see: pendingCompletes(kind, class)},
		)
	}
}

// recordsNewSession records a new session.
func recordsNewSession(m *ManagedNode) {
	m.ActiveBootstrap = testSession
	b := &m.Record.Bootstrap
	b.Session, b.LastStage, b.LastObservedAt = testSession, BootstrapStageCreated, testNow
	b.LastStdoutSequence, b.LastStderrSequence = 0, 0
}

func TestFold_StartBootstrap(t *testing.T) {
	const kind, failed = StartBootstrap, "could not start the boot: no luck"
	doubt := withAmbiguous(kind)
	resolving := func(edits ...func(*ManagedNode)) ManagedNode {
		return nodeWith(append([]func(*ManagedNode){asReachable, withFailureCounts(2, 1), asDeleting, withPending(kind), asResolving}, edits...)...)
	}
	cancels := func(n uint32) func(*ManagedNode) { return func(m *ManagedNode) { m.Retry.CancelsFailed = n } }
	old := func(m *ManagedNode) {
		b := &m.Record.Bootstrap
		b.Session, b.LastStage, b.LastObservedAt = "old", BootstrapStageStreamError, nowPlus(-time.Hour)
		b.LastStdoutSequence, b.LastStderrSequence = 9, 9
	}
	checkFoldCases(t,
		foldCase{why: "success, Active; the stage deadline is kept", from: activeNodeAwaiting(kind, asReachable), see: pendingCompletes(kind, ClassNone, withNodeSession),
			then: allEdits(recordsNewSession, inStage(StageBootstrapRunning))},
		foldCase{why: "success, Active: the outcome is known, and the facts begin anew", from: activeNodeAwaiting(kind, asReachable, doubt, old), see: pendingCompletes(kind, ClassNone, withNodeSession),
			then: allEdits(recordsNewSession, clearsAmbiguity, inStage(StageBootstrapRunning))},
		foldCase{why: "success, Deleting: a session to cancel", from: deletingNodeAwaiting(kind, asReachable), see: pendingCompletes(kind, ClassNone, withNodeSession), then: allEdits(recordsNewSession, endsCleanupStep)},
		foldCase{why: "success, Deleting: the outcome is known", from: resolving(cancels(4)), see: pendingCompletes(kind, ClassNone, withNodeSession), then: allEdits(recordsNewSession, clearsAmbiguity, endsCleanupStep)},
		foldCase{why: "success, Failed: a session to cancel", from: failedNodeAwaiting(kind, asReachable, doubt), see: pendingCompletes(kind, ClassNone, withNodeSession), then: allEdits(recordsNewSession, clearsAmbiguity)},

		foldCase{why: "a success without a session, Active", from: activeNodeAwaiting(kind, asReachable), see: pendingCompletes(kind, ClassNone),
			then: allEdits(doubt, backsOffWith("could not start the boot: the success names no session"))},
		foldCase{why: "a success without a session, Deleting, counts to the limit like any doubt", from: resolving(), see: pendingCompletes(kind, ClassNone),
			then: allEdits(cancels(1), backsOffWith("could not start the boot: the success names no session"))},
		foldCase{why: "a success without a session, Failed", from: failedNodeAwaiting(kind, asReachable), see: pendingCompletes(kind, ClassNone), then: doubt},

		foldCase{why: "Rejected, Active: the attempt is over", from: activeNodeAwaiting(kind, asReachable), see: pendingCompletes(kind, ClassRejected), then: endsAsFailed(failed)},
		foldCase{why: "Rejected, Active: no longer ambiguous", from: activeNodeAwaiting(kind, asReachable, doubt), see: pendingCompletes(kind, ClassRejected), then: allEdits(clearsAmbiguity, endsAsFailed(failed))},
		foldCase{why: "Rejected, Deleting: no wait", from: resolving(cancels(4)), see: pendingCompletes(kind, ClassRejected), then: allEdits(clearsAmbiguity, endsCleanupStep)},
		foldCase{why: "Rejected, Failed: the first failure stands", from: failedNodeAwaiting(kind, asReachable, doubt), see: pendingCompletes(kind, ClassRejected), then: clearsAmbiguity},

		foldCase{why: "Ambiguous, Active", from: activeNodeAwaiting(kind, asReachable), see: pendingCompletes(kind, ClassAmbiguous), then: allEdits(doubt, backsOffWith(failed))},
		foldCase{why: "Ambiguous, Deleting: of the start itself, counted to no limit", from: deletingNodeAwaiting(kind, asReachable), see: pendingCompletes(kind, ClassAmbiguous), then: allEdits(doubt, backsOffWith(failed))},
		foldCase{why: "Ambiguous, Deleting: asked, counted to the limit", from: resolving(cancels(3)), see: pendingCompletes(kind, ClassAmbiguous), then: allEdits(cancels(4), backsOffWith(failed))},
		foldCase{why: "Ambiguous, Deleting: at the limit the start is abandoned and the lease is destroyed", from: resolving(cancels(4)), see: pendingCompletes(kind, ClassAmbiguous),
			then: allEdits(backsOffWith(failed), clearsAmbiguity, endsCleanupStep, func(m *ManagedNode) { m.Retry.GivenUp = StartBootstrap })},
		foldCase{why: "Ambiguous, Deleting: a negative limit means no limit", from: resolving(cancels(math.MaxUint32)), see: pendingCompletes(kind, ClassAmbiguous),
			policy: exactPolicy(func(p *RetryPolicy) { p.CancelLimit = -1 }), then: backsOffWith(failed)},
		foldCase{why: "Ambiguous, Failed", from: failedNodeAwaiting(kind, asReachable), see: pendingCompletes(kind, ClassAmbiguous), then: doubt},

		foldCase{why: "NotStarted, Active: still ambiguous", from: activeNodeAwaiting(kind, asReachable, doubt), see: pendingCompletes(kind, ClassNotStarted), then: backsOffWith(failed)},
		foldCase{why: "NotStarted, Active: not ambiguous", from: activeNodeAwaiting(kind, asReachable), see: pendingCompletes(kind, ClassNotStarted), then: backsOffWith(failed)},
		foldCase{why: "NotStarted, Deleting: counted to the limit", from: resolving(cancels(3)), see: pendingCompletes(kind, ClassNotStarted), then: allEdits(backsOffWith(failed), cancels(4))},
		foldCase{why: "NotStarted, Failed: still ambiguous", from: failedNodeAwaiting(kind, asReachable, doubt), see: pendingCompletes(kind, ClassNotStarted)},

		foldCase{why: "LeaseLost, Active", from: activeNodeAwaiting(kind, asReachable, doubt), see: pendingCompletes(kind, ClassLeaseLost), then: allEdits(clearsAmbiguity, endsAsLost(failed))},
		foldCase{why: "LeaseLost, Deleting: no wait, the lease is destroyed", from: resolving(cancels(4)), see: pendingCompletes(kind, ClassLeaseLost), then: allEdits(clearsAmbiguity, endsCleanupStep)},
		foldCase{why: "LeaseLost, Failed", from: failedNodeAwaiting(kind, asReachable, doubt), see: pendingCompletes(kind, ClassLeaseLost), then: clearsAmbiguity},
	)
}

func TestFold_BootstrapConvergenceObserved(t *testing.T) {
	const kind, failed = BootstrapConvergenceObserved, "could not confirm the join: no luck"
	lost := endsAsLost("the node was lost: no luck")
	checkFoldCases(t,
		foldCase{why: "success, Active: hand off", from: activeNodeAwaiting(kind, asJoined, backingOffFor(time.Hour), func(m *ManagedNode) { m.Retry.LastError = "earlier" }), see: pendingCompletes(kind, ClassNone), then: recordsHandOff},
		foldCase{why: "success, Deleting: nothing more", from: deletingNodeAwaiting(kind, asJoined), see: pendingCompletes(kind, ClassNone)},
		foldCase{why: "success, Failed: nothing more", from: failedNodeAwaiting(kind, asJoined), see: pendingCompletes(kind, ClassNone)},
		foldCase{why: "success, handed off already: nothing more", from: nodeWith(asReady, withPending(kind)), see: pendingCompletes(kind, ClassNone)},

		foldCase{why: "Rejected, Active: the attempt is over", from: activeNodeAwaiting(kind, asJoined), see: pendingCompletes(kind, ClassRejected), then: endsAsFailed(failed)},
		foldCase{why: "Ambiguous, Active: repeated after a delay", from: activeNodeAwaiting(kind, asJoined), see: pendingCompletes(kind, ClassAmbiguous), then: backsOffWith(failed)},
		foldCase{why: "NotStarted, Active: repeated after a delay", from: activeNodeAwaiting(kind, asJoined), see: pendingCompletes(kind, ClassNotStarted), then: backsOffWith(failed)},
		foldCase{why: "LeaseLost, Active: the attempt is over", from: activeNodeAwaiting(kind, asJoined), see: pendingCompletes(kind, ClassLeaseLost), then: endsAsLost(failed)},

		foldCase{why: "LeaseLost, handed off already: the node is lost, soon after it became ready", see: pendingCompletes(kind, ClassLeaseLost),
			from: nodeWith(asReady, withPending(kind), func(m *ManagedNode) { m.Retry.FailuresBeforeReady = 4 }), then: allEdits(withFailureCounts(4, 0), lost)},
		foldCase{why: "LeaseLost, handed off already, asks for time", see: pendingCompletes(kind, ClassLeaseLost, askingToWait(90*time.Second)),
			from: nodeWith(asReady, withPending(kind)), then: allEdits(lost, restartingIn(90*time.Second), recordsAskedWait(90*time.Second))},
		foldCase{why: "LeaseLost, handed off and given up on", from: deletingNodeAwaiting(kind, asReady), see: pendingCompletes(kind, ClassLeaseLost), then: recordsMachineGone},
		foldCase{why: "LeaseLost, handed off and failed: nothing more", from: failedNodeAwaiting(kind, asReady), see: pendingCompletes(kind, ClassLeaseLost)},
	)
	for _, class := range []FailureClass{ClassRejected, ClassAmbiguous, ClassNotStarted, ClassLeaseLost} {
		checkFoldCases(t,
			foldCase{why: class.String() + ", Deleting: no wait", from: deletingNodeAwaiting(kind, asJoined), see: pendingCompletes(kind, class, askingToWait(time.Hour))},
			foldCase{why: class.String() + ", Failed: the first failure stands", from: failedNodeAwaiting(kind, asJoined), see: pendingCompletes(kind, class)},
		)
		if class != ClassLeaseLost {
			checkFoldCases(t, foldCase{why: class.String() + ", handed off already: harmless", from: nodeWith(asReady, withPending(kind)), see: pendingCompletes(kind, class, askingToWait(time.Hour))})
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
	limit := func(n int) *RetryPolicy { return exactPolicy(func(p *RetryPolicy) { p.CancelLimit = n }) }
	checkFoldCases(t,
		foldCase{why: "success", from: deletingNodeAwaiting(kind, asBootstrapping, cancels(3)), see: pendingCompletes(kind, ClassNone), then: allEdits(clearsSession, says(BootstrapStageCancelled), endsCleanupStep)},
		foldCase{why: "success after convergence was seen", from: deletingNodeAwaiting(kind, asJoined, says(BootstrapStageConverged)), see: pendingCompletes(kind, ClassNone),
			then: allEdits(clearsSession, says(BootstrapStageCancelled), endsCleanupStep)},
		foldCase{why: "success after the bootstrap broke: the first end stands", from: deletingNodeAwaiting(kind, asBootstrapping, says(BootstrapStageStreamError)), see: pendingCompletes(kind, ClassNone),
			then: allEdits(clearsSession, endsCleanupStep)},
		foldCase{why: "success of a failed attempt", from: deletingNodeAwaiting(kind, asBootstrapping, asFailed), see: pendingCompletes(kind, ClassNone), then: allEdits(clearsSession, says(BootstrapStageCancelled), endsCleanupStep)},
		foldCase{why: "NotStarted says nothing about the host, and is not counted to the limit", from: deletingNodeAwaiting(kind, asBootstrapping, cancels(4)), see: pendingCompletes(kind, ClassNotStarted), then: backsOffWith(failed)},
		foldCase{why: "LeaseLost: no machine, no session, no wait", from: deletingNodeAwaiting(kind, asBootstrapping, cancels(4)), see: pendingCompletes(kind, ClassLeaseLost), then: allEdits(clearsSession, endsCleanupStep)},
	)
	for _, class := range []FailureClass{ClassRejected, ClassAmbiguous} {
		checkFoldCases(t,
			foldCase{why: class.String() + ": the session is kept", from: deletingNodeAwaiting(kind, asBootstrapping), see: pendingCompletes(kind, class), then: allEdits(cancels(1), backsOffWith(failed))},
			foldCase{why: class.String() + ": the fourth in a row", from: deletingNodeAwaiting(kind, asBootstrapping, cancels(3)), see: pendingCompletes(kind, class), then: allEdits(cancels(4), backsOffWith(failed))},
			foldCase{why: class.String() + ": the fifth gives the session up, its facts stay, and the lease is next at once", from: deletingNodeAwaiting(kind, asBootstrapping, cancels(4)), see: pendingCompletes(kind, class, askingToWait(time.Hour)),
				then: allEdits(backsOffWith(failed), clearsSession, endsCleanupStep, givenUp)},
			foldCase{why: class.String() + ": a limit of one gives up at once", from: deletingNodeAwaiting(kind, asBootstrapping), see: pendingCompletes(kind, class), policy: limit(1),
				then: allEdits(backsOffWith(failed), clearsSession, endsCleanupStep, givenUp)},
			foldCase{why: class.String() + ": a negative limit means no limit", from: deletingNodeAwaiting(kind, asBootstrapping, cancels(math.MaxUint32)), see: pendingCompletes(kind, class), policy: limit(-1), then: backsOffWith(failed)},
		)
	}
}

func TestFold_DestroyLease(t *testing.T) {
	const kind, failed = DestroyLease, "could not destroy the machine: no luck"
	gone := allEdits(endsCleanupStep, func(m *ManagedNode) { m.Record.Lease, m.Record.Connection = "", nil })
	checkFoldCases(t,
		foldCase{why: "success", from: deletingNodeAwaiting(kind, asReachable), see: pendingCompletes(kind, ClassNone), then: gone},
		foldCase{why: "LeaseLost: gone as well", from: deletingNodeAwaiting(kind, asReachable), see: pendingCompletes(kind, ClassLeaseLost, askingToWait(time.Hour)), then: gone},
		foldCase{why: "success of a failed attempt: the restart time stays", from: deletingNodeAwaiting(kind, asReady, asFailed), see: pendingCompletes(kind, ClassNone), then: gone},
	)
	for _, class := range []FailureClass{ClassRejected, ClassAmbiguous, ClassNotStarted} {
		checkFoldCases(t,
			foldCase{why: class.String() + ": the facts are kept", from: deletingNodeAwaiting(kind, asReachable), see: pendingCompletes(kind, class), then: backsOffWith(failed)},
			foldCase{why: class.String() + " asks for time", from: deletingNodeAwaiting(kind, asReachable), see: pendingCompletes(kind, class, askingToWait(20*time.Minute)), then: allEdits(backsOffWith(failed), backingOffFor(20*time.Minute))},
		)
	}
}

// Of all completions, only the answer to a repeated create or start resolves an
// ambiguous one. The tests of lost machines and of CancelLimit cover the other
// ways to resolve a start.
func TestFold_AmbiguityIsSticky(t *testing.T) {
	stages := map[OperationKind]func(*ManagedNode){CreateLease: asRequested, LookupEndpoint: asLeased, StartBootstrap: asReachable,
		BootstrapConvergenceObserved: asJoined, CancelBootstrap: asBootstrapping, DestroyLease: asReachable, DrainNode: asReachable}
	for kind := CreateLease; kind < operationKinds; kind++ {
		for class := ClassNone; class < failureClasses; class++ {
			for _, remembered := range []OperationKind{NoOperation, CreateLease, StartBootstrap} {
				for name, life := range map[string]func(OperationKind, ...func(*ManagedNode)) ManagedNode{"Active": activeNodeAwaiting, "Deleting": deletingNodeAwaiting, "Failed": failedNodeAwaiting} {
					if kind == BootstrapConvergenceObserved && class == ClassNone && name == "Active" {
						continue // a ready node has no ambiguous operation
					}
					n := mustImportNode(t, life(kind, stages[kind], withAmbiguous(remembered)))
					done := pendingCompletes(kind, class, withNewLease, withNodeSession)
					require.Empty(t, n.fold(&done, exactPolicy(), nearestInstant(testNow)))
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
	checkFoldCases(t,
		foldCase{why: "create", from: activeNodeAwaiting(CreateLease, asRequested), see: pendingCompletes(CreateLease, failureClasses), then: allEdits(recordsCreation, recordsDoubt, backsOffWith("could not create the machine: no luck"))},
		foldCase{why: "start", from: activeNodeAwaiting(StartBootstrap, asReachable), see: pendingCompletes(StartBootstrap, math.MaxUint8), then: allEdits(withAmbiguous(StartBootstrap), backsOffWith("could not start the boot: no luck"))},
		foldCase{why: "destroy", from: deletingNodeAwaiting(DestroyLease, asReachable), see: pendingCompletes(DestroyLease, failureClasses), then: backsOffWith("could not destroy the machine: no luck")},
	)
}

func TestFold_RetryAfter(t *testing.T) {
	const failed = "could not create the machine: no luck"
	policy := func(edit func(*RetryPolicy)) *RetryPolicy { return exactPolicy(edit) }
	for _, row := range []struct {
		why    string
		ask    time.Duration
		policy *RetryPolicy
		wait   time.Duration // after the third failure
	}{
		{"nothing asked: the delay", 0, exactPolicy(), 4 * time.Second},
		{"less than the delay shortens nothing", time.Second, exactPolicy(), 4 * time.Second},
		{"a negative wait shortens nothing", math.MinInt64, exactPolicy(), 4 * time.Second},
		{"more than the delay", 5 * time.Second, exactPolicy(), 5 * time.Second},
		{"more than MaxDelay", 90 * time.Second, exactPolicy(), 90 * time.Second},
		{"up to an hour", time.Hour, exactPolicy(), time.Hour},
		{"not more", time.Hour + 1, exactPolicy(), time.Hour},
		{"nor for ever", math.MaxInt64, exactPolicy(), time.Hour},
		{"the bound is the policy's", time.Hour, policy(func(p *RetryPolicy) { p.MaxRetryAfter = 7 * time.Second }), 7 * time.Second},
		{"the bound does not shorten the delay", time.Hour, policy(func(p *RetryPolicy) { p.MaxRetryAfter = time.Second }), 4 * time.Second},
	} {
		checkFoldCases(t,
			foldCase{why: row.why, policy: row.policy, from: activeNodeAwaiting(CreateLease, asRequested), see: pendingCompletes(CreateLease, ClassRejected, askingToWait(row.ask)),
				then: allEdits(backsOffWith(failed), backingOffFor(row.wait))},
			foldCase{why: row.why + ", RestartAt", policy: row.policy, from: activeNodeAwaiting(StartBootstrap, asReachable), see: pendingCompletes(StartBootstrap, ClassRejected, askingToWait(row.ask)),
				then: allEdits(endsAsFailed("could not start the boot: no luck"), restartingIn(row.wait), recordsAskedWait(min(max(row.ask, 0), row.policy.MaxRetryAfter)))},
		)
	}
	for kind, from := range map[OperationKind]func(*ManagedNode){CreateLease: asRequested, LookupEndpoint: asLeased, BootstrapConvergenceObserved: asJoined} {
		n := mustImportNode(t, activeNodeAwaiting(kind, from))
		done := pendingCompletes(kind, ClassLeaseLost, askingToWait(10*time.Minute))
		n.fold(&done, exactPolicy(), nearestInstant(testNow))
		require.Equal(t, nowPlus(10*time.Minute), n.restartAt.AsTime(), kind)
	}
}

// A node that still works is asked again after 2, 4, 8 … 60 s, and at DrainBy
// at the latest.
func TestFold_DrainNode(t *testing.T) {
	left := func(d time.Duration) func(*ManagedNode) {
		return func(m *ManagedNode) { m.Retry.DrainSince, m.Retry.DrainBy = nowPlus(d-time.Hour), nowPlus(d) }
	}
	draining := func(d time.Duration, edits ...func(*ManagedNode)) ManagedNode {
		return nodeWith(append(edits, asReady, asDeleting, withFailureCounts(0, 1), withPending(DrainNode), left(d))...)
	}
	working := func(c *Completion) { c.Working = true }
	over := allEdits(endsCleanupStep, func(m *ManagedNode) { m.Retry.DrainBy = time.Time{} })
	lost := Observation{Kind: NodeLost, Node: "w-0", Attempt: testAttempt}
	const hour = time.Hour
	checkFoldCases(t,
		foldCase{why: "no work is left", from: draining(hour), see: pendingCompletes(DrainNode, ClassNone), then: over},
		foldCase{why: "the machine is lost", from: draining(hour), see: pendingCompletes(DrainNode, ClassLeaseLost), then: over},
		foldCase{why: "another operation finds that out", from: nodeWith(asReady, asDeleting, withPending(LookupEndpoint), left(hour)), see: pendingCompletes(LookupEndpoint, ClassLeaseLost), then: over},
		foldCase{why: "the first call finds work: no failure", from: draining(hour), see: pendingCompletes(DrainNode, ClassNone, working), then: backingOffFor(2 * time.Second)},
		foldCase{why: "the second", from: draining(hour - 2*time.Second), see: pendingCompletes(DrainNode, ClassNone, working), then: backingOffFor(4 * time.Second)},
		foldCase{why: "the third", from: draining(hour - 6*time.Second), see: pendingCompletes(DrainNode, ClassNone, working), then: backingOffFor(8 * time.Second)},
		foldCase{why: "a late one", from: draining(30 * time.Minute), see: pendingCompletes(DrainNode, ClassNone, working), then: backingOffFor(time.Minute)},
		foldCase{why: "the last", from: draining(time.Second), see: pendingCompletes(DrainNode, ClassNone, working), then: backingOffFor(time.Second)},
		foldCase{why: "the backend names the wait", from: draining(hour), see: pendingCompletes(DrainNode, ClassNone, working, askingToWait(5*time.Minute)), then: backingOffFor(5 * time.Minute)},
		foldCase{why: "an error counts, but not as a cancel", from: draining(hour), see: pendingCompletes(DrainNode, ClassRejected), then: backsOffWith("could not drain the node: no luck")},
		foldCase{why: "no error delays the destroy", from: draining(time.Second), see: pendingCompletes(DrainNode, ClassAmbiguous), then: allEdits(backsOffWith("could not drain the node: no luck"), backingOffFor(time.Second))},
		foldCase{why: "an answer after the loss", from: draining(hour, func(m *ManagedNode) {}), see: lost, then: allEdits(over, func(m *ManagedNode) { m.Pending.Deadline = testNow })},
		foldCase{why: "a loss ends the wait for the next call", from: nodeWith(asReady, asDeleting, backingOffFor(time.Minute), left(hour)), see: lost, then: over},
		foldCase{why: "a loss changes nothing about a destroy that backs off", from: nodeWith(asReady, asDeleting, backingOffFor(time.Minute)), see: lost, then: recordsMachineGone},
	)
	n := mustImportNode(t, draining(hour))
	n.endDrain(nearestInstant(testNow))
	done := pendingCompletes(DrainNode, ClassRejected)
	require.Empty(t, n.fold(&done, exactPolicy(), nearestInstant(testNow)))
	require.Zero(t, n.cleanupFailures, "it does not matter any more")
}

// Replace drains a node that has been ready. It destroys any other node at once.
func TestFold_ReplaceDrains(t *testing.T) {
	replace := Observation{Kind: ReplaceRequested, Node: "w-0", Attempt: testAttempt}
	for _, c := range []struct {
		from   ManagedNode
		policy *RetryPolicy
		want   time.Time
	}{
		{nodeWith(asReady), exactPolicy(), nowPlus(time.Hour)},
		{nodeWith(asReady), exactPolicy(func(p *RetryPolicy) { p.DrainTimeout = -1 }), time.Time{}},
		{nodeWith(asBootstrapping), exactPolicy(), time.Time{}},
	} {
		n := mustImportNode(t, c.from)
		require.Empty(t, n.fold(&replace, c.policy, nearestInstant(testNow)))
		require.Equal(t, c.want, n.drainBy.AsTime())
		n.beginDelete(leavesUndesired, c.policy, nearestInstant(nowPlus(time.Second)))
		require.Equal(t, c.want, n.drainBy.AsTime())
	}
}

// With MaxRestartDelay the delay depends on the number of consecutive attempts
// that had a machine.
func TestFold_MaxRestartDelay(t *testing.T) {
	hour := exactPolicy(func(p *RetryPolicy) { p.MaxRestartDelay = time.Hour })
	counts := func(failures, machines uint32, edits ...func(*ManagedNode)) ManagedNode {
		return nodeWith(append(edits, withFailureCounts(failures, 0), func(m *ManagedNode) { m.Retry.FailedMachines = machines })...)
	}
	readyFor := func(d time.Duration, m ManagedNode) ManagedNode {
		m.Record.ReadyAt, m.Retry.ConsecutiveFailures, m.Retry.FailuresBeforeReady = nowPlus(-d), 0, 20
		return m
	}
	soldOut := pendingCompletes(CreateLease, ClassRejected, withFailureCause(OutOfCapacity))
	refused := pendingCompletes(StartBootstrap, ClassRejected)
	lost := Observation{Kind: NodeLost, Node: "w-0", Attempt: testAttempt}
	replaced := Observation{Kind: ReplaceRequested, Node: "w-0", Attempt: testAttempt}
	for _, c := range []struct {
		why      string
		policy   *RetryPolicy
		from     ManagedNode
		see      Observation
		wait     time.Duration
		machines uint32
	}{
		{"the first machine", hour, counts(0, 0, asReachable, withPending(StartBootstrap)), refused, time.Second, 1},
		{"the seventh: beyond MaxDelay", hour, counts(6, 6, asReachable, withPending(StartBootstrap)), refused, 64 * time.Second, 7},
		{"the thirteenth: not beyond an hour", hour, counts(12, 12, asReachable, withPending(StartBootstrap)), refused, time.Hour, 13},
		{"not set: MaxDelay", exactPolicy(), counts(12, 12, asReachable, withPending(StartBootstrap)), refused, time.Minute, 13},
		{"refused creates do not count, but no wait is shorter for it", hour, counts(20, 1, asReachable, withPending(StartBootstrap)), refused, time.Minute, 2},
		{"a refused create costs nothing, and ends no row", hour, counts(12, 12, asRequested, withPending(CreateLease)), soldOut, time.Minute, 12},
		{"lost when hardly ready", hour, readyFor(time.Minute, counts(0, 12, asReady)), lost, time.Hour, 13},
		{"replaced when hardly ready", hour, readyFor(time.Minute, counts(0, 12, asReady)), replaced, time.Hour, 13},
		{"lost after StableAfter", hour, readyFor(10*time.Minute, counts(0, 12, asReady)), lost, time.Second, 1},
	} {
		n := mustImportNode(t, c.from)
		require.Empty(t, n.fold(&c.see, c.policy, nearestInstant(testNow)), c.why)
		require.Equal(t, nowPlus(c.wait), n.restartAt.AsTime(), c.why)
		require.Equal(t, c.machines, n.failedMachines, c.why)
	}
}

// After a corrected spec the next attempt waits at most MaxDelay from then on,
// but at least as long as the provider asked for.
func TestFoldCorrection(t *testing.T) {
	hour := exactPolicy(func(p *RetryPolicy) { p.MaxRestartDelay = time.Hour })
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
		n := mustImportNode(t, nodeWith(withFailureCounts(12, 0), asFailed, asDeleting, asDestroyed, restartingIn(c.left), recordsAskedWait(c.asked)))
		require.False(t, n.specChangedSinceFailure(n.template), "the spec is the same")
		require.False(t, n.specChangedSinceFailure(nil), "the slot is not desired")
		require.True(t, n.specChangedSinceFailure(driftedSpec.template()))
		n.shortenRestartDelay(hour, nearestInstant(testNow))
		require.Equal(t, nowPlus(c.want), n.restartAt.AsTime(), c.why)
		n.shortenRestartDelay(hour, nearestInstant(nowPlus(30*time.Second)))
		require.Equal(t, nowPlus(c.want), n.restartAt.AsTime(), "%s: a second time changes nothing", c.why)
	}
	require.False(t, mustImportNode(t, nodeWith(asReady)).specChangedSinceFailure(driftedSpec.template()), "it has not failed")

	// The slots of a group are corrected together and must not restart
	// together.
	hour.Jitter = 0.5
	waits := map[instant]bool{}
	for attempt := range NodeAttemptID(100) {
		n := mustImportNode(t, nodeWith(withFailureCounts(12, 0), asFailed, asDeleting, asDestroyed, restartingIn(time.Hour)))
		n.attempt = attempt + 1
		n.shortenRestartDelay(hour, nearestInstant(testNow))
		waits[n.restartAt] = true
	}
	require.Greater(t, len(waits), 95)
}

func TestFold_CountsStayAtTheLargest(t *testing.T) {
	n := mustImportNode(t, nodeWith(asRequested, withFailureCounts(math.MaxUint32, 0), withPending(CreateLease)))
	done := pendingCompletes(CreateLease, ClassRejected)
	n.fold(&done, exactPolicy(), nearestInstant(testNow))
	require.Equal(t, uint32(math.MaxUint32), n.failures)
	require.Equal(t, nowPlus(time.Minute), n.nextEffectAt.AsTime())

	n = mustImportNode(t, nodeWith(asLeased, asDeleting, withFailureCounts(0, math.MaxUint32), withPending(DestroyLease)))
	done = pendingCompletes(DestroyLease, ClassRejected)
	n.fold(&done, exactPolicy(), nearestInstant(testNow))
	require.Equal(t, uint32(math.MaxUint32), n.cleanupFailures)
	require.Zero(t, n.failures)
}

// Each cleanup step has its own failure count.
func TestFold_CleanupFailuresPerStep(t *testing.T) {
	n := mustImportNode(t, nodeWith(asReachable, asDeleting, withAmbiguous(StartBootstrap)))
	p := exactPolicy()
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
		e := recorded(n, d.operation, d.Number == ruleResolve, p, nearestInstant(testNow))
		o := Observation{Kind: OperationCompleted, Attempt: n.attempt, Completion: Completion{Operation: e.Operation, Kind: e.Kind, Class: step.class, Session: testSession}}
		require.Empty(t, n.fold(&o, p, nearestInstant(testNow)))
		require.Equal(t, step.want, n.cleanupFailures, step.rule)
		if step.want == 0 {
			require.Zero(t, n.nextEffectAt, "the next step does not wait")
		} else {
			require.Equal(t, nowPlus(delayAfterFailures(step.want)), n.nextEffectAt.AsTime())
		}
	}
	require.Equal(t, "mark-destroyed", decide(n, nil, 1).Name)
}

// Reports of the live bootstrap session.

func sessionReport(kind ObservationKind, edits ...func(*Observation)) Observation {
	o := Observation{Kind: kind, Node: "w-0", Attempt: testAttempt, Session: testSession}
	for _, edit := range edits {
		edit(&o)
	}
	return o
}

func progressReport(stage BootstrapStage, stdout, stderr uint64) Observation {
	return sessionReport(BootstrapProgress, func(o *Observation) { o.Stage, o.StdoutSequence, o.StderrSequence = stage, stdout, stderr })
}

func joinReport(agent SwactorID) Observation {
	return sessionReport(SwactorJoined, func(o *Observation) { o.Swactor = agent })
}

func failureReport(reason string) Observation {
	return sessionReport(BootstrapFailed, func(o *Observation) { o.Reason = reason })
}

func recordsReportTime(m *ManagedNode) { m.Record.Bootstrap.LastObservedAt = testNow }

func recordsReportedStage(stage BootstrapStage) func(*ManagedNode) {
	return func(m *ManagedNode) { recordsReportTime(m); m.Record.Bootstrap.LastStage = stage }
}

func recordsReportedLines(stdout, stderr uint64) func(*ManagedNode) {
	return func(m *ManagedNode) {
		m.Record.Bootstrap.LastStdoutSequence, m.Record.Bootstrap.LastStderrSequence = stdout, stderr
	}
}

func withLastStage(stage BootstrapStage) func(*ManagedNode) {
	return func(m *ManagedNode) { m.Record.Bootstrap.LastStage = stage }
}

func TestFold_BootstrapProgress(t *testing.T) {
	checkFoldCases(t,
		foldCase{why: "facts only; no deadline moves", from: nodeWith(asBootstrapping, withFailureCounts(2, 0)), see: progressReport(BootstrapStageStdoutStreaming, 12, 6),
			then: allEdits(recordsReportedStage(BootstrapStageStdoutStreaming), recordsReportedLines(12, 6))},
		foldCase{why: "line numbers never go back, a stage that is no end may", from: nodeWith(asBootstrapping), see: progressReport(BootstrapStageSSHConnecting, 9, 7),
			then: allEdits(recordsReportedStage(BootstrapStageSSHConnecting), recordsReportedLines(10, 7))},
		foldCase{why: "no stage said", from: nodeWith(asBootstrapping), see: progressReport(NoBootstrapStage, 12, 1), then: allEdits(recordsReportTime, recordsReportedLines(12, 5))},
		foldCase{why: "convergence does not go back to work", from: nodeWith(asBootstrapping, withLastStage(BootstrapStageConverged)), see: progressReport(BootstrapStageBootChecking, 12, 6), then: allEdits(recordsReportTime, recordsReportedLines(12, 6))},
		foldCase{why: "a stored wait is not shortened", from: nodeWith(asJoined, withFailureCounts(2, 0), backingOffFor(time.Hour)), see: progressReport(BootstrapStageWaitingForSwactorJoin, 12, 6),
			then: allEdits(recordsReportedStage(BootstrapStageWaitingForSwactorJoin), recordsReportedLines(12, 6))},
		foldCase{why: "Deleting: facts", from: nodeWith(asBootstrapping, asDeleting, withFailureCounts(2, 1), backingOffFor(time.Hour)), see: progressReport(BootstrapStageStdoutStreaming, 12, 6),
			then: allEdits(recordsReportedStage(BootstrapStageStdoutStreaming), recordsReportedLines(12, 6))},
		foldCase{why: "Failed: not applied", from: nodeWith(asBootstrapping, asFailed), see: progressReport(BootstrapStageStdoutStreaming, 12, 6), reason: AlreadyFailed},
		foldCase{why: "Failed and Deleting: not applied", from: nodeWith(asBootstrapping, asFailed, asDeleting), see: progressReport(BootstrapStageStdoutStreaming, 12, 6), reason: AlreadyFailed},
		foldCase{why: "Destroyed: not applied", from: nodeWith(asBootstrapping, asDestroyed), see: progressReport(BootstrapStageStdoutStreaming, 12, 6), reason: DeadSession},
		foldCase{why: "handed off: not applied", from: nodeWith(asReady), see: progressReport(BootstrapStageStdoutStreaming, 12, 6), reason: DeadSession},
		foldCase{why: "another session: not applied", from: nodeWith(asBootstrapping), see: sessionReport(BootstrapProgress, func(o *Observation) { o.Session = "another" }), reason: DeadSession},
		foldCase{why: "no session said: not applied", from: nodeWith(asBootstrapping), see: sessionReport(BootstrapProgress, func(o *Observation) { o.Session = "" }), reason: DeadSession},
		foldCase{why: "no session begun, none said: not applied", from: nodeWith(asReachable), see: sessionReport(BootstrapProgress, func(o *Observation) { o.Session = "" }), reason: DeadSession},
		foldCase{why: "no session begun: not applied", from: nodeWith(asReachable), see: progressReport(BootstrapStageStdoutStreaming, 12, 6), reason: DeadSession},
	)
}

func TestFold_ConvergedStage(t *testing.T) {
	see := progressReport(BootstrapStageConverged, 12, 6)
	heard := allEdits(recordsReportedStage(BootstrapStageConverged), recordsReportedLines(12, 6))
	checkFoldCases(t,
		foldCase{why: "with a join on record: hand off", from: nodeWith(asJoined, withFailureCounts(2, 0)), see: see, then: allEdits(heard, recordsHandOff)},
		foldCase{why: "with a join on record while the call about it runs: hand off, the call stays on record", from: activeNodeAwaiting(BootstrapConvergenceObserved, asJoined), see: see, then: allEdits(heard, recordsHandOff)},
		foldCase{why: "failures and ambiguity are reset", from: nodeWith(asJoined, withFailureCounts(2, 3), withAmbiguous(CreateLease)), see: see, then: allEdits(heard, recordsHandOff)},
		foldCase{why: "with a join on record while backing off: hand off", from: nodeWith(asJoined, withFailureCounts(2, 0), backingOffFor(time.Hour)), see: see, then: allEdits(heard, recordsHandOff)},
		foldCase{why: "without: the join is still to come", from: nodeWith(asBootstrapping, withFailureCounts(2, 0)), see: see, then: heard},
		foldCase{why: "Deleting: a fact", from: nodeWith(asJoined, asDeleting), see: see, then: heard},
		foldCase{why: "Failed: not applied", from: nodeWith(asJoined, asFailed), see: see, reason: AlreadyFailed},
	)
}

func TestFold_SwactorJoined(t *testing.T) {
	joined := func(m *ManagedNode) {
		recordsReportTime(m)
		m.Record.Swactor.ID, m.Record.Swactor.JoinedAt = "agent-7", testNow
	}
	checkFoldCases(t,
		foldCase{why: "the bootstrap runs: joined", from: nodeWith(asBootstrapping, withFailureCounts(2, 0)), see: joinReport("agent-7"), then: allEdits(joined, inStage(StageSwactorJoined))},
		foldCase{why: "convergence was seen before: hand off at once", from: nodeWith(asBootstrapping, withFailureCounts(2, 0), withLastStage(BootstrapStageConverged)), see: joinReport("agent-7"), then: allEdits(joined, recordsHandOff)},
		foldCase{why: "the same again", from: nodeWith(asJoined), see: joinReport("agent-7"), reason: AlreadyJoined},
		foldCase{why: "another agent: the first is kept", from: nodeWith(asJoined), see: joinReport("agent-8"), reason: AnotherJoined},
		foldCase{why: "an agent without a name could not be told from another one", from: nodeWith(asBootstrapping), see: joinReport(""), reason: UnnamedJoined},
		foldCase{why: "a name that is too long is none", from: nodeWith(asBootstrapping), see: joinReport(SwactorID(strings.Repeat("a", maxText+1))), reason: UnnamedJoined},
		foldCase{why: "the agent is named later", from: nodeWith(asJoined, func(m *ManagedNode) { m.Record.Swactor.ID = "" }), see: joinReport(""), reason: UnnamedJoined},
		foldCase{why: "Deleting: a fact, the stage stays", from: nodeWith(asBootstrapping, asDeleting, withLastStage(BootstrapStageConverged)), see: joinReport("agent-7"), then: joined},
		foldCase{why: "Deleting: the same again", from: nodeWith(asJoined, asDeleting), see: joinReport("agent-7"), reason: AlreadyJoined},
		foldCase{why: "Failed: the attempt stays failed", from: nodeWith(asBootstrapping, asFailed), see: joinReport("agent-7"), reason: AlreadyFailed},
		foldCase{why: "Failed and Deleting", from: nodeWith(asBootstrapping, asFailed, asDeleting), see: joinReport("agent-7"), reason: AlreadyFailed},
		foldCase{why: "handed off", from: nodeWith(asReady), see: joinReport("agent-7"), reason: DeadSession},
		foldCase{why: "Destroyed", from: nodeWith(asBootstrapping, asDestroyed), see: joinReport("agent-7"), reason: DeadSession},
		foldCase{why: "another session", from: nodeWith(asBootstrapping), see: sessionReport(SwactorJoined, func(o *Observation) { o.Session, o.Swactor = "another", "agent-7" }), reason: DeadSession},
		foldCase{why: "another attempt", from: nodeWith(asBootstrapping), see: sessionReport(SwactorJoined, func(o *Observation) { o.Attempt--; o.Swactor = "agent-7" }), reason: StaleAttempt},
	)
}

func TestFold_BootstrapFailed(t *testing.T) {
	for _, row := range []struct {
		why   string
		see   Observation
		facts func(*ManagedNode)
		text  string
	}{
		{"with a reason", failureReport("no disk"), recordsReportTime, "the bootstrap failed: no disk"},
		{"without a word", failureReport(""), recordsReportTime, "the bootstrap failed"},
		{"with a stage", sessionReport(BootstrapFailed, func(o *Observation) { o.Stage = BootstrapStageStartFailed }), recordsReportedStage(BootstrapStageStartFailed), "the bootstrap failed: StartFailed"},
		{"SSHConnectFailed", progressReport(BootstrapStageSSHConnectFailed, 12, 6), allEdits(recordsReportedStage(BootstrapStageSSHConnectFailed), recordsReportedLines(12, 6)), "the bootstrap failed: SSHConnectFailed"},
		{"BootCheckFailed", progressReport(BootstrapStageBootCheckFailed, 0, 0), recordsReportedStage(BootstrapStageBootCheckFailed), "the bootstrap failed: BootCheckFailed"},
		{"StartFailed", progressReport(BootstrapStageStartFailed, 0, 0), recordsReportedStage(BootstrapStageStartFailed), "the bootstrap failed: StartFailed"},
		{"SwactorJoinFailed", progressReport(BootstrapStageSwactorJoinFailed, 0, 0), recordsReportedStage(BootstrapStageSwactorJoinFailed), "the bootstrap failed: SwactorJoinFailed"},
		{"StreamError", progressReport(BootstrapStageStreamError, 0, 0), recordsReportedStage(BootstrapStageStreamError), "the bootstrap failed: StreamError"},
		{"a failure that names an orderly end is still a failure", sessionReport(BootstrapFailed, func(o *Observation) { o.Stage, o.Reason = BootstrapStageClosed, "cut" }), recordsReportTime, "the bootstrap failed: cut"},
		{"a failure that names convergence is still a failure", sessionReport(BootstrapFailed, func(o *Observation) { o.Stage, o.Reason = BootstrapStageConverged, "cut" }), recordsReportTime, "the bootstrap failed: cut"},
	} {
		checkFoldCases(t,
			foldCase{why: row.why + ", running: the attempt is over, the session is still to be cancelled", from: nodeWith(asBootstrapping, withFailureCounts(2, 0)), see: row.see, then: allEdits(row.facts, endsAsFailed(row.text))},
			foldCase{why: row.why + ", joined", from: nodeWith(asJoined, withFailureCounts(2, 0), backingOffFor(time.Hour)), see: row.see, then: allEdits(row.facts, endsAsFailed(row.text))},
			foldCase{why: row.why + ", while a call runs: it stays on record", from: activeNodeAwaiting(BootstrapConvergenceObserved, asJoined), see: row.see, then: allEdits(row.facts, endsAsFailed(row.text))},
			foldCase{why: row.why + ", Deleting: facts, no count, no delay", from: nodeWith(asBootstrapping, asDeleting, withFailureCounts(2, 1), backingOffFor(time.Hour)), see: row.see, then: row.facts},
			foldCase{why: row.why + ", Failed: the first failure stands", from: nodeWith(asBootstrapping, asFailed), see: row.see, reason: AlreadyFailed},
			foldCase{why: row.why + ", handed off", from: nodeWith(asReady), see: row.see, reason: DeadSession},
		)
	}
	checkFoldCases(t,
		foldCase{why: "a failure after convergence", from: nodeWith(asBootstrapping, withLastStage(BootstrapStageConverged)), see: progressReport(BootstrapStageStreamError, 12, 6),
			then: allEdits(recordsReportedStage(BootstrapStageStreamError), recordsReportedLines(12, 6), endsAsFailed("the bootstrap failed: StreamError"))},
		foldCase{why: "Deleting: of two ends the first stands", from: nodeWith(asBootstrapping, asDeleting, withLastStage(BootstrapStageStartFailed)), see: progressReport(BootstrapStageStreamError, 0, 0), then: recordsReportTime},
	)
}

func TestFold_BootstrapClosed(t *testing.T) {
	for name, see := range map[string]Observation{"event": sessionReport(BootstrapClosed), "stage": progressReport(BootstrapStageClosed, 0, 0)} {
		closed := recordsReportedStage(BootstrapStageClosed)
		checkFoldCases(t,
			foldCase{why: name + ", joined: hand off", from: nodeWith(asJoined, withFailureCounts(2, 0)), see: see, then: allEdits(closed, recordsHandOff)},
			foldCase{why: name + ", joined, while the call about it runs: hand off, the call stays on record", from: activeNodeAwaiting(BootstrapConvergenceObserved, asJoined), see: see, then: allEdits(closed, recordsHandOff)},
			foldCase{why: name + ", running: the agent never joined", from: nodeWith(asBootstrapping, withFailureCounts(2, 0)), see: see, then: allEdits(closed, clearsSession, endsAsFailed("the bootstrap session closed before the agent joined"))},
			foldCase{why: name + ", converged, and no join: the same", from: nodeWith(asBootstrapping, withFailureCounts(2, 0), withLastStage(BootstrapStageConverged)), see: see,
				then: allEdits(closed, clearsSession, endsAsFailed("the bootstrap session closed before the agent joined"))},
			foldCase{why: name + ", Deleting: no session is left to cancel; the delay stays", from: nodeWith(asBootstrapping, asDeleting, withFailureCounts(2, 1), backingOffFor(time.Hour)), see: see, then: allEdits(closed, clearsSession)},
			foldCase{why: name + ", Deleting with a join on record: folded directly, it is not ready", from: nodeWith(asJoined, asDeleting), see: see, then: allEdits(closed, clearsSession)},
			foldCase{why: name + ", Failed: no session is left to cancel", from: nodeWith(asBootstrapping, asFailed), see: see, then: allEdits(closed, clearsSession)},
			foldCase{why: name + ", Failed with a join on record: it stays failed", from: nodeWith(asJoined, asFailed), see: see, then: allEdits(closed, clearsSession)},
			foldCase{why: name + ", Failed by the stream: that end stands", from: nodeWith(asBootstrapping, asFailed, withLastStage(BootstrapStageStreamError)), see: see, then: allEdits(recordsReportTime, clearsSession)},
			foldCase{why: name + ", handed off: changes nothing", from: nodeWith(asReady), see: see, reason: DeadSession},
			foldCase{why: name + ", Destroyed", from: nodeWith(asBootstrapping, asDestroyed), see: see, reason: DeadSession},
		)
		see.Session = "another"
		checkFoldCases(t, foldCase{why: name + ", of another session", from: nodeWith(asJoined), see: see, reason: DeadSession})
	}
}

func TestFold_CancelledStage(t *testing.T) {
	see := progressReport(BootstrapStageCancelled, 0, 0)
	cancelled := allEdits(recordsReportedStage(BootstrapStageCancelled), clearsSession)
	checkFoldCases(t,
		foldCase{why: "running: the attempt is over", from: nodeWith(asBootstrapping, withFailureCounts(2, 0)), see: see, then: allEdits(cancelled, endsAsFailed("the bootstrap session was cancelled"))},
		foldCase{why: "joined: the attempt is over too", from: nodeWith(asJoined, withFailureCounts(2, 0)), see: see, then: allEdits(cancelled, endsAsFailed("the bootstrap session was cancelled"))},
		foldCase{why: "Deleting", from: nodeWith(asJoined, asDeleting, withFailureCounts(2, 1), backingOffFor(time.Hour)), see: see, then: cancelled},
		foldCase{why: "Failed", from: nodeWith(asBootstrapping, asFailed), see: see, then: cancelled},
		foldCase{why: "handed off", from: nodeWith(asReady), see: see, reason: DeadSession},
	)
}

func TestFold_NodeLost(t *testing.T) {
	see := Observation{Kind: NodeLost, Node: "w-0", Attempt: testAttempt, Reason: "spot"}
	lost := endsAsLost("the node was lost: spot")
	doubt := withAmbiguous(StartBootstrap)
	checkFoldCases(t,
		foldCase{why: "no machine, nothing lost", from: nodeWith(asRequested, withAmbiguous(CreateLease)), see: see, reason: NoLease},
		foldCase{why: "nothing begun", from: nodeWith(), see: see, reason: NoLease},
		foldCase{why: "Destroyed", from: nodeWith(asReady, asDestroyed), see: see, reason: NoLease},
		foldCase{why: "another attempt's machine", from: nodeWith(asReady), see: Observation{Kind: NodeLost, Node: "w-0", Attempt: testAttempt + 1}, reason: StaleAttempt},

		foldCase{why: "leased", from: nodeWith(asLeased, withFailureCounts(2, 0), backingOffFor(time.Hour)), see: see, then: lost},
		foldCase{why: "leased, while a look-up runs: it stays on record", from: activeNodeAwaiting(LookupEndpoint, asLeased), see: see, then: lost},
		foldCase{why: "reachable, a start ambiguous: a dead machine runs no bootstrap", from: nodeWith(asReachable, withFailureCounts(2, 0), doubt), see: see, then: allEdits(clearsAmbiguity, lost)},
		foldCase{why: "reachable, while the start runs", from: activeNodeAwaiting(StartBootstrap, asReachable), see: see, then: lost},
		foldCase{why: "running, with any session", from: nodeWith(asBootstrapping, withFailureCounts(2, 0)), see: sessionReport(NodeLost, func(o *Observation) { o.Session, o.Reason = "another", "spot" }), then: allEdits(clearsSession, lost)},
		foldCase{why: "joined", from: nodeWith(asJoined, withFailureCounts(2, 0)), see: see, then: allEdits(clearsSession, lost)},
		foldCase{why: "without a reason", from: nodeWith(asJoined), see: sessionReport(NodeLost), then: allEdits(clearsSession, endsAsLost("the node was lost"))},

		foldCase{why: "Deleting: the session is gone with it; no count, and no reason to hurry", from: nodeWith(asBootstrapping, asDeleting, withFailureCounts(2, 1), backingOffFor(time.Hour)), see: see, then: clearsSession},
		foldCase{why: "Deleting, a start ambiguous", from: nodeWith(asReachable, asDeleting, withFailureCounts(2, 1), doubt), see: see, then: clearsAmbiguity},
		foldCase{why: "Deleting, a create ambiguous beside a lease: still ambiguous", from: nodeWith(asReachable, asDeleting, withAmbiguous(CreateLease)), see: see},
		foldCase{why: "Failed: the first failure stands", from: nodeWith(asBootstrapping, asFailed, doubt), see: see, then: allEdits(clearsSession, clearsAmbiguity)},
	)

	// A node resets its failure counts if it was ready for exactly StableAfter,
	// but not for a nanosecond less.
	readySince := func(d time.Duration) func(*ManagedNode) {
		return allEdits(asReady, func(m *ManagedNode) { m.Record.ReadyAt, m.Retry.FailuresBeforeReady = nowPlus(-d), 4 })
	}
	for _, row := range []struct {
		ready   time.Duration
		carried uint32
	}{{0, 4}, {10*time.Minute - 1, 4}, {10 * time.Minute, 0}, {10*time.Minute + 1, 0}} {
		checkFoldCases(t, foldCase{why: fmt.Sprintf("ready for %v", row.ready), from: nodeWith(readySince(row.ready)), see: see, then: allEdits(withFailureCounts(row.carried, 0), lost)})
	}
	checkFoldCases(t,
		foldCase{why: "StableAfter is the policy's", policy: exactPolicy(func(p *RetryPolicy) { p.StableAfter = 5 }), from: nodeWith(readySince(5)), see: see, then: allEdits(withFailureCounts(0, 0), lost)},
		foldCase{why: "never ready: the count goes on for any StableAfter", policy: exactPolicy(func(p *RetryPolicy) { p.StableAfter = math.MaxInt64 }), from: nodeWith(asJoined, withFailureCounts(2, 0)), see: see, then: allEdits(clearsSession, lost)},
		foldCase{why: "ready in HandedOff, which is reserved", from: nodeWith(readySince(1), inStage(StageHandedOff)), see: see, then: allEdits(withFailureCounts(4, 0), lost)},
		foldCase{why: "ready, while the overtaken call runs: it stays on record", from: nodeWith(readySince(1), withPending(BootstrapConvergenceObserved)), see: see, then: allEdits(withFailureCounts(4, 0), lost)},
		foldCase{why: "ready and then deleted: no failure", from: nodeWith(readySince(1), asDeleting), see: see, then: recordsMachineGone},
	)
}

func TestFold_StaleOrUnknown(t *testing.T) {
	other := pendingCompletes(CreateLease, ClassNone, withNewLease)
	from := activeNodeAwaiting(CreateLease, asRequested)
	edit := func(change func(*Observation)) Observation { o := other; change(&o); return o }
	checkFoldCases(t,
		foldCase{why: "no observation at all", from: from, see: Observation{Attempt: testAttempt}, reason: UnknownObservation},
		foldCase{why: "an unknown observation", from: from, see: Observation{Kind: observationKinds, Attempt: testAttempt}, reason: UnknownObservation},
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
		n := mustImportNode(t, from)
		before := n.export()
		require.Equal(t, row.reason, n.fold(&row.see, exactPolicy(), nearestInstant(testNow)), why)
		require.Equal(t, before, n.export(), why)
	}
	n := mustImportNode(t, nodeWith())
	require.Equal(t, NotPending, n.fold(&Observation{Kind: OperationCompleted, Attempt: testAttempt}, exactPolicy(), 1), "nothing is pending")
}

// Early observations: the bootstrap may report before StartBootstrap has
// returned.

// startingNode returns a node with a pending StartBootstrap.
func startingNode(edits ...func(*ManagedNode)) ManagedNode {
	return nodeWith(append([]func(*ManagedNode){asReachable, withPending(StartBootstrap)}, edits...)...)
}

func TestFold_EarlyUntilTheSessionIsOnRecord(t *testing.T) {
	hold := func(os ...Observation) func(*ManagedNode) {
		return func(m *ManagedNode) { m.Early = append(slices.Clone(m.Early), os...) }
	}
	converged, join := progressReport(BootstrapStageConverged, 3, 4), joinReport("agent-7")
	started := pendingCompletes(StartBootstrap, ClassNone, withNodeSession)
	joined := func(m *ManagedNode) { m.Record.Swactor.ID, m.Record.Swactor.JoinedAt = "agent-7", testNow }
	checkFoldCases(t,
		foldCase{why: "the start is pending", from: startingNode(), see: join, reason: BeforeSession, then: hold(join)},
		foldCase{why: "the start is remembered", from: nodeWith(asReachable, withAmbiguous(StartBootstrap)), see: join, reason: BeforeSession, then: hold(join)},
		foldCase{why: "the start is pending on a node that is being deleted", from: startingNode(asDeleting), see: join, reason: BeforeSession, then: hold(join)},
		foldCase{why: "the start is pending on a failed node", from: startingNode(asFailed), see: join, reason: BeforeSession, then: hold(join)},
		foldCase{why: "another operation is pending", from: activeNodeAwaiting(CreateLease, asRequested), see: join, reason: DeadSession},
		foldCase{why: "a join that names no agent", from: startingNode(), see: joinReport(""), reason: UnnamedJoined},
		foldCase{why: "a report that names no session", from: startingNode(), see: sessionReport(BootstrapClosed, func(o *Observation) { o.Session = "" }), reason: DeadSession},
		foldCase{why: "a session that no start can return", from: startingNode(), see: sessionReport(BootstrapClosed, func(o *Observation) { o.Session = BootstrapSessionID(strings.Repeat("s", maxText+1)) }), reason: DeadSession},
		foldCase{why: "without what is not of the stream", from: startingNode(), see: func() Observation { o := join; o.Completion.Message = "a long text"; return o }(), reason: BeforeSession, then: hold(join)},
		foldCase{why: "the loss of the machine is folded at once", from: startingNode(hold(join)), see: sessionReport(NodeLost), then: endsAsLost("the node was lost")},
		foldCase{why: "of another attempt", from: startingNode(), see: sessionReport(SwactorJoined, func(o *Observation) { o.Attempt-- }), reason: StaleAttempt},

		foldCase{why: "folded when the session is on record", from: startingNode(hold(join)), see: started,
			then: allEdits(dropsEarlyReports, recordsNewSession, joined, inStage(StageSwactorJoined))},
		foldCase{why: "in order: a close after the join hands off", from: startingNode(hold(join, sessionReport(BootstrapClosed))), see: started,
			then: allEdits(dropsEarlyReports, recordsNewSession, joined, withLastStage(BootstrapStageClosed), recordsHandOff)},
		foldCase{why: "in order: a close before the join is an end", from: startingNode(hold(sessionReport(BootstrapClosed), join)), see: started,
			then: allEdits(dropsEarlyReports, recordsNewSession, clearsSession, withLastStage(BootstrapStageClosed), endsAsFailed("the bootstrap session closed before the agent joined"), beginsDraining)},
		foldCase{why: "converged, then joined", from: startingNode(hold(converged, join)), see: started,
			then: allEdits(dropsEarlyReports, recordsNewSession, joined, withLastStage(BootstrapStageConverged), recordsReportedLines(3, 4), recordsHandOff)},
		foldCase{why: "a failure", from: startingNode(hold(join, failureReport("no disk"))), see: started,
			then: allEdits(dropsEarlyReports, recordsNewSession, joined, endsAsFailed("the bootstrap failed: no disk"))},
		foldCase{why: "only what names the session", from: startingNode(hold(sessionReport(SwactorJoined, func(o *Observation) { o.Session = "another" }), sessionReport(BootstrapClosed, func(o *Observation) { o.Session = "" }))), see: started,
			then: allEdits(dropsEarlyReports, recordsNewSession, inStage(StageBootstrapRunning))},
		foldCase{why: "Deleting: facts", from: startingNode(asDeleting, hold(join, sessionReport(BootstrapClosed))), see: started,
			then: allEdits(dropsEarlyReports, recordsNewSession, joined, clearsSession, withLastStage(BootstrapStageClosed))},
		foldCase{why: "Failed: only the end of the session counts", from: startingNode(asFailed, hold(join, sessionReport(BootstrapClosed))), see: started,
			then: allEdits(dropsEarlyReports, recordsNewSession, clearsSession, withLastStage(BootstrapStageClosed))},

		foldCase{why: "kept through a start ambiguous", from: startingNode(hold(join)), see: pendingCompletes(StartBootstrap, ClassAmbiguous), then: allEdits(withAmbiguous(StartBootstrap), backsOffWith("could not start the boot: no luck"))},
		foldCase{why: "kept while an earlier start is ambiguous", from: startingNode(withAmbiguous(StartBootstrap), hold(join)), see: pendingCompletes(StartBootstrap, ClassNotStarted), then: backsOffWith("could not start the boot: no luck")},
		foldCase{why: "dropped when no start is pending or ambiguous", from: startingNode(hold(join)), see: pendingCompletes(StartBootstrap, ClassNotStarted), then: allEdits(dropsEarlyReports, backsOffWith("could not start the boot: no luck"))},
		foldCase{why: "dropped when the start was refused", from: startingNode(hold(join)), see: pendingCompletes(StartBootstrap, ClassRejected), then: allEdits(dropsEarlyReports, endsAsFailed("could not start the boot: no luck"), beginsDraining)},
		foldCase{why: "dropped with the machine, when the start is only remembered", from: nodeWith(asReachable, withAmbiguous(StartBootstrap), hold(join)), see: sessionReport(NodeLost),
			then: allEdits(dropsEarlyReports, clearsAmbiguity, endsAsLost("the node was lost"))},
	)

	n := mustImportNode(t, startingNode(hold(join)))
	n.beginDelete(leavesUndesired, exactPolicy(), nearestInstant(testNow))
	require.Empty(t, n.bufferedReports, "beginDelete drops early observations")
	n = mustImportNode(t, nodeWith(asDestroyed, hold(join)))
	n.restart(n.template, 8)
	require.Empty(t, n.bufferedReports, "a new attempt has no early observations")
}

// The number of early observations is limited. The oldest progress reports are
// dropped first, then the oldest of the others.
func TestFold_EarlyIsBounded(t *testing.T) {
	verify.Slow(t)
	p, now := exactPolicy(), nearestInstant(testNow)
	see := func(n *node, o Observation) { require.Equal(t, BeforeSession, n.fold(&o, p, now)) }
	lines := func(n *node) (held []string) {
		for _, o := range n.bufferedReports {
			switch {
			case o.Kind == BootstrapProgress && o.Stage.phase() == 0:
				held = append(held, fmt.Sprintf("line %d", o.StdoutSequence))
			case o.Kind == SwactorJoined:
				held = append(held, "join "+string(o.Swactor))
			default:
				held = append(held, o.Kind.String()+o.Reason)
			}
		}
		return held
	}
	progress := func(line uint64) Observation { return progressReport(BootstrapStageStdoutStreaming, line, 0) }

	n := mustImportNode(t, startingNode())
	see(n, joinReport("early"))
	for line := range uint64(50_000) {
		see(n, progress(line))
	}
	see(n, failureReport("1"))
	for line := range uint64(50_000) {
		see(n, progress(50_000+line))
		require.LessOrEqual(t, len(n.bufferedReports), maxBufferedReports)
		require.LessOrEqual(t, cap(n.bufferedReports), 4*maxBufferedReports)
	}
	want := []string{"join early", "BootstrapFailed1"}
	for line := 100_000 - (maxBufferedReports - 2); line < 100_000; line++ {
		want = append(want, fmt.Sprintf("line %d", line))
	}
	require.Equal(t, want, lines(n), "in the order they came")

	ofSession := func(i int, o Observation) Observation {
		o.Session = BootstrapSessionID(fmt.Sprint("session ", i))
		return o
	}
	for i := range 20 {
		see(n, ofSession(i, failureReport(fmt.Sprint(i))))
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
	see(n, progressReport(BootstrapStageConverged, 0, 0))
	require.Equal(t, append(slices.Delete(want, 1, 2), "BootstrapProgress"), lines(n), "convergence matters")

	// With many sessions that repeat their reports, a close is never kept
	// without the join that came before it.
	n = mustImportNode(t, startingNode())
	for i := range 60 {
		see(n, ofSession(i%20, joinReport("agent")))
		see(n, ofSession(i%20, progressReport(BootstrapStageConverged, 0, 0)))
		for session := range i + 1 {
			see(n, ofSession(session%20, sessionReport(BootstrapClosed)))
			joined := make(map[BootstrapSessionID]bool)
			for _, o := range n.bufferedReports {
				joined[o.Session] = joined[o.Session] || o.Kind == SwactorJoined
				require.True(t, o.Kind != BootstrapClosed || joined[o.Session], "%d, %d: %v", i, session, n.bufferedReports)
			}
		}
	}
	require.Len(t, n.bufferedReports, maxBufferedReports)
}

// A stream may repeat itself while a start hangs. Only reports that would
// change something are kept: the first of each kind, and none after the end of
// the session.
func TestFold_EarlyOnce(t *testing.T) {
	converged := progressReport(BootstrapStageConverged, 0, 0)
	for _, row := range []struct {
		why       string
		see, held []Observation
	}{
		{"a join and a close, again and again", slices.Repeat([]Observation{joinReport("a"), sessionReport(BootstrapClosed)}, 20), []Observation{joinReport("a"), sessionReport(BootstrapClosed)}},
		{"the first agent that joined", []Observation{joinReport("a"), joinReport("b")}, []Observation{joinReport("a")}},
		{"the first failure", []Observation{failureReport("1"), failureReport("2"), progressReport(BootstrapStageStreamError, 0, 0)}, []Observation{failureReport("1")}},
		{"nothing behind a close", []Observation{sessionReport(BootstrapClosed), joinReport("a"), converged, failureReport("1"), progressReport(BootstrapStageCancelled, 0, 0)}, []Observation{sessionReport(BootstrapClosed)}},
		{"nothing behind a cancel", []Observation{progressReport(BootstrapStageCancelled, 0, 0), sessionReport(BootstrapClosed)}, []Observation{progressReport(BootstrapStageCancelled, 0, 0)}},
		{"what ends a session that has failed", []Observation{failureReport("1"), sessionReport(BootstrapClosed)}, []Observation{failureReport("1"), sessionReport(BootstrapClosed)}},
		{"convergence and a join", []Observation{converged, converged, joinReport("a"), converged}, []Observation{converged, joinReport("a")}},
		{"each line", []Observation{progressReport(BootstrapStageSSHReady, 1, 0), progressReport(BootstrapStageSSHReady, 2, 0)}, []Observation{progressReport(BootstrapStageSSHReady, 1, 0), progressReport(BootstrapStageSSHReady, 2, 0)}},
	} {
		n := mustImportNode(t, startingNode())
		for _, o := range row.see {
			require.Equal(t, BeforeSession, n.fold(&o, exactPolicy(), nearestInstant(testNow)), row.why)
		}
		require.Equal(t, row.held, n.bufferedReports, row.why)
	}
}

// A stage deadline is set once and is exact to the nanosecond.
func TestFold_StageDeadline(t *testing.T) {
	now := nearestInstant(testNow)
	for _, row := range []struct {
		why     string
		node    ManagedNode
		overdue bool
	}{
		{"a nanosecond to go", nodeWith(asLeased, withStageDeadlineIn(1)), false},
		{"now", nodeWith(asLeased, withStageDeadlineIn(0)), true},
		{"a nanosecond ago", nodeWith(asLeased, withStageDeadlineIn(-1)), true},
		{"no limit", nodeWith(asBootstrapping, func(m *ManagedNode) { m.Retry.StageDeadline = time.Time{} }), false},
		{"with any pending operation", nodeWith(asLeased, withStageDeadlineIn(0), withPending(LookupEndpoint)), true},
		{"ready", nodeWith(asReady, withStageDeadlineIn(0)), false},
		{"failed already", nodeWith(asBootstrapping, asFailed, withStageDeadlineIn(0)), false},
		{"being deleted", nodeWith(asBootstrapping, asDeleting, withStageDeadlineIn(0)), false},
	} {
		require.Equal(t, row.overdue, mustImportNode(t, row.node).stageOverdue(now), row.why)
	}

	for _, row := range []struct {
		from func(*ManagedNode)
		text string
		tag  MessageTag
	}{
		{asLeased, "the machine had no endpoint in time", tag.None},
		{asReachable, "the bootstrap did not finish in time", tag.BootTimeout},
		{asBootstrapping, "the bootstrap did not finish in time", tag.BootTimeout},
		{asJoined, "the bootstrap did not finish in time", tag.BootTimeout},
	} {
		n := mustImportNode(t, nodeWith(row.from, withFailureCounts(2, 0), withStageDeadlineIn(0)))
		want := n.export()
		endsAsFailed(row.text)(&want)
		want.Record.FailedTag, want.Retry.LastErrorTag = row.tag, row.tag
		n.foldStageDeadline(exactPolicy(), now)
		require.Equal(t, want, n.export(), "the facts are kept")
		n.foldStageDeadline(exactPolicy(), nearestInstant(nowPlus(time.Second)))
		require.Equal(t, want, n.export(), "an attempt ends once")
	}

	// The deadline is set with the lease, replaced with the endpoint, and kept
	// until the hand-off.
	n := mustImportNode(t, nodeWith())
	p := exactPolicy()
	at := func(d time.Duration) instant { return nearestInstant(nowPlus(d)) }
	complete := func(d time.Duration, kind OperationKind, class FailureClass, edits ...func(*Completion)) {
		e := recorded(n, kind, false, p, at(d))
		o := pendingCompletes(kind, class, edits...)
		o.Completion.Operation = e.Operation
		require.Empty(t, n.fold(&o, p, at(d)))
	}
	deadline := func() time.Time { return n.stageDeadline.AsTime() }
	complete(0, CreateLease, ClassAmbiguous)
	complete(10*time.Second, CreateLease, ClassAmbiguous)
	require.Equal(t, nowPlus(30*time.Minute), deadline(), "the first unknown result counts")
	complete(20*time.Second, CreateLease, ClassRejected)
	require.Zero(t, n.stageDeadline, "refused creates have no limit")
	complete(30*time.Second, CreateLease, ClassAmbiguous)
	complete(time.Minute, CreateLease, ClassNone, withNewLease)
	require.Equal(t, nowPlus(11*time.Minute), deadline())
	complete(2*time.Minute, LookupEndpoint, ClassNone)
	complete(3*time.Minute, LookupEndpoint, ClassRejected)
	require.Equal(t, nowPlus(11*time.Minute), deadline(), "probes push nothing out")
	complete(4*time.Minute, LookupEndpoint, ClassNone, withNewEndpoint)
	require.Equal(t, nowPlus(34*time.Minute), deadline())
	complete(5*time.Minute, StartBootstrap, ClassAmbiguous)
	complete(6*time.Minute, StartBootstrap, ClassNone, withNodeSession)
	for _, o := range []Observation{progressReport(BootstrapStageSwactorStarting, 1, 1), joinReport("agent-7")} {
		require.Empty(t, n.fold(&o, p, at(7*time.Minute)))
	}
	complete(8*time.Minute, BootstrapConvergenceObserved, ClassAmbiguous)
	require.Equal(t, nowPlus(34*time.Minute), deadline(), "retries and progress push nothing out")
	complete(9*time.Minute, BootstrapConvergenceObserved, ClassNone)
	require.Zero(t, n.stageDeadline)
	require.True(t, n.ready)
}

// If an operation expires in the pass that ends its attempt, both failures
// count.
func TestFold_ExpiryAndStageDeadlineCountBoth(t *testing.T) {
	n := mustImportNode(t, activeNodeAwaiting(LookupEndpoint, asLeased, withStageDeadlineIn(0)))
	done := pendingCompletes(LookupEndpoint, ClassAmbiguous)
	n.fold(&done, exactPolicy(), nearestInstant(testNow))
	require.True(t, n.stageOverdue(nearestInstant(testNow)))
	n.foldStageDeadline(exactPolicy(), nearestInstant(testNow))
	require.EqualValues(t, 4, n.failures)
	require.Equal(t, nowPlus(8*time.Second), n.restartAt.AsTime())
	require.Zero(t, n.nextEffectAt)
}

// A deadline beyond the largest instant is the largest instant.
func TestFold_WaitsSaturate(t *testing.T) {
	n := mustImportNode(t, activeNodeAwaiting(CreateLease, asRequested))
	done := pendingCompletes(CreateLease, ClassRejected)
	n.fold(&done, exactPolicy(), maxInstant-1)
	require.Equal(t, maxInstant, n.nextEffectAt)
	require.NoError(t, stateWithNodes(t, n.export()).Check())
}

// drawObservationOf draws an observation of n. Most of them match its current
// state.
func drawObservationOf(t *rapid.T, n *node) Observation {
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
		p := exactPolicy(func(p *RetryPolicy) {
			p.CancelLimit = rapid.SampledFrom([]int{1, 2, -1}).Draw(t, "cancel limit")
			p.EndpointTimeout = rapid.SampledFrom([]time.Duration{0, -1}).Draw(t, "endpoint timeout")
			p.BootstrapTimeout = rapid.SampledFrom([]time.Duration{0, -1}).Draw(t, "bootstrap timeout")
		})
		spec := wantedSpec.template()
		n := newNode("w-0", 0, spec, 1)
		n.index = 0
		state := &ClusterState{NextAttemptID: 2}
		state.add(state.groupFor("w"), n)
		now := nearestInstant(testNow)
		wanted := spec
		for range rapid.IntRange(1, 60).Draw(t, "steps") {
			now = now.Plus(time.Duration(rapid.SampledFrom([]int64{0, 1, 1e9, 4e9, 6e10, 6e11, 4e12}).Draw(t, "time passes")))
			before, attempt := n.export(), n.attempt
			switch rapid.IntRange(0, 4).Draw(t, "what happens") {
			case 0, 1:
				o := drawObservationOf(t, n)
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
				requireNothingGoesBack(t, before, after)
			case 2:
				wanted = rapid.SampledFrom([]*template{spec, spec, spec, nil}).Draw(t, "wanted")
			default:
				if n.pending != NoOperation && n.pendingDeadline.Due(now) {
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
					n.recordPending(d.operation, d.Number == ruleResolve, p, now)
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
			require.LessOrEqual(t, len(n.bufferedReports), maxBufferedReports)
		}
	})
}

func requireNothingGoesBack(t require.TestingT, before, after ManagedNode) {
	b, a := before.Record.Bootstrap, after.Record.Bootstrap
	if b.Session == a.Session && before.ActiveBootstrap == a.Session {
		require.GreaterOrEqual(t, a.LastStdoutSequence, b.LastStdoutSequence)
		require.GreaterOrEqual(t, a.LastStderrSequence, b.LastStderrSequence)
		require.GreaterOrEqual(t, a.LastStage.phase(), b.LastStage.phase(), "an end never goes back")
		if b.LastStage.phase() > 1 {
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
	n := stateWithNodes(t, nodeWith(asBootstrapping)).find("w-0")
	o := Observation{Kind: BootstrapProgress, Node: "w-0", Attempt: n.attempt, Session: n.session, Stage: bootstrapStages}
	before := n.export()
	require.Equal(t, UnknownObservation, n.fold(&o, exactPolicy(), nearestInstant(testNow)))
	require.Equal(t, before, n.export())
}

// checkTransition applies one action of the driver and compares the whole node.
func checkTransition(t *testing.T, why string, from ManagedNode, apply func(*node), then func(*ManagedNode)) {
	t.Helper()
	n := mustImportNode(t, from)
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
	held := func(m *ManagedNode) { m.Early = []Observation{joinReport("agent-7")} }
	for why, from := range map[string]ManagedNode{
		"nothing begun":                nodeWith(),
		"the first step never waits":   nodeWith(asRequested, withFailureCounts(3, 0), backingOffFor(time.Hour), withAmbiguous(CreateLease)),
		"the call that runs stays":     activeNodeAwaiting(StartBootstrap, asReachable, held),
		"a doubt and its memory stay":  nodeWith(asReachable, withAmbiguous(StartBootstrap), held),
		"a restart, and a new session": nodeWith(asBootstrapping, clearsSession, inStage(StageEndpointKnown), withAmbiguous(StartBootstrap)),
		"ready":                        nodeWith(asReady),
		"failed: it restarts later":    nodeWith(asBootstrapping, asFailed),
		"counts of no cleanup are old": nodeWith(asBootstrapping, withFailureCounts(2, 3), func(m *ManagedNode) { m.Retry.CancelsFailed = 4 }),
	} {
		policy, now := exactPolicy(), nearestInstant(testNow)
		begun := func(m *ManagedNode) {
			if begun(m); from.Record.Stage != StageFailed {
				m.Record.Leaving = Leaving{Reason: leavesUndesired, HadWork: hasJoinOnRecord(&from)}
			}
		}
		checkTransition(t, why, from, func(n *node) { n.beginDelete(leavesUndesired, policy, now) }, func(m *ManagedNode) {
			if begun(m); hasJoinOnRecord(&from) {
				beginsDraining(m)
			}
		})
		policy.DrainTimeout = -1
		checkTransition(t, why+", without a Drainer", from, func(n *node) { n.beginDelete(leavesUndesired, policy, now) }, begun)
	}
	checkTransition(t, "the provider calls the machine lost", nodeWith(asReady, func(m *ManagedNode) { m.Record.Loss.State = LossConfirmed }),
		func(n *node) { n.beginDelete(leavesLost, exactPolicy(), nearestInstant(testNow)) }, func(m *ManagedNode) {
			endsAsLost("the node was lost")(m)
			begun(m)
			m.Record.Loss = NodeRecord{}.Loss
		})
}

func TestMarkDestroyed(t *testing.T) {
	for why, from := range map[string]ManagedNode{
		"nothing was there":        nodeWith(asDeleting),
		"a delay is left over":     nodeWith(asDeleting, backingOffFor(time.Hour)),
		"the restart time stays":   nodeWith(asFailed, asDeleting, restartingIn(time.Minute)),
		"what was given up stays":  nodeWith(asDeleting, func(m *ManagedNode) { m.Retry.GivenUp = CancelBootstrap }),
		"the facts of a life stay": nodeWith(asReady, asDeleting, func(m *ManagedNode) { m.Record.Lease, m.Record.Connection = "", nil }),
	} {
		checkTransition(t, why, from, func(n *node) { n.markDestroyed(nearestInstant(testNow)) }, func(m *ManagedNode) {
			m.Record.Stage, m.Record.DestroyedAt, m.Retry.NextEffectAt = StageDestroyed, testNow, time.Time{}
		})
	}
}

func TestRestart(t *testing.T) {
	latest := driftedSpec.template()
	for _, row := range []struct {
		why  string
		from ManagedNode
		then RetryState
	}{
		{"the old attempt failed: its count goes on", nodeWith(asReady, withFailureCounts(4, 0), asFailed, asDestroyed),
			RetryState{ConsecutiveFailures: 5, EarlierAttempts: 1, LastFailure: OtherCause}},
		{"it failed for a cause with a name", nodeWith(withFailureCounts(4, 0), asFailed, asDestroyed, func(m *ManagedNode) { m.Record.FailedCause = OutOfCapacity }),
			RetryState{ConsecutiveFailures: 5, EarlierAttempts: 1, LastFailure: OutOfCapacity}},
		{"it had failures and did not fail: a replacement for drift owes nothing", nodeWith(asRequested, withFailureCounts(4, 0), asDestroyed), RetryState{EarlierAttempts: 1}},
		{"it was well, and the one before it failed", nodeWith(asReady, asDestroyed, func(m *ManagedNode) { m.Retry.EarlierAttempts, m.Retry.LastFailure = 7, OtherCause }),
			RetryState{EarlierAttempts: 8}},
	} {
		checkTransition(t, row.why, row.from, func(n *node) { n.restart(latest, 9) }, func(m *ManagedNode) {
			*m = ManagedNode{Attempt: 9, NextSequence: 1, Record: NodeRecord{Node: "w-0", Group: "w", Spec: *driftedSpec},
				Retry: row.then}
		})
	}
	n := stateWithNodes(t, movedToSlot(nodeWith(asDestroyed), "w", 3, 7)).find("w-3")
	n.nodeIndexes, n.nodeFlags = nodeIndexes{blockedSince: 5}, nodeFlags{dirty: true}
	group := n.group
	n.restart(latest, 9)
	require.Same(t, group, n.group, "the slot stays where it is")
	require.Same(t, n, group.at(3))
	require.Equal(t, nodeIndexes{blockedSince: 5}, n.nodeIndexes, "what the driver keeps about the slot stays")
	require.Equal(t, nodeFlags{dirty: true}, n.nodeFlags, "what the driver keeps about the slot stays")
}

func TestRecord(t *testing.T) {
	now := nearestInstant(testNow)
	pending := func(kind OperationKind, timeout time.Duration) func(*ManagedNode) {
		return func(m *ManagedNode) {
			m.Pending = &PendingOperation{ID: OperationID{Attempt: testAttempt, Sequence: testNextSequence}, Kind: kind, Deadline: nowPlus(timeout)}
			m.NextSequence, m.Retry.NextEffectAt = testNextSequence+1, time.Time{}
		}
	}
	earlier := nowPlus(-20 * time.Second)
	for _, row := range []struct {
		why       string
		from      ManagedNode
		kind      OperationKind
		resolving bool
		effect    Effect // without the fields that all effects share
		timeout   time.Duration
		then      func(*ManagedNode)
	}{
		{"the first create: nothing was sent before it", nodeWith(), CreateLease, false, Effect{}, 2 * time.Minute,
			func(m *ManagedNode) { m.Record.Stage = StageLeaseRequested }},
		{"the next create says when the last one went", nodeWith(asRequested, backingOffFor(0)), CreateLease, false,
			Effect{CreatesSent: 1, LastCreateAt: earlier}, 2 * time.Minute, nil},
		{"of a later attempt", nodeWith(func(m *ManagedNode) { m.Retry.EarlierAttempts, m.Retry.LastFailure = 2, OutOfCapacity }), CreateLease, false,
			Effect{SlotAttempt: 3, LastFailure: OutOfCapacity}, 2 * time.Minute,
			func(m *ManagedNode) { m.Record.Stage = StageLeaseRequested }},
		{"asking after a create sends none (B4)", nodeWith(asRequested, asDeleting, withAmbiguous(CreateLease)), CreateLease, true,
			Effect{AdoptOnly: true, CreatesSent: 1, LastCreateAt: earlier}, 2 * time.Minute,
			func(m *ManagedNode) { m.Pending.Resolving = true }},
		{"asking after a create leaves the stage", nodeWith(asDeleting, withAmbiguous(CreateLease)), CreateLease, true,
			Effect{AdoptOnly: true}, 2 * time.Minute,
			func(m *ManagedNode) { m.Pending.Resolving = true }},
		{"a look-up says when the last create went (B3)", nodeWith(asLeased), LookupEndpoint, false, Effect{Lease: testLease, CreatesSent: 1, LastCreateAt: earlier}, 2 * time.Minute, nil},
		{"a start", nodeWith(asReachable), StartBootstrap, false,
			Effect{Lease: testLease, Endpoint: &testEndpoint, CreatesSent: 1, LastCreateAt: earlier}, 2 * time.Minute, nil},
		{"asking after a start", nodeWith(asReachable, asDeleting, withAmbiguous(StartBootstrap)), StartBootstrap, true,
			Effect{Lease: testLease, Endpoint: &testEndpoint, repeats: true, CreatesSent: 1, LastCreateAt: earlier}, 2 * time.Minute,
			func(m *ManagedNode) { m.Pending.Resolving = true }},
		{"a report of the join", nodeWith(asJoined), BootstrapConvergenceObserved, false,
			Effect{Lease: testLease, Endpoint: &testEndpoint, Session: testSession, Swactor: "agent-7", CreatesSent: 1, LastCreateAt: earlier}, 2 * time.Minute, nil},
		{"a cancel has less time", nodeWith(asBootstrapping, asDeleting), CancelBootstrap, false,
			Effect{Lease: testLease, Endpoint: &testEndpoint, Session: testSession, CreatesSent: 1, LastCreateAt: earlier}, 30 * time.Second, nil},
		{"a destroy", nodeWith(asBootstrapping, asDeleting), DestroyLease, false,
			Effect{Lease: testLease, CreatesSent: 1, LastCreateAt: earlier}, 2 * time.Minute, nil},
	} {
		checkTransition(t, row.why, row.from, func(n *node) {
			want := row.effect
			want.Operation, want.Kind = OperationID{Attempt: testAttempt, Sequence: testNextSequence}, row.kind
			want.Key = ExternalKey{Run: "r", Node: "w-0", Attempt: testAttempt}
			want.DispatchedAt, want.Deadline = testNow, nowPlus(row.timeout)
			want.template = n.template
			if row.kind == CreateLease {
				want.SlotAttempt = max(want.SlotAttempt, 1)
			}
			got := recorded(n, row.kind, row.resolving, exactPolicy(), now)
			require.Equal(t, want, got, row.why)
			require.Equal(t, *wantedSpec, got.Spec())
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
	n.recordPending(kind, resolving, p, now)
	return n.effect(now)
}

func TestFold_ReplaceRequested(t *testing.T) {
	p := RetryPolicy{}.withDefaults()
	at := nearestInstant(driverEpoch)
	build := func(change func(*node)) *node {
		n := newNode("w-0", 0, newTemplate("r", groupOf("w", 1)), 7)
		n.group = &nodeGroup{id: "w"}
		change(n)
		return n
	}
	say := func(n *node, attempt NodeAttemptID) string {
		return n.fold(&Observation{Kind: ReplaceRequested, Node: "w-0", Attempt: attempt, Reason: "why"}, &p, at)
	}
	n := build(func(n *node) { // ready just now, after five failures
		n.lease, n.stage, n.ready, n.readyAt, n.failuresBeforeReady = "l", StageDormant, true, at, 5
	})
	require.Equal(t, StaleAttempt, say(n, 6))
	require.Equal(t, StaleAttempt, say(n, 8))
	require.True(t, n.ready)
	require.Empty(t, say(n, 7))
	require.Equal(t, StageFailed, n.stage)
	require.False(t, n.ready)
	require.Equal(t, uint32(6), n.failures, "replacing every fresh node must not rent machines in a tight loop")
	require.Equal(t, ProviderLeaseID("l"), n.lease, "the machine lives and is to be destroyed")
	require.Equal(t, at.Plus(p.delay("r", 7, 6)), n.restartAt)
	require.Equal(t, AlreadyFailed, say(n, 7))
	n.beginDelete(leavesUndesired, &p, at)
	require.Equal(t, AlreadyDeleting, say(n, 7))

	n = build(func(n *node) {
		n.lease, n.stage, n.ready, n.readyAt, n.failuresBeforeReady = "l", StageDormant, true, at-instant(p.StableAfter), 5
	})
	require.Empty(t, say(n, 7))
	require.Equal(t, uint32(1), n.failures, "it was ready for long enough")

	n = build(func(n *node) { n.failures, n.stage, n.session, n.lease = 3, StageBootstrapRunning, "s", "l" })
	require.Empty(t, say(n, 7))
	require.Equal(t, uint32(4), n.failures)
	require.Equal(t, BootstrapSessionID("s"), n.session, "the session lives and is to be cancelled")
}

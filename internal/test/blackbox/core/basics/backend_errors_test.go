package basics_test

import (
	"context"
	"errors"
	"fmt"
	"io/fs"
	"testing"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/swactor/provisioning"
)

var everyOperation = []provisioning.OperationKind{provisioning.CreateLease, provisioning.LookupEndpoint, provisioning.StartBootstrap, provisioning.BootstrapConvergenceObserved, provisioning.CancelBootstrap, provisioning.DestroyLease}

// The classes with their sentinel and how each is built.
var errorClasses = []struct {
	class    provisioning.FailureClass
	sentinel error
	build    func(error) error
}{
	{provisioning.ClassRejected, provisioning.ErrRejected, provisioning.Rejected},
	{provisioning.ClassAmbiguous, provisioning.ErrAmbiguous, provisioning.Ambiguous},
	{provisioning.ClassNotStarted, provisioning.ErrNotStarted, provisioning.NotStarted},
	{provisioning.ClassLeaseLost, provisioning.ErrLeaseLost, provisioning.LeaseLost},
	{provisioning.ClassLeaseLost, provisioning.ErrLeaseLost, func(err error) error { return provisioning.LeaseLostWith("lease", err) }},
}

func TestErrorClassesAreFoundByIsAndAs(t *testing.T) {
	cause := &fs.PathError{Op: "open", Path: "/key", Err: fs.ErrPermission}
	for _, c := range errorClasses {
		built := c.build(cause)
		for name, err := range map[string]error{
			"built":               built,
			"wrapped":             fmt.Errorf("rent: %w", built),
			"with a wait":         provisioning.RetryAfter(built, time.Second),
			"wrapped with a wait": fmt.Errorf("rent: %w", provisioning.RetryAfter(fmt.Errorf("again: %w", built), time.Second)),
			"joined":              errors.Join(errors.New("other"), built),
		} {
			for _, kind := range everyOperation {
				require.Equal(t, c.class, kind.Classify(err), "%v %s", kind, name)
			}
			for _, other := range errorClasses {
				require.Equal(t, other.class == c.class, errors.Is(err, other.sentinel), "%s: %v", name, other.class)
			}
			require.ErrorIs(t, err, fs.ErrPermission, "the cause stays reachable")
			var found *fs.PathError
			require.ErrorAs(t, err, &found)
			require.Same(t, cause, found)
			require.Contains(t, err.Error(), cause.Error())
		}
		require.Equal(t, cause.Error(), built.Error(), "a class does not change the text")
	}
}

func TestSentinelsNameTheirClass(t *testing.T) {
	for _, c := range errorClasses {
		for _, kind := range everyOperation {
			require.Equal(t, c.class, kind.Classify(c.sentinel))
			require.Equal(t, c.class, kind.Classify(fmt.Errorf("because: %w", c.sentinel)))
			require.Equal(t, c.class, kind.Classify(c.build(nil)), "a class without a cause is still a failure")
		}
		require.Equal(t, c.sentinel.Error(), c.build(nil).Error())
		require.Regexp(t, "^provisioning: ", c.sentinel.Error())
	}
	require.ErrorIs(t, provisioning.ErrNothingToAdopt, provisioning.ErrRejected)
	require.NotErrorIs(t, provisioning.Rejected(errors.New("other")), provisioning.ErrNothingToAdopt)
	require.ErrorIs(t, fmt.Errorf("adopt: %w", provisioning.ErrNothingToAdopt), provisioning.ErrNothingToAdopt)
	require.Equal(t, provisioning.ClassRejected, provisioning.CreateLease.Classify(provisioning.ErrNothingToAdopt))
	require.EqualError(t, provisioning.ErrNothingToAdopt, "provisioning: nothing to adopt")
}

// Without an explicit class: a create may have rented a machine, other effects
// end with the lease, and a canceled call may have done anything.
func TestUnclassifiedErrors(t *testing.T) {
	for _, kind := range everyOperation {
		require.Equal(t, provisioning.ClassNone, kind.Classify(nil))

		plain := provisioning.ClassRejected
		if kind == provisioning.CreateLease {
			plain = provisioning.ClassAmbiguous
		}
		require.Equal(t, plain, kind.Classify(errors.New("500")), kind)
		require.Equal(t, plain, kind.Classify(provisioning.RetryAfter(errors.New("429"), time.Second)), "a wait is no class: %v", kind)

		for _, cut := range []error{context.Canceled, context.DeadlineExceeded} {
			require.Equal(t, provisioning.ClassAmbiguous, kind.Classify(cut), kind)
			require.Equal(t, provisioning.ClassAmbiguous, kind.Classify(fmt.Errorf("post: %w", cut)), kind)
			require.Equal(t, provisioning.ClassAmbiguous, kind.Classify(provisioning.RetryAfter(cut, time.Second)), kind)
		}
	}
}

func TestOutermostClassWins(t *testing.T) {
	for _, outer := range errorClasses {
		for _, inner := range errorClasses {
			err := outer.build(fmt.Errorf("inner: %w", inner.build(errors.New("cause"))))
			for _, kind := range everyOperation {
				require.Equal(t, outer.class, kind.Classify(err))
				require.Equal(t, outer.class, kind.Classify(provisioning.RetryAfter(err, time.Second)))
				require.Equal(t, outer.class, kind.Classify(outer.build(context.DeadlineExceeded)), "also over a context error")
			}
			require.ErrorIs(t, err, inner.sentinel, "what was said inside can still be found")
		}
	}
}

// A cause is found in an error of any class, however deep, and does not change
// the class.
func TestCausesAreFoundInEveryClass(t *testing.T) {
	causes := map[provisioning.FailureCause]error{provisioning.OutOfCapacity: provisioning.ErrCapacity, provisioning.QuotaReached: provisioning.ErrQuota, provisioning.NoCause: errors.New("else")}
	for cause, sentinel := range causes {
		for _, c := range errorClasses {
			for name, err := range map[string]error{
				"bare":          c.build(sentinel),
				"with words":    c.build(fmt.Errorf("zone a: %w", sentinel)),
				"joined inside": c.build(errors.Join(errors.New("zone a"), sentinel)),
				"joined":        errors.Join(sentinel, c.build(errors.New("zone a"))),
				"with a wait":   provisioning.RetryAfter(fmt.Errorf("rent: %w", c.build(sentinel)), time.Minute),
			} {
				for _, kind := range everyOperation {
					done := provisioning.Effect{Operation: provisioning.OperationID{Attempt: 1, Sequence: 1}, Kind: kind}.Failed(err)
					require.Equal(t, cause, done.Cause, "%v %v, %s", c.class, cause, name)
					require.Equal(t, c.class, done.Class, "%v %v, %s", c.class, cause, name)
				}
			}
		}
		require.Equal(t, provisioning.ClassAmbiguous, provisioning.CreateLease.Classify(sentinel), "a cause is no class")
	}
	both := provisioning.Effect{Operation: provisioning.OperationID{Attempt: 1, Sequence: 1}, Kind: provisioning.CreateLease}.Failed(provisioning.Rejected(errors.Join(provisioning.ErrQuota, provisioning.ErrCapacity)))
	require.Equal(t, provisioning.OutOfCapacity, both.Cause, "elsewhere there may be a machine")
}

func TestRetryAfterOfNothing(t *testing.T) {
	require.NoError(t, provisioning.RetryAfter(nil, time.Hour))
}

// Failed classifies an error as the executor does.
func TestFailedCompletion(t *testing.T) {
	err := provisioning.RetryAfter(provisioning.LeaseLostWith("m-1", errors.New("found dead")), time.Minute)
	id := provisioning.OperationID{Attempt: 3, Sequence: 7}
	require.Equal(t, provisioning.Completion{Operation: id, Kind: provisioning.CreateLease, Class: provisioning.ClassLeaseLost, Message: "found dead",
		RetryAfter: time.Minute, Lease: "m-1"}, provisioning.Effect{Operation: id, Kind: provisioning.CreateLease}.Failed(err))
	require.Equal(t, provisioning.Completion{Operation: id, Kind: provisioning.DestroyLease, Class: provisioning.ClassLeaseLost, Message: "found dead",
		RetryAfter: time.Minute}, provisioning.Effect{Operation: id, Kind: provisioning.DestroyLease}.Failed(err), "only a create reports a lease")
}

func TestBootstrapSink(t *testing.T) {
	var got []provisioning.Observation
	sink := provisioning.BootstrapSink{Node: "w-3", Attempt: 9, Deliver: func(o provisioning.Observation) { got = append(got, o) }}
	report := func(s provisioning.BootstrapSink) {
		s.Progress("s", provisioning.BootstrapStageSSHReady, 7, 8)
		s.Joined("s", "agent")
		s.Failed("s", "why")
		s.Closed("s")
		s.NodeLost("gone")
	}
	report(sink)
	require.Equal(t, []provisioning.Observation{
		{Kind: provisioning.BootstrapProgress, Node: "w-3", Attempt: 9, Session: "s", Stage: provisioning.BootstrapStageSSHReady, StdoutSequence: 7, StderrSequence: 8},
		{Kind: provisioning.SwactorJoined, Node: "w-3", Attempt: 9, Session: "s", Swactor: "agent"},
		{Kind: provisioning.BootstrapFailed, Node: "w-3", Attempt: 9, Session: "s", Reason: "why"},
		{Kind: provisioning.BootstrapClosed, Node: "w-3", Attempt: 9, Session: "s"},
		{Kind: provisioning.NodeLost, Node: "w-3", Attempt: 9, Reason: "gone"},
	}, got)

	report(provisioning.BootstrapSink{})
	report(provisioning.BootstrapSink{Node: "w-3", Attempt: 9})
	require.Len(t, got, 5, "the zero sink drops everything")
}

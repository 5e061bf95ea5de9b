package provisioning

import (
	"context"
	"errors"
	"fmt"
	"io/fs"
	"testing"
	"time"

	"github.com/stretchr/testify/require"
	_ "github.com/swactor/provisioning/internal/test/seed"
	"pgregory.net/rapid"
)

var everyOperation = []OperationKind{CreateLease, LookupEndpoint, StartBootstrap, BootstrapConvergenceObserved, CancelBootstrap, DestroyLease}

// The classes with their sentinel and how each is built.
var errorClasses = []struct {
	class    FailureClass
	sentinel error
	build    func(error) error
}{
	{ClassRejected, ErrRejected, Rejected},
	{ClassAmbiguous, ErrAmbiguous, Ambiguous},
	{ClassNotStarted, ErrNotStarted, NotStarted},
	{ClassLeaseLost, ErrLeaseLost, LeaseLost},
	{ClassLeaseLost, ErrLeaseLost, func(err error) error { return LeaseLostWith("lease", err) }},
}

func TestErrorClassesAreFoundByIsAndAs(t *testing.T) {
	cause := &fs.PathError{Op: "open", Path: "/key", Err: fs.ErrPermission}
	for _, c := range errorClasses {
		built := c.build(cause)
		for name, err := range map[string]error{
			"built":               built,
			"wrapped":             fmt.Errorf("rent: %w", built),
			"with a wait":         RetryAfter(built, time.Second),
			"wrapped with a wait": fmt.Errorf("rent: %w", RetryAfter(fmt.Errorf("again: %w", built), time.Second)),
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
	require.ErrorIs(t, ErrNothingToAdopt, ErrRejected)
	require.NotErrorIs(t, Rejected(errors.New("other")), ErrNothingToAdopt)
	require.ErrorIs(t, fmt.Errorf("adopt: %w", ErrNothingToAdopt), ErrNothingToAdopt)
	require.Equal(t, ClassRejected, CreateLease.Classify(ErrNothingToAdopt))
	require.EqualError(t, ErrNothingToAdopt, "provisioning: nothing to adopt")
}

// Without an explicit class: a create may have rented a machine, other effects
// end with the lease, and a canceled call may have done anything.
func TestUnclassifiedErrors(t *testing.T) {
	for _, kind := range everyOperation {
		require.Equal(t, ClassNone, kind.Classify(nil))

		plain := ClassRejected
		if kind == CreateLease {
			plain = ClassAmbiguous
		}
		require.Equal(t, plain, kind.Classify(errors.New("500")), kind)
		require.Equal(t, plain, kind.Classify(RetryAfter(errors.New("429"), time.Second)), "a wait is no class: %v", kind)

		for _, cut := range []error{context.Canceled, context.DeadlineExceeded} {
			require.Equal(t, ClassAmbiguous, kind.Classify(cut), kind)
			require.Equal(t, ClassAmbiguous, kind.Classify(fmt.Errorf("post: %w", cut)), kind)
			require.Equal(t, ClassAmbiguous, kind.Classify(RetryAfter(cut, time.Second)), kind)
		}
	}
}

func TestOutermostClassWins(t *testing.T) {
	for _, outer := range errorClasses {
		for _, inner := range errorClasses {
			err := outer.build(fmt.Errorf("inner: %w", inner.build(errors.New("cause"))))
			for _, kind := range everyOperation {
				require.Equal(t, outer.class, kind.Classify(err))
				require.Equal(t, outer.class, kind.Classify(RetryAfter(err, time.Second)))
				require.Equal(t, outer.class, kind.Classify(outer.build(context.DeadlineExceeded)), "also over a context error")
			}
			require.ErrorIs(t, err, inner.sentinel, "what was said inside can still be found")
		}
	}
}

// A cause is found in an error of any class, however deep, and does not change
// the class.
func TestCausesAreFoundInEveryClass(t *testing.T) {
	causes := map[FailureCause]error{OutOfCapacity: ErrCapacity, QuotaReached: ErrQuota, NoCause: errors.New("else")}
	for cause, sentinel := range causes {
		for _, c := range errorClasses {
			for name, err := range map[string]error{
				"bare":          c.build(sentinel),
				"with words":    c.build(fmt.Errorf("zone a: %w", sentinel)),
				"joined inside": c.build(errors.Join(errors.New("zone a"), sentinel)),
				"joined":        errors.Join(sentinel, c.build(errors.New("zone a"))),
				"with a wait":   RetryAfter(fmt.Errorf("rent: %w", c.build(sentinel)), time.Minute),
			} {
				for _, kind := range everyOperation {
					done := Effect{Operation: OperationID{1, 1}, Kind: kind}.Failed(err)
					require.Equal(t, cause, done.Cause, "%v %v, %s", c.class, cause, name)
					require.Equal(t, c.class, done.Class, "%v %v, %s", c.class, cause, name)
				}
			}
		}
		require.Equal(t, ClassAmbiguous, CreateLease.Classify(sentinel), "a cause is no class")
	}
	both := Effect{Operation: OperationID{1, 1}, Kind: CreateLease}.Failed(Rejected(errors.Join(ErrQuota, ErrCapacity)))
	require.Equal(t, OutOfCapacity, both.Cause, "elsewhere there may be a machine")
}

func TestRetryAfterOfNothing(t *testing.T) {
	require.NoError(t, RetryAfter(nil, time.Hour))
}

func TestCompletionFailed(t *testing.T) {
	base := Completion{Operation: OperationID{3, 4}, Lease: "stale", Endpoint: &SSHEndpoint{"h", 22}, Session: "stale"}
	cause := errors.New("cause")
	for _, c := range []struct {
		name string
		kind OperationKind
		err  error
		want Completion
	}{
		{"a plain error", LookupEndpoint, cause, Completion{Class: ClassRejected, Message: "cause"}},
		{"a plain error of a create", CreateLease, cause, Completion{Class: ClassAmbiguous, Message: "cause"}},
		{"a wait", DestroyLease, RetryAfter(Ambiguous(cause), time.Minute), Completion{Class: ClassAmbiguous, Message: "cause", RetryAfter: time.Minute}},
		{"a wait inside", CreateLease, Rejected(fmt.Errorf("x: %w", RetryAfter(cause, time.Minute))),
			Completion{Class: ClassRejected, Message: "x: cause", RetryAfter: time.Minute}},
		{"two waits", CreateLease, RetryAfter(RetryAfter(NotStarted(cause), time.Hour), time.Second),
			Completion{Class: ClassNotStarted, Message: "cause", RetryAfter: time.Second}},
		{"a dead machine", CreateLease, LeaseLostWith("l-1", cause), Completion{Class: ClassLeaseLost, Message: "cause", Lease: "l-1"}},
		{"a dead machine with a wait", CreateLease, RetryAfter(LeaseLostWith("l-1", cause), time.Second),
			Completion{Class: ClassLeaseLost, Message: "cause", Lease: "l-1", RetryAfter: time.Second}},
		{"a dead machine that is gone", CreateLease, LeaseLost(cause), Completion{Class: ClassLeaseLost, Message: "cause"}},
		{"a lease is news of a create only", StartBootstrap, LeaseLostWith("l-1", cause), Completion{Class: ClassLeaseLost, Message: "cause"}},
		{"what an outer class covers", CreateLease, Ambiguous(LeaseLostWith("l-1", cause)), Completion{Class: ClassAmbiguous, Message: "cause"}},
		{"no words", CancelBootstrap, Rejected(nil), Completion{Class: ClassRejected, Message: "provisioning: rejected"}},
	} {
		c.want.Operation, c.want.Kind = base.Operation, c.kind
		in := base
		in.Kind = c.kind
		require.Equal(t, c.want, in.failed(c.err), c.name)
		require.Equal(t, "stale", string(in.Lease), "the receiver is a value")
	}
}

// For any chain of wrappers, the outermost class and the outermost wait count,
// and no cause is lost.
func TestProp_Classify(t *testing.T) {
	rapid.Check(t, func(t *rapid.T) {
		kind := rapid.SampledFrom(everyOperation).Draw(t, "kind")
		root := rapid.SampledFrom([]error{errors.New("plain"), context.Canceled, context.DeadlineExceeded}).Draw(t, "root")
		class := ClassRejected
		if kind == CreateLease || root == context.Canceled || root == context.DeadlineExceeded {
			class = ClassAmbiguous
		}
		err, wait := root, time.Duration(0)
		for _, layer := range rapid.SliceOfN(rapid.IntRange(0, len(errorClasses)+1), 0, 6).Draw(t, "layers") {
			switch layer {
			case len(errorClasses):
				err = fmt.Errorf("wrapped: %w", err)
			case len(errorClasses) + 1:
				wait = time.Duration(rapid.Int64().Draw(t, "wait"))
				err = RetryAfter(err, wait)
			default:
				class = errorClasses[layer].class
				err = errorClasses[layer].build(err)
			}
		}
		require.Equal(t, class, kind.Classify(err))
		require.ErrorIs(t, err, root)
		completion := Completion{Kind: kind}.failed(err)
		require.Equal(t, class, completion.Class)
		require.Equal(t, wait, completion.RetryAfter)
		require.Equal(t, err.Error(), completion.Message)
	})
}

// Failed classifies an error as the executor does.
func TestFailedCompletion(t *testing.T) {
	err := RetryAfter(LeaseLostWith("m-1", errors.New("found dead")), time.Minute)
	id := OperationID{Attempt: 3, Sequence: 7}
	require.Equal(t, Completion{Operation: id, Kind: CreateLease, Class: ClassLeaseLost, Message: "found dead",
		RetryAfter: time.Minute, Lease: "m-1"}, Effect{Operation: id, Kind: CreateLease}.Failed(err))
	require.Equal(t, Completion{Operation: id, Kind: DestroyLease, Class: ClassLeaseLost, Message: "found dead",
		RetryAfter: time.Minute}, Effect{Operation: id, Kind: DestroyLease}.Failed(err), "only a create reports a lease")
}

func TestBootstrapSink(t *testing.T) {
	var got []Observation
	sink := BootstrapSink{Node: "w-3", Attempt: 9, Deliver: func(o Observation) { got = append(got, o) }}
	report := func(s BootstrapSink) {
		s.Progress("s", BootstrapStageSSHReady, 7, 8)
		s.Joined("s", "agent")
		s.Failed("s", "why")
		s.Closed("s")
		s.NodeLost("gone")
	}
	report(sink)
	require.Equal(t, []Observation{
		{Kind: BootstrapProgress, Node: "w-3", Attempt: 9, Session: "s", Stage: BootstrapStageSSHReady, StdoutSequence: 7, StderrSequence: 8},
		{Kind: SwactorJoined, Node: "w-3", Attempt: 9, Session: "s", Swactor: "agent"},
		{Kind: BootstrapFailed, Node: "w-3", Attempt: 9, Session: "s", Reason: "why"},
		{Kind: BootstrapClosed, Node: "w-3", Attempt: 9, Session: "s"},
		{Kind: NodeLost, Node: "w-3", Attempt: 9, Reason: "gone"},
	}, got)

	report(BootstrapSink{})
	report(BootstrapSink{Node: "w-3", Attempt: 9})
	require.Len(t, got, 5, "the zero sink drops everything")
}

// Two zones were asked for one machine. One refused, the other did not answer.
// Reading only the refusal would forget a machine that may have been rented.
func TestClassifyJoinedErrorsTakesTheMostDoubtful(t *testing.T) {
	no, unclear, never, lost := Rejected(errors.New("no")), Ambiguous(errors.New("unclear")),
		NotStarted(errors.New("never")), LeaseLostWith("m-1", errors.New("lost"))
	for _, row := range []struct {
		err  error
		want FailureClass
	}{
		{errors.Join(no, unclear), ClassAmbiguous},
		{errors.Join(unclear, no), ClassAmbiguous},
		{errors.Join(lost, unclear), ClassAmbiguous},
		{errors.Join(no, lost), ClassLeaseLost},
		{errors.Join(never, no), ClassRejected},
		{errors.Join(never, errors.New("plain")), ClassNotStarted},
		{fmt.Errorf("both: %w and %w", no, unclear), ClassAmbiguous},
		{Rejected(errors.Join(unclear, lost)), ClassRejected}, // the outermost still wins
	} {
		for kind := CreateLease; kind < operationKinds; kind++ {
			require.Equal(t, row.want, kind.Classify(row.err), "%v of %v", row.err, kind)
		}
	}
	c := Completion{Kind: CreateLease}.failed(errors.Join(no, lost))
	require.Equal(t, ProviderLeaseID("m-1"), c.Lease, "the dead machine is still billed (B11)")
}

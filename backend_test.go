package provisioning

import (
	"context"
	"errors"
	"fmt"
	"testing"
	"time"

	"github.com/stretchr/testify/require"
	"pgregory.net/rapid"

	_ "github.com/swactor/provisioning/internal/test/seed"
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
		require.Equal(t, c.want, in.withError(c.err), c.name)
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
		completion := Completion{Kind: kind}.withError(err)
		require.Equal(t, class, completion.Class)
		require.Equal(t, wait, completion.RetryAfter)
		require.Equal(t, err.Error(), completion.Message)
	})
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
	c := Completion{Kind: CreateLease}.withError(errors.Join(no, lost))
	require.Equal(t, ProviderLeaseID("m-1"), c.Lease, "the dead machine is still billed (B11)")
}

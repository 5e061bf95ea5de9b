// This file finds the billed slots in a journal of schema 1.

package provisioning

import (
	"cmp"
	"fmt"

	"github.com/swactor/provisioning/internal/exactjson"
)

// schema1Line has the parts of a line that concern machines. Kinds and classes
// are text, because schema 1 has its own names for them.
type schema1Line struct {
	Journal *struct{ Shape struct{ RunID RunID } }
	Do      *struct {
		Node      LogicalNodeID
		Attempt   NodeAttemptID
		Operation string
		Sequence  uint64
	}
	Submit *struct {
		Operation OperationID
		Error     *string
	}
	Deliver *struct {
		Kind       string
		Node       LogicalNodeID
		Attempt    NodeAttemptID
		Completion schema1Result
	}
	Expire *struct {
		Operation OperationID
		Answer    schema1Result
		Numbers   *[4]uint8 // the answer had a value without a name
		Broke     bool      // the executor panicked
	}
}

type schema1Result struct {
	Operation OperationID
	Kind      string
	Class     string // empty: success
	Lease     ProviderLeaseID
}

// schema1Call is a create or a destroy without a result.
type schema1Call struct {
	kind   string
	before BilledSlot
}

// schema1Ledger follows the creates and destroys of one driver, because schema 1
// has no records. It does not use the fold, whose rules may change.
type schema1Ledger struct {
	run     RunID
	billed  billedSlots
	pending map[OperationID]schema1Call
}

// add applies a line. If damaged is set, lines before it may be missing.
func (l *schema1Ledger) add(text []byte, damaged bool) error {
	var line schema1Line
	if err := exactjson.Read(text, &line); err != nil {
		return fmt.Errorf("%w: %w", ErrJournalCorrupt, err)
	}
	switch {
	case line.Journal != nil:
		l.run, l.pending = line.Journal.Shape.RunID, make(map[OperationID]schema1Call)
	case l.pending == nil:
		return fmt.Errorf("%w: the first line is missing", ErrJournalCorrupt)
	case line.Do != nil && (line.Do.Operation == "CreateLease" || line.Do.Operation == "DestroyLease"):
		do := line.Do
		key := ExternalKey{Run: l.run, Node: do.Node, Attempt: do.Attempt}
		slot := cmp.Or(l.billed[key], BilledSlot{Key: key})
		l.pending[OperationID{Attempt: do.Attempt, Sequence: do.Sequence}] = schema1Call{do.Operation, slot}
		slot.Unresolved = slot.Unresolved || do.Operation == "CreateLease"
		l.billed.set(slot)
	case line.Submit != nil && line.Submit.Error != nil:
		l.complete(schema1Result{Operation: line.Submit.Operation, Class: "NotStarted"})
	case line.Expire != nil && !line.Expire.Broke:
		result := line.Expire.Answer
		if result.Operation != line.Expire.Operation || line.Expire.Numbers != nil {
			result = schema1Result{Operation: line.Expire.Operation, Class: "Ambiguous"}
		}
		l.complete(result)
	case line.Deliver != nil && line.Deliver.Kind == "OperationCompleted":
		key := ExternalKey{Run: l.run, Node: line.Deliver.Node, Attempt: line.Deliver.Attempt}
		result := line.Deliver.Completion
		if call := l.pending[result.Operation]; call.before.Key == key && call.kind == result.Kind {
			l.complete(result)
		} else if damaged && result.Kind == "CreateLease" && result.Lease != "" {
			l.billed.set(BilledSlot{Key: key, Lease: result.Lease})
		}
	}
	return nil
}

// complete applies the first result of a call and ignores later ones.
func (l *schema1Ledger) complete(result schema1Result) {
	call, ok := l.pending[result.Operation]
	if !ok {
		return
	}
	delete(l.pending, result.Operation)
	slot := call.before
	switch {
	case call.kind == "DestroyLease":
		if result.Class == "" || result.Class == "LeaseLost" {
			slot.Lease, slot.Unresolved = "", false
		}
	case result.Class == "NotStarted": // says nothing about an earlier create
	case result.Class == "Definite":
		slot.Unresolved = false
	case result.Class == "LeaseLost", result.Class == "" && result.Lease != "": // a dead machine is billed, too
		slot.Lease, slot.Unresolved = cmp.Or(result.Lease, slot.Lease), false
	default:
		slot.Unresolved = true
	}
	l.billed.set(slot)
}

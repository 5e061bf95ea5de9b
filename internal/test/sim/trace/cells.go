package trace

import (
	"fmt"
	"maps"

	"github.com/swactor/provisioning"
)

// Result is how an operation ended, as seen by the fold.
type Result uint8

// The results. For an expired operation, the executor says whether it was
// running or queued behind a call of its own attempt.
const (
	Succeeded Result = iota
	Rejected
	Ambiguous
	NotStarted
	LeaseLost
	TimedOut
	TimedOutQueued
	Results // number of results
)

var resultNames = [...]string{"success", "Rejected", "Ambiguous", "NotStarted", "LeaseLost", "timed out", "timed out in the queue"}

// String returns the name of the result.
func (r Result) String() string { return resultNames[r] }

// Cell is the end of an operation, together with the stage and the intent that
// the node had before the fold.
type Cell struct {
	Operation provisioning.OperationKind
	Result    Result
	Stage     provisioning.Stage
	Intent    provisioning.Intent
}

// String returns a description of the cell.
func (c Cell) String() string {
	return fmt.Sprintf("%v, %v, at %v, %v", c.Operation, c.Result, c.Stage, c.Intent)
}

// Cells returns how often an operation ended in each cell.
func (w *World) Cells() map[Cell]int { return maps.Clone(w.watch.cells) }

// place is the stage and intent of a node.
type place struct {
	stage  provisioning.Stage
	intent provisioning.Intent
}

// locate follows the stage of each node by its events and counts the cells. It
// returns an error if an event does not follow from the one before.
func (w *watch) locate(e provisioning.Event) error {
	at, begun := w.at[e.Attempt]
	if !begun && e.Kind != provisioning.EventAttemptStarted { // the slot of an orphan has no attempt
		return nil
	}
	switch e.Kind {
	case provisioning.EventObserved:
		if e.Observation.Kind == provisioning.OperationCompleted {
			w.cells[Cell{e.Operation, resultOf(e), at.stage, at.intent}]++
		}
		return nil
	case provisioning.EventAttemptStarted:
		at = place{provisioning.StageNew, provisioning.Active}
	case provisioning.EventDeleting:
		at.intent = provisioning.Deleting
	case provisioning.EventStage:
		if restarts := e.To == provisioning.StageNew; !restarts && e.From != at.stage {
			return fmt.Errorf("%s#%d goes from %v to %v and was at %v", e.Node, e.Attempt, e.From, e.To, at.stage)
		}
		at.stage = e.To
	default:
		return nil
	}
	w.at[e.Attempt] = at
	return nil
}

func resultOf(e provisioning.Event) Result {
	switch {
	case e.Expired && e.Class == provisioning.ClassAmbiguous:
		return TimedOut
	case e.Expired && e.Class == provisioning.ClassNotStarted:
		return TimedOutQueued
	}
	return [...]Result{provisioning.ClassNone: Succeeded, provisioning.ClassRejected: Rejected, provisioning.ClassAmbiguous: Ambiguous,
		provisioning.ClassNotStarted: NotStarted, provisioning.ClassLeaseLost: LeaseLost}[e.Class]
}

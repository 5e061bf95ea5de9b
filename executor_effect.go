// This file defines the interface between a driver and an executor: the EffectExecutor, and the
// Effect that describes one call for it to make.

package provisioning

import (
	"bytes"
	"encoding/json"
	"reflect"
	"time"

	"github.com/swactor/provisioning/internal/format/exactjson"
)

// An EffectExecutor runs the effects of a driver. [Executor] implements it, and tests may use one
// of their own. The driver calls it only from the goroutine of the pass, with no lock held.
//
// # Making the calls in another process
//
// An [Effect] survives JSON, so another process can make the calls. Implement EffectExecutor so
// that it puts each effect on your queue. At the other end, submit the effects of a run to one
// Executor, and send its observations back. Keep these points in mind:
//
//   - Set Config.Drains if the backend at the other end is a [Drainer]. Otherwise jobs are killed
//     without a drain.
//   - The JSON contains the environment of the machine in clear text.
//   - Send Expire and Retire through the queue too. The first ends a call that hangs, and the
//     second frees memory. Your Expire need not wait for the other end, and returns
//     Completion{Operation: id, Class: ClassAmbiguous}.
//   - Let the queue drop an effect that is older than the OperationTimeout. Otherwise a restarted
//     Executor may run an old create again, and nobody would destroy that machine.
type EffectExecutor interface {
	// Submit starts an effect, and does not wait for it to end. The result is delivered as an
	// OperationCompleted observation, possibly before Submit returns. If Submit returns an error,
	// the effect never runs.
	//
	// If earlier calls of the attempt have not returned, Submit queues the effect and returns true.
	// But a call that never returns must not keep a machine billed. So a DestroyLease waits only
	// for another DestroyLease, and for a CreateLease, which is the only call that can rent one.
	Submit(effect Effect) (queued bool, err error)

	// Expire ends an operation whose deadline has come, and returns its completion. That is the
	// result of the call if it has returned, Ambiguous if it is running or unknown, and NotStarted
	// with [Completion.Behind] if it is still queued. A result that arrives later is discarded.
	Expire(id OperationID) Completion

	// Retire ends an attempt. From then on, Submit refuses its effects.
	Retire(attempt NodeAttemptID)

	// Running lists the calls that have not returned, in the order of their OperationIDs.
	Running() []RunningCall
}

// A RunningCall is a call of the backend that has not returned.
type RunningCall struct {
	Operation OperationID   `json:"operation"`
	Kind      OperationKind `json:"kind"`
	Node      LogicalNodeID `json:"node"`

	// Since is when the effect was dispatched, in the clock of the driver.
	Since time.Time `json:"since"`

	// Expired is true if the deadline has passed, so that the result will be discarded.
	Expired bool `json:"expired"`
}

// An Effect is an operation to run, with all the inputs that the backend needs. It is a plain
// value. Two effects with the same OperationID are the same operation only if all of their inputs
// are equal; see [Effect.Equal].
//
// An effect that is written as JSON and read again is Equal to the original, so it can be sent
// through a queue. That JSON contains the whole spec, including the environment in clear text.
// Protect it as you do the [Store].
type Effect struct {
	Operation OperationID   `json:"operation"`
	Kind      OperationKind `json:"kind"`
	Key       ExternalKey   `json:"key"`

	// These fields hold what was known about the attempt when the effect was dispatched. Kind
	// determines which of them are set.
	Lease    ProviderLeaseID    `json:"lease,omitzero"`
	Endpoint *SSHEndpoint       `json:"endpoint,omitzero"`
	Session  BootstrapSessionID `json:"session,omitzero"`
	Swactor  SwactorID          `json:"swactor,omitzero"`

	// These fields are for a CreateLease; see [CreateLeaseRequest].
	SlotAttempt uint32       `json:"slotAttempt,omitzero"`
	LastFailure FailureCause `json:"lastFailure,omitzero"`
	AdoptOnly   bool         `json:"adoptOnly,omitzero"`

	// These fields describe the earlier creates of the attempt; see [CreateLeaseRequest].
	CreatesSent  uint32    `json:"createsSent,omitzero"`
	LastCreateAt time.Time `json:"lastCreateAt,omitzero"`

	// Orphan is set if the effect is about a machine that an earlier attempt has left behind. Such
	// a machine gets a temporary slot in which it is drained and destroyed, and Key names that
	// slot. Orphan is the key under which the machine was created, and the backend gets it in place
	// of Key. Orphan is empty for a duplicate machine of an attempt that still exists, because that
	// key also names the machine that is to stay.
	Orphan ExternalKey `json:"orphan,omitzero"`

	// DispatchedAt and Deadline are in the clock of the driver. The executor has no timer: the
	// driver calls Expire at the deadline.
	DispatchedAt time.Time `json:"dispatchedAt,omitzero"`
	Deadline     time.Time `json:"deadline,omitzero"`

	// template and index make up the spec. A new field below also has to be added to Equal and to
	// effectJSON.
	template *template
	index    int

	// repeats is true for a StartBootstrap or BootstrapConvergenceObserved that may have been made
	// before, for example by an earlier process.
	repeats bool

	// drainHeld is true if the drain of the node is on hold; see ErrDrainHeld and Leaving.Held. The
	// next two fields can be true only then. If either is, the controller keeps the hold without
	// asking the tenant.
	drainHeld         bool
	retained          bool // the group has data, and the shape lacks it
	onlyFlaggedAsData bool // the machine has data, but its group is no longer Stateful

	// adopted is true if the slot has adopted the machine of an old attempt, which the executor
	// may have retired before.
	adopted bool

	// undrained is true for the CancelBootstrap of a node that has no data, and whose agent may
	// still join. Such a node is not drained first, so its tenant has had no chance to hold it.
	// With ControllerConfig.AskDuringBoot, the controller asks the tenant before this call instead.
	undrained bool
}

// Spec returns the spec of the attempt. Its slices and maps are shared, so do not modify them.
func (e Effect) Spec() LogicalNodeSpec { return e.spec() }

// spec is Spec without the copy of e.
func (e *Effect) spec() LogicalNodeSpec {
	if e.template == nil {
		return LogicalNodeSpec{Node: e.Key.Node}
	}
	return e.template.slotNamed(e.index, e.Key.Node)
}

// Equal reports whether all inputs of two effects are equal.
func (e Effect) Equal(other Effect) bool {
	return e.Operation == other.Operation &&
		e.Kind == other.Kind &&
		e.Key == other.Key &&
		e.Lease == other.Lease &&
		equalPointees(e.Endpoint, other.Endpoint) &&
		e.Session == other.Session &&
		e.Swactor == other.Swactor &&
		e.SlotAttempt == other.SlotAttempt &&
		e.LastFailure == other.LastFailure &&
		e.AdoptOnly == other.AdoptOnly &&
		e.CreatesSent == other.CreatesSent &&
		e.LastCreateAt.Equal(other.LastCreateAt) &&
		e.Orphan == other.Orphan &&
		e.DispatchedAt.Equal(other.DispatchedAt) &&
		e.Deadline.Equal(other.Deadline) &&
		sameTemplate(e.template, other.template) &&
		e.index == other.index &&
		e.repeats == other.repeats &&
		e.drainHeld == other.drainHeld &&
		e.retained == other.retained &&
		e.onlyFlaggedAsData == other.onlyFlaggedAsData &&
		e.adopted == other.adopted &&
		e.undrained == other.undrained
}

// equalPointees reports whether a and b are both nil, or point to equal values.
func equalPointees[T comparable](a, b *T) bool {
	return a == b || a != nil && b != nil && *a == *b
}

// outcome returns a completion of the effect that carries no result.
func (e *Effect) outcome(class FailureClass, message string) Completion {
	return Completion{Operation: e.Operation, Kind: e.Kind, Class: class, Message: message}
}

// endpoint returns the address of the machine, or the zero endpoint if it is unknown.
func (e *Effect) endpoint() SSHEndpoint {
	if e.Endpoint == nil {
		return SSHEndpoint{}
	}
	return *e.Endpoint
}

// cloneEndpoint copies an endpoint, so that whoever gets the copy cannot change the original.
func cloneEndpoint(endpoint *SSHEndpoint) *SSHEndpoint {
	if endpoint == nil {
		return nil
	}
	clone := *endpoint
	return &clone
}

// effectJSON is the JSON form of an Effect. It adds the unexported fields to the exported ones.
type effectJSON struct {
	effectFields
	Spec      *LogicalNodeSpec `json:"spec,omitzero"` // nil in the JSON of earlier releases
	Repeats   bool             `json:"repeats,omitzero"`
	Held      bool             `json:"held,omitzero"`
	Retained  bool             `json:"retained,omitzero"`
	Unclaimed bool             `json:"unclaimed,omitzero"`
	Adopted   bool             `json:"adopted,omitzero"`
	Undrained bool             `json:"undrained,omitzero"`
}

// effectFields is an Effect without its methods, so that encoding it does not call MarshalJSON again.
type effectFields Effect

// MarshalJSON writes all inputs of the effect. Strings that are not UTF-8 are written as in
// [ClusterState.MarshalJSON].
func (e Effect) MarshalJSON() ([]byte, error) {
	encoded := effectJSON{
		effectFields: effectFields(e),
		Repeats:      e.repeats,
		Held:         e.drainHeld,
		Retained:     e.retained,
		Unclaimed:    e.onlyFlaggedAsData,
		Adopted:      e.adopted,
		Undrained:    e.undrained,
	}
	if e.template != nil {
		encoded.Spec = new(e.spec())
	}
	var out bytes.Buffer
	err := exactjson.Write(&out, encoded)
	return out.Bytes(), err
}

// UnmarshalJSON reads the output of MarshalJSON. It ignores unknown fields, and leaves e unchanged
// if it returns an error.
//
// A struct that embeds an Effect inherits both methods, so its JSON lacks its other fields. Use a
// named field instead. If the struct embeds a nil pointer, the error is a
// [json.InvalidUnmarshalError].
func (e *Effect) UnmarshalJSON(data []byte) error {
	if e == nil {
		return &json.InvalidUnmarshalError{Type: reflect.TypeOf(e)}
	}
	var decoded *effectJSON // It stays nil if data is null.
	if err := exactjson.Read(data, &decoded); err != nil || decoded == nil {
		return err
	}
	*e = Effect(decoded.effectFields)
	e.repeats = decoded.Repeats
	e.drainHeld = decoded.Held
	e.retained = decoded.Retained
	e.onlyFlaggedAsData = decoded.Unclaimed
	e.adopted = decoded.Adopted
	e.undrained = decoded.Undrained
	if decoded.Spec != nil {
		e.template = decoded.Spec.template()
		e.index = decoded.Spec.Index
	}
	return nil
}

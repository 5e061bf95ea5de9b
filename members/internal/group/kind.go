// This file says how a kind of group plugs into the rules that all groups share.

package group

import (
	"github.com/swactor/provisioning"
	"github.com/swactor/provisioning/members/internal/machine"
)

// Kind has the decisions in which groups differ. [Plain] is the simplest, and the others embed it for what they do not change.
// No method has an effect outside the View and the kind itself. They return what the keeper has to do.
type Kind interface {
	// Reset forgets all that is not in the memo of the View.
	Reset()

	// BeforeReport and AfterReport are called around the moment at which a machine takes its report. before is the report
	// that it has replaced, and exited says that the command has exited in between.
	BeforeReport(m *machine.Machine, r *machine.Report)
	AfterReport(m *machine.Machine, before *machine.Report, exited bool)
	// GiveOrder turns the order run into the order that the machine gets. It changes nothing else.
	GiveOrder(m *machine.Machine, d *machine.Decision)
	// TakeVerdicts returns what the controller has to learn after a look.
	TakeVerdicts() []Verdict
	// IsIdle reports whether nothing is due, so that a look would find nothing unless a record or a report has changed.
	// A kind with a time limit of its own has to override it.
	IsIdle() bool

	// ConcernsOfGroup, ConcernOf and Errors say what is wrong, and what the group waits for (M9).
	ConcernsOfGroup() []Concern
	ConcernOf(m *machine.Machine) (c Concern, has bool)
	Errors() []Error
	// IsInOutage reports whether no machine could pass its check now, so that a failure says nothing about it (M4).
	IsInOutage() bool

	// RemembersRunOf reports whether the store shows that machines have run a spec, which may be nil.
	RemembersRunOf(spec *provisioning.NodeGroupSpec) bool
	// ReleaseNumber returns the number under which commands start now, and whether the store has it (M20).
	ReleaseNumber() (number int64, isStored bool)
	// IsBehind reports whether a machine has yet to restart for the wanted release.
	IsBehind(m *machine.Machine) bool
}

// Traits are the lasting properties of a kind, by which the shared rules go. A plain group has none.
type Traits struct {
	// IsCoupled says that the machines depend on each other, so they are in their own list, and none restarts on its own.
	IsCoupled bool
	// KeepsData says that the disks must outlast any accident.
	KeepsData bool
	// HasRounds says that a command starts only by an order, and that the kind judges its exits.
	HasRounds bool
	// StartsTogether says that all commands start and stop at once.
	StartsTogether bool
	// IsFinite says that the work comes to an end. A new program then begins a new run, and is not rolled out.
	IsFinite bool
}

// SetKind is called by the constructor of a kind.
func (v *View) SetKind(k Kind, t Traits) { v.Kind, v.Traits = k, t }

// Verdict is what the controller has to learn about a machine. AgentFailed has it replaced, and NodeLost ends it without a drain.
type Verdict struct {
	Machine *machine.Machine
	Kind    provisioning.ObservationKind
	Reason  string
}

// VerdictsOn gives some machines the same verdict.
func VerdictsOn(machines []*machine.Machine, kind provisioning.ObservationKind, reason string) (all []Verdict) {
	for _, m := range machines {
		all = append(all, Verdict{m, kind, reason})
	}
	return all
}

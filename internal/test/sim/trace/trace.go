// Package trace tests the library with random faults. It draws a configuration
// (provider, retry policy, order in which work ends) and a list of steps. It
// plays them with the real driver and executor and the fake provider in virtual
// time, and checks the guarantees after every pass. A trace is plain data, so
// it can be replayed and shrinks well. It prints in the language of scenario
// files.
package trace

import (
	"cmp"
	"fmt"
	"io"
	"strings"
	"time"

	"github.com/swactor/provisioning"
	"github.com/swactor/provisioning/fakebackend"
)

// Run is the run ID of every trace.
const Run provisioning.RunID = "trace"

// Order is the order in which work ends that is ready at the same time.
type Order uint8

// The orders.
const (
	OldestFirst Order = iota
	NewestFirst
	AnyOrder // random, from Config.Seed
	// AtOnce runs calls within Submit, so that results are delivered during the
	// pass.
	AtOnce
)

var orderNames = [...]string{"oldest-first", "newest-first", "any-order", "at-once"}

// String returns the name of the order.
func (o Order) String() string { return orderNames[o] }

// Config configures the world of a trace.
type Config struct {
	Class           fakebackend.Class
	Lag, Settle     time.Duration
	ManualBootstrap bool          // only steps and the tail report joins
	JoinAfter       time.Duration // otherwise: duration of a bootstrap
	Retry           provisioning.RetryPolicy
	GroupRetry      map[provisioning.NodeGroupID]provisioning.RetryPolicy
	MaxInFlight     int
	Drains          bool // ready nodes may finish their work
	Silent          bool // nobody reports a loss, so only lists show it
	FirstAttempt    provisioning.NodeAttemptID
	Order           Order
	Seed            uint64
	// PanickingHook makes the OnEvent hook panic after each event.
	PanickingHook bool
	// ManualDrive leaves passes to the steps Pass and Drive. Otherwise passes
	// follow every step until nothing is left to do.
	ManualDrive bool
	// FoldOnly, if not nil, folds delivered observations without a pass. It is
	// called for each observation. If nil, the next pass folds all observations
	// together.
	FoldOnly func(*provisioning.ClusterDriver, time.Time) error
	// FoldEach, if not nil, folds delivered observations one by one into a copy
	// of the state, except the last ones (their number is the third argument),
	// and calls the function after each. This checks states that a pass, or
	// FoldOnly with several observations, goes through without showing them.
	FoldEach func(*provisioning.ClusterDriver, time.Time, int, func(*provisioning.ClusterState) error) error
	// Journal is the journal of the driver. It may be nil.
	Journal io.Writer
}

// String returns the configuration in the language of scenario files, with a
// few additions.
func (c Config) String() string {
	var b strings.Builder
	fmt.Fprintf(&b, "config class=%v lag=%v settle=%v max-in-flight=%d %s", c.Class, c.Lag, c.Settle, c.MaxInFlight, policyWords(c.Retry))
	if c.ManualBootstrap {
		b.WriteString(" bootstrap=manual")
	}
	if c.ManualDrive {
		b.WriteString(" drive=manual")
	}
	if c.Drains {
		fmt.Fprintf(&b, " drain-timeout=%v", c.Retry.DrainTimeout)
	}
	if c.FoldOnly != nil {
		b.WriteString(" fold=alone")
	}
	b.WriteString(" orphans=destroyed")
	fmt.Fprintf(&b, " # join after %v, %v, seed %d, first attempt %d", c.JoinAfter, c.Order, c.Seed, c.FirstAttempt)
	if c.Silent {
		b.WriteString(", silent losses")
	}
	for _, group := range groupNames {
		if policy, ok := c.GroupRetry[group]; ok {
			fmt.Fprintf(&b, "; group %s: %s", group, policyWords(policy))
		}
	}
	return b.String()
}

func policyWords(p provisioning.RetryPolicy) string {
	return fmt.Sprintf("initial=%v max=%v max-restart=%v jitter=%v timeout=%v probe=%v ambiguous-timeout=%v endpoint-timeout=%v bootstrap-timeout=%v stable-after=%v cancel-limit=%d",
		p.InitialDelay, p.MaxDelay, cmp.Or(p.MaxRestartDelay, p.MaxDelay), p.Jitter, p.OperationTimeout, p.EndpointProbeInterval,
		cmp.Or(p.AmbiguousCreateTimeout, provisioning.DefaultAmbiguousCreateTimeout), p.EndpointTimeout, p.BootstrapTimeout, p.StableAfter, p.CancelLimit)
}

// Group is the part of a group that differs between shapes.
type Group struct {
	ID      provisioning.NodeGroupID
	Count   int
	Image   string
	Rollout provisioning.Rollout
	Health  provisioning.Health
	Market  Market
}

// BrokenImage is an image that never boots. The tail repairs it.
const BrokenImage = "broken"

// Shape returns a shape with these groups.
func Shape(generation uint64, groups ...Group) provisioning.ClusterShape {
	shape := provisioning.ClusterShape{RunID: Run, Generation: generation}
	for _, g := range groups {
		shape.Groups = append(shape.Groups, provisioning.NodeGroupSpec{
			GroupID: g.ID, Role: "worker", Provider: "fake", Count: g.Count, Shape: provisioning.NodeShape{Image: g.Image}, Rollout: g.Rollout,
			Health: g.Health, Capacity: g.Market.capacity(),
		})
	}
	shape.MaxSpendPerHour = spendingCap(groups)
	return shape
}

// Kind is what a step does.
type Kind uint8

// The kinds of steps, with the fields of Step that they use in brackets.
const (
	Update       Kind = iota // a new shape under the next generation [Groups]
	UpdateDuring             // a new shape, from within the next Submit [Groups]
	Resubmit                 // the current shape again
	Refused                  // an update that must be refused [Refusal, Groups]
	Script                   // outcomes of the next calls [Slot, Operation, Outcome, N]
	Release                  // the oldest hanging call returns [Slot, Operation, Outcome]
	Remove                   // a machine disappears without a report [Slot, or the next in the state]
	Kill                     // a machine dies without a report, and is still billed [Slot, or the next in the state]
	Leak                     // a machine appears that no slot remembers [Leaked, Slot]
	List                     // the machines are listed within D; every Nth is missing, or none if N is 0 [N, D]
	Event                    // an observation [Slot, or the next with a bootstrap; Event, Age, DeadSession, D]
	Redeliver                // the last N observations are delivered again [Slot, or the next that is busy; N]
	LoseReports              // the next N stream observations are lost [Slot, N]
	Due                      // time moves to the next due event plus D [D]
	Leap                     // time moves by D in one step [D]
	Through                  // time moves by D, with passes whenever something is due [D]
	Back                     // the driver's clock is set back by D [D]
	BreakPass                // the Nth next call from a pass to the executor panics [N]
	Trigger                  // a pass is queued without a reason
	Pause                    // Pause stops growth
	Resume                   // Resume ends the pause
	Replace                  // an operator replaces an attempt [Slot, or the next in the state]
	Retry                    // an operator ends the halts of all rollouts
	Work                     // N pieces of work run, and nothing is delivered [N]
	Pass                     // answers are delivered, and one pass runs
	Drive                    // passes run until nothing is left to do now
	Settle                   // ends a pause and hanging calls, and moves time until the cluster has converged
	Aim                      // an operation ends in a rare state [Cell, N]
)

// Kinds is the number of kinds.
const Kinds = int(Aim) + 1

// Refusal is the reason why an update must be refused.
type Refusal uint8

// The refusals.
const (
	OtherRun Refusal = iota
	LowerGeneration
	InvalidShape
	SameGeneration // with other content
	refusals
)

var refusalNames = [...]string{"another run", "a lower generation", "an invalid shape", "the same generation with other content"}

// Leaked says whose machine a Leak step adds.
type Leaked uint8

// The machines of a Leak step.
const (
	OfPastAttempt Leaked = iota
	OfAnotherRun
	WithoutKey
	leaks
)

// Step is one step of a trace. Its Kind says which fields it uses.
type Step struct {
	Kind      Kind
	Slot      provisioning.LogicalNodeID
	Operation provisioning.OperationKind
	Outcome   fakebackend.Outcome
	N         int
	D         time.Duration
	Groups    []Group
	Refusal   Refusal
	Leaked    Leaked
	Event     EventWord
	// Age selects the attempt of an event: 0 is the current one, 1 the one
	// before it, -1 a future one.
	Age         int
	DeadSession bool // use a session that never existed
	Cell        Cell
}

// EventWord is what an Event step reports.
type EventWord struct {
	Kind  provisioning.ObservationKind
	Stage provisioning.BootstrapStage // for BootstrapProgress
	Agent provisioning.SwactorID      // for SwactorJoined; empty: the right agent
	Exit  string                      // for NodeLost: the status with which the agent has exited
	Last  bool                        // an EndExpected comes first
	In    time.Duration               // for NodeSuspected: its tolerance; 0: that of the group
}

func (e EventWord) String() string {
	switch e.Kind {
	case provisioning.SwactorJoined:
		if e.Agent != "" {
			return "joined id=" + string(e.Agent)
		}
		return "joined"
	case provisioning.BootstrapClosed:
		return "closed"
	case provisioning.BootstrapFailed:
		return "failed"
	case provisioning.NodeLost:
		if e.Last {
			return "exited=" + e.Exit + " after its last job"
		} else if e.Exit != "" {
			return "exited=" + e.Exit
		}
		return "lost"
	case provisioning.EndExpected:
		return "expected"
	case provisioning.NodeUnproven:
		return "unproven"
	case provisioning.NodeProven:
		return "proven"
	case provisioning.AgentFailed:
		return "broken"
	case provisioning.NodeSuspected:
		if e.In != 0 {
			return "suspected for " + e.In.String()
		}
		return "suspected"
	case provisioning.NodeAlive:
		return "alive"
	case provisioning.RetireRequested:
		return "retired"
	case provisioning.LeaseEnds:
		return "ends"
	}
	return "stage=" + e.Stage.String()
}

var operationWords = [...]string{"none", "create", "lookup", "start", "converge", "cancel", "destroy", "drain"}

// String returns the step as a line of a scenario file, if the language has a
// command for it.
func (s Step) String() string {
	switch s.Kind {
	case Update:
		return rolloutWords(s.Groups) + "shape +1" + groupWords(s.Groups)
	case UpdateDuring:
		return rolloutWords(s.Groups) + "shape +1" + groupWords(s.Groups) + " # from within the next Submit"
	case Resubmit:
		return "shape +0 # the accepted one again"
	case Refused:
		return "reject shape" + groupWords(s.Groups) + " # " + refusalNames[s.Refusal]
	case Script:
		return fmt.Sprintf("script %s %s %v*%d", s.Slot, operationWords[s.Operation], s.Outcome, s.N)
	case Release:
		return fmt.Sprintf("release %s %s %v", s.Slot, operationWords[s.Operation], s.Outcome)
	case Remove:
		return "remove " + string(s.Slot)
	case Kill:
		return "kill " + string(s.Slot)
	case Leak:
		return [...]string{
			OfPastAttempt: fmt.Sprintf("stranger %s # of its first attempt that is over", s.Slot),
			OfAnotherRun:  fmt.Sprintf("stranger %s attempt=1 run=another", s.Slot),
			WithoutKey:    "stranger none",
		}[s.Leaked]
	case List:
		text := fmt.Sprintf("list slow=%v", s.D)
		if s.N > 0 {
			text += fmt.Sprintf(" # without 1 of %d machines", s.N)
		}
		return text
	case Event:
		text := fmt.Sprintf("event %s %v", s.Slot, s.Event)
		if s.Event.Kind == provisioning.LeaseEnds {
			text += fmt.Sprintf("=%v", s.D)
		}
		if s.Age != 0 {
			text += fmt.Sprintf(" # %d attempts ago", s.Age)
		}
		if s.DeadSession {
			text += " # of a dead session"
		}
		return text
	case Redeliver:
		return fmt.Sprintf("# the last %d observations of %s come again", s.N, s.Slot)
	case LoseReports:
		return fmt.Sprintf("# the next %d reports about %s are lost", s.N, s.Slot)
	case Due:
		return fmt.Sprintf("advance to the next due moment and %v", s.D)
	case Leap:
		return fmt.Sprintf("jump %v", s.D)
	case Through:
		return fmt.Sprintf("advance %v", s.D)
	case Back:
		return fmt.Sprintf("jump -%v", s.D)
	case BreakPass:
		return fmt.Sprintf("# the executor panics at call %d from here on", s.N)
	case Trigger:
		return "trigger"
	case Pause:
		return "pause"
	case Resume:
		return "resume"
	case Replace:
		return "replace " + string(s.Slot)
	case Retry:
		return "# retry every group"
	case Aim:
		return fmt.Sprintf("# aim at %v, in way %d", s.Cell, s.N)
	case Settle:
		return "# until the cluster has converged"
	case Work:
		return fmt.Sprintf("# %d pieces of work run", s.N)
	case Pass:
		return "pass"
	}
	return "drive"
}

func groupWords(groups []Group) string {
	var b strings.Builder
	for _, g := range groups {
		fmt.Fprintf(&b, " %s:%d@%s", g.ID, g.Count, g.Image)
	}
	return b.String()
}

// rolloutWords returns a line for each group.
func rolloutWords(groups []Group) string {
	var b strings.Builder
	for _, g := range groups {
		if r := g.Rollout; r != (provisioning.Rollout{}) {
			fmt.Fprintf(&b, "rollout %s unavailable=%d surge=%d min-ready=%ds halt-after=%d\n", g.ID, r.MaxUnavailable, r.Surge, r.MinReadySeconds, r.HaltAfter)
		}
		if g.Health != (provisioning.Health{}) || g.Market != (Market{}) {
			fmt.Fprintf(&b, "# %s: %+v %+v\n", g.ID, g.Health, g.Market)
		}
	}
	return b.String()
}

// Trace is a configuration and a list of steps. First is the initial desired
// state.
type Trace struct {
	Config Config
	First  []Group
	Steps  []Step
}

// String returns one line per step.
func (t Trace) String() string {
	var b strings.Builder
	fmt.Fprintf(&b, "%v\n%sshape 1%s\n", t.Config, rolloutWords(t.First), groupWords(t.First))
	for _, s := range t.Steps {
		fmt.Fprintln(&b, s)
	}
	return b.String()
}

// Events returns the number of events. An Aim counts four: it waits for an
// operation, scripts its end, changes the node, and ends the operation.
func (t Trace) Events() int {
	n := len(t.Steps)
	for _, s := range t.Steps {
		if s.Kind == Aim {
			n += 3
		}
	}
	return n
}

// Quiet returns the trace without its faults. Only the updates and the time
// remain.
func (t Trace) Quiet() Trace {
	quiet := Trace{Config: t.Config, First: t.First}
	for _, s := range t.Steps {
		if s.Kind == Update || s.Kind == Settle {
			quiet.Steps = append(quiet.Steps, s)
		}
	}
	return quiet
}

// GoString returns String, for tools that print drawn values.
func (t Trace) GoString() string { return "\n" + t.String() }

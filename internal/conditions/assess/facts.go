// Package assess derives the conditions of a cluster and its groups. All that shows or awaits a state reads them from here.
//
// [Derive] is the one function that decides, and it is pure. It takes [Facts], and a [Memory] that says when each group last
// advanced. An [Observer] collects the facts from a controller and its keeper, and holds the memory.
package assess

import (
	"time"

	"github.com/swactor/provisioning"
	"github.com/swactor/provisioning/condition"
	"github.com/swactor/provisioning/internal/core/seam"
	"github.com/swactor/provisioning/internal/core/tag"
	"github.com/swactor/provisioning/internal/core/wait"
	"github.com/swactor/provisioning/internal/supervise/membership"
)

type groupID = provisioning.NodeGroupID

// Intent is what the owner of a cluster wants. The shape does not say that, because keepers and scalers change its counts.
type Intent struct {
	Wants    []Want
	Deleting bool
	// Err says why the intent is not in force, and ErrLasts that another try will not help.
	Err      error
	ErrLasts bool
	// Forgotten has the machines of other runs that report under the name of the cluster, in the order of their runs.
	Forgotten []provisioning.ExternalKey
	// Managed selects what Manager.Wait promises beyond the command wait of provisiond:
	//
	//   - A program has to be steady once, so that a bad change which follows has something to fall back on.
	//   - A pause blocks all but a running task or a deletion, even if it holds no slot back yet.
	//   - A running task is not blocked by the groups that it needs.
	Managed bool
	// Quotas is shared with the other clusters of the manager. It is nil without one.
	Quotas *QuotaQueue
	// Hooks is nil unless the service has some.
	Hooks *Hooks
}

// Want is the intent for one group. A group that has been removed has only its ID.
type Want struct {
	ID             groupID
	Count          int // of the machines that have to be up
	Needs          []groupID
	Task, Sidecar  bool
	Elastic        bool // further machines come and go with its jobs
	Unsized        bool // its scaler has yet to see the queue
	ReportsProgram bool // its machines say which program they run
	LacksPhonehome bool // they can never get that program
}

// Facts is one look at a cluster.
type Facts struct {
	Intent
	Now    time.Time
	Status provisioning.Status // zero without a controller
	Groups []Group             // one for each Want
	// Activity is that of all slots in a deletion, including orphans. Otherwise it has only the orphans that a hook holds.
	Activity     Activity
	ListError    string
	ListErrorTag tag.Tag
}

// Group is one look at a group.
type Group struct {
	Want
	Findings
	Status   provisioning.GroupStatus
	Machines uint32 // a checksum of what its machines are to be
	Activity Activity

	ListFailure seam.ListFailure // read only for a manager
	Casualties  Casualties       // read only for a manager whose cluster is paused

	Presumption Presumption

	// QuotaMovedAt is when the queue last moved in which one of its slots waits, or zero; see quota.go.
	QuotaMovedAt time.Time
	quota        quota
}

// Findings is what a keeper knows about its group. Without a keeper, only Up and Down are set.
type Findings struct {
	Concerns []Concern // the most urgent first
	Up, Down int       // members that work, and members that start or are suspected
	Steps    []Step
	// Waits has the causes that no concern carries, such as those with a time limit.
	Waits []wait.Cause
	// Warning is a sentence for the message of the condition, or "". It has no effect on the state.
	Warning string
	// Busy says that a task runs, or that a change waits for the drains of another group. That may take any time.
	Busy bool
	// HasWorkingMember says that a member of a quorum passes its checks.
	HasWorkingMember bool
	// SwitchesOver says that a member which hands its data over may be the primary of a database.
	SwitchesOver bool
	// AwaitedTask is a task whose run has to end before a change of this group may go on, or "".
	AwaitedTask groupID

	Resizes         bool // the keeper has yet to put its count into the shape
	AwaitsTurn      bool // a gang lacks its slots, or a machine its turn for a new program; a pause holds both back
	RestsForBadSpec bool
	// AwaitsSuccessor says that a member of a quorum with switchover serves on although it has to leave. The controller no longer counts it.
	AwaitsSuccessor bool

	Program   membership.Rollout // zero while the store may be outdated
	HasProven bool               // some program has been steady
	Run       Run

	// WantedProgram and Updated are Program.Wanted and Program.Have, but are also set while the store may be outdated.
	// Progress is measured by these, or the resume after a restore would look like a deploy, and put off a stall.
	WantedProgram string
	Updated       int // machines with that program
}

// Concern is that of package members, with its reason.
type Concern struct {
	Node        provisioning.LogicalNodeID
	Text        string
	NeedsPerson bool
	Reason      condition.Reason
	// Wait is what the concern waits for, with the Text as its detail. It is nil if Findings.Waits has that cause. A concern that
	// needs a person has one only if the remedies of that row take the place of those of its Reason.
	Wait *wait.Reason
}

// Run is the present run of a task, as in members.Result.
type Run struct {
	Began          time.Time
	Done           int
	Over, Canceled bool
	Ended          bool // its machines are gone, or are kept for the next run
	Failure        string
}

// Activity is what the controller does with some slots.
type Activity struct {
	Steps       []Step
	HeldByPause bool
	HasBadSpec  bool
	HoldsDrain  bool // a tenant holds a drain, and has given no cause of its own

	// Trouble is a failure after which the service tries again. It has no Reason if it is only worth quoting.
	Trouble wait.Cause
	Refusal wait.Cause // a call that the provider refuses, and that no pause holds back
	Wait    wait.Cause // the worst one that is neither a failure nor a pause

	LongestDrain Drain // zero if no drain is counting down
}

// Drain is the wait for a machine to finish its work.
type Drain struct {
	Node   provisioning.LogicalNodeID
	EndsAt time.Time // a job that goes on, or an outage, can put it off
}

// Step is work on a machine that is under way, and either has a time limit of its own or is a hand-over.
type Step struct {
	Kind    StepKind
	Node    provisioning.LogicalNodeID
	Attempt provisioning.NodeAttemptID
	Try     int64 // changes when the same machine repeats the step
}

// StepKind says what a step does.
type StepKind uint8

// The kinds of steps.
const (
	BootStep StepKind = iota
	SetupStep
	CopyStep
	SteadyStep
	MinReadyStep
	StopStep
	HandoverStep
	UploadStep
	DrainStep
	ToleranceStep
)

// group returns nil if the intent lacks the group.
func (f *Facts) group(id groupID) *Group {
	for i := range f.Groups {
		if f.Groups[i].ID == id {
			return &f.Groups[i]
		}
	}
	return nil
}

// isInForce is false until a pass has seen the shape. Before that, the counts are those of the last shape, whose machines may all be up.
func (f *Facts) isInForce() bool {
	return f.Err == nil && f.Status.Running && f.Status.Observed >= f.Status.Generation
}

func (g *Group) machinesUp() int { return min(g.Status.Ready, g.Status.Up) }

// surplus counts the machines that have yet to be given back.
func (g *Group) surplus() int {
	if g.Elastic {
		return 0
	}
	return max(0, g.Status.Billed-g.Status.Kept-g.Count)
}

// isOff reports whether no machine is up, and none is wanted.
func (g *Group) isOff() bool { return g.Up == 0 && g.Count == 0 && !g.Elastic }

func (g *Group) hasRun() bool { return g.Task && g.Count > 0 }

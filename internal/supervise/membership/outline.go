// This file has what a keeper tells the status page about a group.

package membership

import (
	"time"

	"github.com/swactor/provisioning"
)

// MaxNamed is the size of the largest group whose members a page names. A longer list is no longer read at a glance.
const MaxNamed = 16

// Outline says what a group is for, and how it is doing as a whole. It is a part of status.json, so its JSON form only
// gains fields. None of them changes with time alone.
type Outline struct {
	Membership string                     `json:"membership,omitempty"` // "quorum", "gang" or ""
	Sidecar    bool                       `json:"sidecar,omitempty"`
	Needs      []provisioning.NodeGroupID `json:"needs,omitempty"` // in order, without the group itself
	NeededBy   []provisioning.NodeGroupID `json:"neededBy,omitempty"`
	WaitsFor   provisioning.NodeGroupID   `json:"waitsFor,omitempty"` // a needed group that has no member up
	Majority   *Majority                  `json:"majority,omitempty"` // of a quorum that has or wants members
	Rest       *Rest                      `json:"rest,omitempty"`     // of a gang that has given its machines back
	Task       *Task                      `json:"task,omitempty"`
	Program    *Rollout                   `json:"program,omitempty"`

	// Conditions has the members about which the keeper knows more than their records say. It is nil in a group with more
	// than MaxNamed machines.
	Conditions map[provisioning.LogicalNodeID]Condition `json:"-"`
	// Phases has the members that do something besides booting or running their command, with the same limit.
	Phases map[provisioning.LogicalNodeID]Phase `json:"-"`
	// Briefs has the concerns of members that quote a long output, with only the end of that output.
	Briefs map[provisioning.LogicalNodeID]string `json:"-"`
	// MayStay has the members whose requested drain members.Retry would take back.
	MayStay []provisioning.LogicalNodeID `json:"-"`
	// Warnings has sentences about what does not keep the group from working, such as a slow setup.
	Warnings []string `json:"-"`
}

// Majority counts the members of a quorum.
type Majority struct {
	State MajorityState `json:"state"`
	Up    int           `json:"up"`
	Size  int           `json:"size"`
	Least int           `json:"least"` // members that make a majority
	// Switchover says that a member gets a successor before it leaves, so that even a quorum of one can replace it.
	Switchover bool `json:"switchover,omitzero"`
}

// MajorityState says whether a quorum can work.
type MajorityState string

// The states of a majority.
const (
	Founding MajorityState = "founding" // no member has been up yet
	Held     MajorityState = "held"
	// Doubtful is a quorum in which most of the remaining members are up, but not most of the slots. Only the database
	// knows whether it still counts the members that are gone.
	Doubtful MajorityState = "doubtful"
	Lost     MajorityState = "lost"
)

// Rest is a time in which a gang rents nothing.
type Rest struct {
	Reason     string    `json:"reason"` // follows "because"
	Until      time.Time `json:"until"`
	AwaitsNeed bool      `json:"awaitsNeed,omitempty"` // it also lasts until the needed groups are up
	Machines   int       `json:"-"`                    // that the gang rents afterwards
}

// Task is the present run of a task. Most of its fields are those of members.Result.
type Task struct {
	State    TaskState `json:"state"`
	Count    int       `json:"count"`
	Began    time.Time `json:"began,omitzero"`
	Done     int       `json:"done"`
	Failures int       `json:"failures,omitempty"`
	Excused  int       `json:"excused,omitempty"`
	Canceled bool      `json:"canceled,omitempty"`
	Failure  string    `json:"failure,omitempty"`
	Ended    bool      `json:"ended,omitempty"` // its machines are gone
	// IdleUntil is set while they are kept for the next run.
	IdleUntil time.Time `json:"idleUntil,omitzero"`
	Uploads   bool      `json:"uploads,omitempty"` // a machine delivers its outputs, and no command runs
	Reuses    bool      `json:"-"`                 // the next run would get the present machines
}

// TaskState is the state of a run. Its result is known before its machines are gone.
type TaskState string

// The states of a task.
const (
	TaskWaits     TaskState = "waiting" // none of its commands is known to run, or to deliver its outputs
	TaskRuns      TaskState = "running"
	TaskSucceeded TaskState = "succeeded"
	TaskFailed    TaskState = "failed"
)

// Condition is what the keeper has last learned about a member.
type Condition string

// The conditions of a member.
const (
	Off     Condition = "off"     // the provider lists its machine as dead, or its script has ended
	Silent  Condition = "silent"  // it has worked, and no longer reports
	Failing Condition = "failing" // its command runs, and fails the health check
	Exited  Condition = "exited"  // its command has exited, and has not started again
	Waiting Condition = "waiting" // its command may not start yet
	Running Condition = "running" // only in a task
	Done    Condition = "done"    // likewise
)

// Phase is what a machine does before or after its command, in words for a person.
type Phase string

// The phases.
const (
	InstallsFiles  Phase = "installing files"
	InSetup        Phase = "in its setup"
	UploadsOutputs Phase = "uploading its outputs"
)

// Package condition says how a cluster or a group is doing, and what a person can do about it.
//
// A manager of package clusters has a [Condition] for each cluster and each group. Its Wait, the status page, the metrics and
// provisiond all read the same conditions. docs/conditions.md lists the reasons and their remedies.
package condition

import (
	"time"

	"github.com/swactor/provisioning"
)

// State says whether waiting makes sense.
type State string

// The states, from the best to the worst.
const (
	// Ready means that a group matches its spec, and that its commands are up. A task is ready once it has ended, even if it has failed.
	Ready State = "ready"
	// Progressing means that the service is working on it.
	Progressing State = "progressing"
	// Stalled means that the service keeps trying, but that nothing has advanced for ten minutes. A step with a time limit of
	// its own, such as a boot or a drain, counts as an advance for as long as it runs, unless it repeats a step that has failed.
	// A manager also calls a group stalled once its lists of machines or the commits to its store have failed for ten minutes.
	Stalled State = "stalled"
	// Blocked means that only a person can go on.
	Blocked State = "blocked"
)

// Reason is a stable word for the cause of a state, such as [ProviderRefuses] or [TaskFailed]. Later releases may add reasons.
type Reason string

// Condition is how a group or a whole cluster is doing. A cluster has the condition of its worst group, unless it has worse trouble itself.
type Condition struct {
	State  State  `json:"state"`
	Reason Reason `json:"reason"`
	// Message is for a person, and later releases may word it differently. It may quote a provider or the output of a health check.
	Message string `json:"message,omitempty"`
	// Since is when this process first saw the present State.
	Since time.Time `json:"since"`
	// Group and Node say where the cause is, and so where to apply a remedy. For workers that wait for their head, Group is
	// the head. Each is empty if the cause is not in a single group or slot.
	Group provisioning.NodeGroupID   `json:"group,omitempty"`
	Node  provisioning.LogicalNodeID `json:"node,omitempty"`
	// Remedies are in the order in which to try them. A condition that is Progressing has none.
	Remedies []Remedy `json:"remedies,omitempty"`
	// Losses has an entry for each group that has lost a machine unexpectedly. A group whose machines keep dying is Ready after
	// each repair, so only these counts show that. A manager and provisiond set them in the condition of a whole cluster.
	Losses []Losses `json:"losses,omitempty"`
}

// Losses counts the machines of a group that were ready, and then failed, vanished or fell silent for good. It leaves out
// interruptible machines, those that were replaced on purpose, and those whose end was announced, as by [provisioning.EndExpected].
type Losses struct {
	Group provisioning.NodeGroupID `json:"group"`
	// Lost counts from the start of this process.
	Lost uint64 `json:"lost"`
	// Desired is the number of machines that the group is to have, for comparison.
	Desired int `json:"desired"`
}

// Remedy is something that a person can do.
type Remedy struct {
	// Action is a stable word, such as "EndPause".
	Action string `json:"action"`
	// Text is an instruction for a person.
	Text string `json:"text"`
	// Func names the function to call, such as "Controller.Resume". It is empty if the work is done elsewhere, as at the provider.
	Func string `json:"-"`
	// Erases says that data is lost. Such a remedy is a last resort, for when those before it cannot be carried out.
	Erases bool `json:"erases,omitempty"`
}

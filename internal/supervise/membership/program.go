// This file has what provisiond and the status page need to know about the program of a group.

package membership

import (
	"time"

	"github.com/swactor/provisioning"
)

// Rollout says which program runs where. A release is the digest of a command with its variables and files, and a number
// that changes with each restart or run.
type Rollout struct {
	Wanted  string `json:"wanted"` // a release
	Have    int    `json:"have"`   // the machines that have started it
	Of      int    `json:"of"`
	Pending bool   `json:"pending,omitempty"` // a change has yet to be steady on all machines
	Failed  bool   `json:"failed,omitempty"`
	// DeployedAt is when it became the wanted one, or zero if that is unknown.
	DeployedAt time.Time `json:"deployedAt,omitzero"`
	// FailsOn has the machines on which the program is known not to work, but at most MaxNamed.
	FailsOn []provisioning.LogicalNodeID `json:"failsOn,omitempty"`
	// Runs has the release of each machine that has reported one, or "boot" for the command in its spec. It is nil in a
	// group with more than MaxNamed machines.
	Runs map[provisioning.LogicalNodeID]string `json:"runs,omitempty"`
}

// Package remedies adds the commands and keys of provisiond to the messages of the library. The library says in plain
// words what helps, such as "until the cluster is resumed", and only provisiond knows how its operator does that.
//
// It has only the sentences that the log, the status and a plan share.
package remedies

import (
	"fmt"

	"github.com/swactor/provisioning"
	"github.com/swactor/provisioning/internal/core/tag"
)

// The remedies that name no group.
const (
	Pause = "provisiond resume ends the pause"
	// Claim is for a service whose machines do not report to it, and may be those of another.
	Claim = "provisiond resume -force claims the machines, so make sure first that no other service has them"
	Kept  = "provisiond drain SLOT gives a kept machine back early"
	// SlowBoot is for a boot that has timed out.
	SlowBoot = "bootTimeout sets how long a new machine may take to get ready"
	// Shortage is for a halt that ends by itself.
	Shortage = "the group goes back to the spec that has worked, and provisiond status says when the new one is tried again"
	// NewCredentials is for a teardown, during which no reload reads them again.
	NewCredentials = "If you change the credentials, stop provisiond, and run provisiond teardown again"
	// EndDrain is for a drain that others wait for.
	EndDrain = "provisiond drain -force SLOT ends a drain at once, which kills the work on that machine"
)

// Halt is for a rollout that has halted.
func Halt(group provisioning.NodeGroupID) string {
	return fmt.Sprintf("correct the file and reload it, raise rollout.haltAfter, or run provisiond retry %s", group)
}

// ForEvent returns what the operator can do about an event, or "". group is the status of the group of the event.
func ForEvent(e provisioning.Event, group provisioning.GroupStatus) string {
	switch e.Kind {
	case provisioning.EventPaused:
		return Pause
	case provisioning.EventRolloutHalted:
		if !group.ResumesAt.IsZero() {
			return Shortage
		}
		return Halt(e.Group)
	case provisioning.EventChecksIgnored:
		return "health.toleranceSeconds sets the tolerance"
	case provisioning.EventDrainExpired:
		return "drainTimeout sets the limit of a fixed group, and jobs.maxJobTime that of any other"
	case provisioning.EventKept:
		return Kept
	}
	if e.Tag == tag.BootTimeout {
		return SlowBoot
	}
	return ""
}

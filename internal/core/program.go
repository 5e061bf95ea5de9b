// This file names what the status page and the metrics ask a keeper about the commands of its group.

package core

import (
	"time"

	"github.com/swactor/provisioning"
	"github.com/swactor/provisioning/internal/core/seam"
)

// Supervisor is the tenant of a keeper of package members. Its methods are safe for concurrent use, and the caller owns their results.
type Supervisor interface {
	// Events returns the latest deploys of the group, followed by the latest failures and recoveries of its commands. Each
	// part has the oldest first. They outlast a reload, but not the process.
	Events() []CommandEvent
	// Ailments returns the members whose command does not work.
	Ailments() seam.Ailments
	// WatchAilments has the keeper call changed whenever a member of any of its groups begins or ceases to work. changed
	// must not block or call the keeper. It replaces the function that the same watcher has passed before.
	WatchAilments(watcher any, changed func())
}

// CommandEvent says that a deploy has begun, ended or failed, or that the command of a machine has failed or recovered.
type CommandEvent struct {
	At        time.Time
	Text      string // a sentence without a final stop
	IsFailure bool
	Node      provisioning.LogicalNodeID // empty for a deploy
	Repeats   int                        // counts the further events that this one stands for
}

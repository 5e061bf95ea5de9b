// This file names what the status page asks a keeper about the commands of its group.

package core

import (
	"time"

	"github.com/swactor/provisioning"
)

// Supervisor is the tenant of a keeper of package members. Its methods are safe for concurrent use, and the caller owns their results.
type Supervisor interface {
	// DeployEvents returns the latest ones of the group, the oldest first. They outlast a reload, but not the process.
	DeployEvents() []DeployEvent
	// Unwell returns the members whose command does not work, although no list calls them suspected.
	Unwell() []provisioning.LogicalNodeID
}

// DeployEvent says that a deploy has begun, ended or failed.
type DeployEvent struct {
	At        time.Time
	Text      string // a sentence without a final stop
	IsFailure bool
}

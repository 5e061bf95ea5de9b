// This file has what a keeper knows about a machine that does not work.

package seam

import "time"

// Ailment says that the command of a machine does not work, whatever the record of its node says.
type Ailment struct {
	Attempt uint64
	// Fails is false while the command is only about to work, as when it waits for its first start or restarts for a deploy.
	Fails bool
	// Lasted is the time since the machine was last known to work, or else since this process first saw it.
	Lasted time.Duration
	// Text is a sentence for a person, which may quote the output of a health check.
	Text string
}

// Ailments has those of some machines, by the names of their slots.
type Ailments map[string]Ailment

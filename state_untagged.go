// This file reads what the releases before format 6 have written: records, journals and the JSON of a
// state. Their texts have no MessageTag, so it is derived here, when they are read.
//
// No other code may recognize one of our messages by its text. The strings in this file are what those
// releases have written. They never change, even if the messages are reworded.

package provisioning

import (
	"strings"

	"github.com/swactor/provisioning/internal/core/tag"
)

// tagOfOldError returns the tag of the last error of a node, or of the Message of a Completion.
func tagOfOldError(text string) MessageTag {
	gotNoTurn := strings.Contains(text, "provisioning: given up in the queue of the rate limiter")
	wasStopped := strings.Contains(text, "interrupted by a stop: ") || strings.HasSuffix(text, "the executor was closed")
	switch ofFailure := tagOfOldFailure(text); {
	case strings.HasPrefix(text, "no endpoint yet: "):
		return tag.NoAddressYet
	case strings.HasPrefix(text, "no join yet: "):
		return tag.NoJoinYet
	case ofFailure != tag.None: // The failure of an attempt is also its last error.
		return ofFailure
	case gotNoTurn && wasStopped:
		return tag.StoppedInLine
	case gotNoTurn:
		return tag.NoTurn
	case wasStopped:
		return tag.Stopped
	case strings.Contains(text, "it is kept until its provider answers, because the fault may be in the service's own network"):
		return tag.SeemsOffline
	}
	return tag.None
}

// tagOfOldLoss returns the tag of the reason of a loss or a suspicion.
func tagOfOldLoss(text string) MessageTag {
	switch {
	case text == "the provider lists it as dead":
		return tag.ListedDead
	case strings.HasPrefix(text, "the job system lists the agent as "):
		return tag.ListedAsUnfit
	}
	return tag.None
}

// tagOfOldFailure returns the tag of the reason for which an attempt has failed, or a rollout has halted.
func tagOfOldFailure(text string) MessageTag {
	switch loss, isLoss := strings.CutPrefix(text, "the node was lost: "); {
	case isLoss:
		return tagOfOldLoss(loss)
	case strings.HasPrefix(text, "the bootstrap did not finish in time"):
		return tag.BootTimeout
	case text == "no machine with the new spec could be had for five minutes":
		return tag.Shortage
	}
	return tag.None
}

// tagOfOldHold returns the tag of the hold of a drain.
func tagOfOldHold(text string) MessageTag {
	_, why, _ := strings.Cut(text, "provisioning: the drain is held: ")
	switch {
	case strings.HasSuffix(text, "its proxies have yet to take it out of their lists"):
		return tag.AwaitsProxies
	case text == "it may have data, and its group has yet to agree":
		return tag.DataUnasked
	case why == "its group has data, and is not done with the machine yet":
		return tag.DataTenantBusy
	case strings.HasPrefix(why, "its group has data, and is missing from the desired state;"):
		return tag.DataRetained
	case strings.HasPrefix(why, "its group has data, and is missing from the desired state or has a count of 0;"):
		return tag.DataHeldAtZero
	case strings.HasPrefix(why, "it may have data, and its group is missing or no longer configured to have any;"):
		return tag.DataFlagged
	case strings.HasPrefix(why, "what held it is no longer configured;"):
		return tag.TenantGone
	}
	return tag.None
}

// addOldTags fills in the tags of a document that has none.
func (d *stateDocument) addOldTags() {
	for i := range d.Nodes {
		m := &d.Nodes[i]
		m.Retry.LastErrorTag = tagOfOldError(m.Retry.LastError)
		m.Record.FailedTag = tagOfOldFailure(m.Record.FailedReason)
		m.Record.LossTag = tagOfOldLoss(m.Record.Loss.Reason)
		m.Record.Leaving.HeldTag = tagOfOldHold(m.Record.Leaving.Held)
	}
	for i := range d.Rollouts {
		d.Rollouts[i].Tag = tagOfOldFailure(d.Rollouts[i].Reason)
	}
}

// addOldTag fills in the tag of a completion from a journal that has none.
func (c *Completion) addOldTag() {
	switch {
	case c.Held != "":
		c.Tag = tagOfOldHold(c.Held)
	case c.Class != ClassNone:
		c.Tag = tagOfOldError(c.Message)
	}
}

// This file finds the slots whose machines fail one after the other.
//
// The state of a slot does not show that. If its agent crashes after five minutes, and a boot takes one, the
// slot is ready most of the time, while it rents ten machines an hour and finishes no long job.

package status

import (
	"fmt"

	"github.com/swactor/provisioning"
)

// minCrashes is the shortest loop. A single failure is routine in a large fleet.
const minCrashes = 2

// crashLoop returns how many machines of a slot have failed in a row, or 0 if that is no loop. The loop is over once
// a machine has worked for [provisioning.DefaultStableAfter], which is also when its delays begin anew by default.
func crashLoop(e *provisioning.Explanation, nodes nodeSource) int {
	if e.LastFailure() == "" || e.Held { // this spares most slots the copy of their node
		return 0
	}
	n, ok := nodes.Node(e.Node)
	r := &n.Record
	isStable := !r.ReadyAt.IsZero() && r.FailedAt.IsZero() && !r.Unproven && e.Now.Sub(r.ReadyAt) >= provisioning.DefaultStableAfter
	if !ok || n.Attempt != e.Attempt || n.Retry.FailedMachines < minCrashes || isStable {
		return 0
	}
	return int(n.Retry.FailedMachines)
}

// crashConcerns names the slots in a crash loop that look well at the moment. The others have a concern of their own.
func crashConcerns(slots []provisioning.Explanation, nodes nodeSource) []concern {
	var c concern
	for i := range slots {
		e := &slots[i]
		if e.LastFailure() == "" || !isCalm(e) && urgencyOf(e) > 0 {
			continue
		}
		crashes := crashLoop(e, nodes)
		if crashes == 0 {
			continue
		}
		if c.Slots++; c.Slots == 1 {
			c.Urgency, c.Node = 1, e.Node
			c.Text = cut(fmt.Sprintf("%s is in a crash loop: its last %d machines have failed: %s", e.Node, crashes, e.LastFailure()))
		}
	}
	if c.Slots == 0 {
		return nil
	}
	if c.Slots > 1 {
		c.Text = fmt.Sprintf("%d slots have machines that keep failing. %s", c.Slots, c.Text)
	}
	return []concern{c}
}

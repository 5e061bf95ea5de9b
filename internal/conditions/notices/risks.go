// This file warns of what holds nothing back yet: a crash loop, a spend above the cap, and members whose spec nobody knows.

package notices

import (
	"fmt"
	"strings"

	"github.com/swactor/provisioning"
	"github.com/swactor/provisioning/condition"
	"github.com/swactor/provisioning/internal/conditions/reasons"
	"github.com/swactor/provisioning/internal/core/lifecycle"
)

// minCrashes is the shortest loop. A single failure is routine in a large fleet.
const minCrashes = 2

// CrashLoop returns how many machines of a slot have failed in a row, or 0 if that is no loop. The loop is over once
// a machine has worked for [provisioning.DefaultStableAfter], which by default also resets the backoff of its slot.
//
// The state of a slot does not show that. If its agent crashes after five minutes, and a boot takes one, the
// slot is ready most of the time, while it rents ten machines an hour and finishes no long job.
func CrashLoop(e *explanation, nodes Nodes) int {
	if e.LastFailure() == "" || e.Held { // this spares most slots the copy of their node
		return 0
	}
	record, ok := nodes.Node(e.Node)
	n := lifecycle.FromRecord(&record)
	isStable := !n.ReadyAt.IsZero() && !n.HasFailed() && !n.Unproven && e.Now.Sub(n.ReadyAt) >= provisioning.DefaultStableAfter
	if !ok || record.Attempt != e.Attempt || n.Failure.Machines < minCrashes || isStable {
		return 0
	}
	return n.Failure.Machines
}

// crashLines names the slots in a crash loop that look well at the moment. The others have a line of their own.
func (f *Facts) crashLines() []Line {
	var c Line
	for i := range f.Slots {
		e := &f.Slots[i]
		crashes := CrashLoop(e, f.Nodes)
		if crashes == 0 {
			continue
		}
		if _, urgency := troubleOf(e); urgency > InProgress && !IsCalm(e) {
			continue
		}
		c.Slots++
		if c.Slots == 1 {
			c = Line{Urgency: Amber, Slots: 1, Group: e.Group, Node: e.Node}.offering(reasons.ReadLogs)
			c.Text = Cut(fmt.Sprintf("%s is in a crash loop: its last %d machines have failed: %s", e.Node, crashes, e.LastFailure()))
		}
	}
	if c.Slots == 0 {
		return nil
	}
	if c.Slots > 1 {
		c.Text = fmt.Sprintf("%d slots have machines that keep failing. %s", c.Slots, c.Text)
	}
	return []Line{c}
}

// spendLines warns of a cap that has been lowered. That takes no machine away, so no slot waits until one has left.
func (f *Facts) spendLines() []Line {
	s := &f.Status
	if s.MaxSpendPerHour == 0 || s.SpendPerHour <= s.MaxSpendPerHour {
		return nil
	}
	const text = "The machines cost %v an hour, which is above the spending cap of %v. They stay, but one that leaves may get no successor"
	return []Line{lineOf(Amber, "", text, s.SpendPerHour, s.MaxSpendPerHour).offering(reasons.RaiseCap)}
}

// presumedLines names the members whose spec nobody knows. That is no fault, so it leaves the badge alone.
func (f *Facts) presumedLines() (all []Line) {
	for group := range ByGroup(f.Slots) {
		var names []string
		for i := range group {
			if e := &group[i]; e.Stateful && e.Ready && f.IsAdopted(e.Node) {
				names = append(names, string(e.Node))
			}
		}
		if names != nil {
			line := lineOf(InProgress, group[0].Group, "These members were taken back after the store had forgotten them, so their image and settings "+
				"are only presumed: %s. Replace any that has an older image", strings.Join(names, ", "))
			line.Node = provisioning.LogicalNodeID(names[0])
			all = append(all, line.standingFor(condition.Presumed, ""))
		}
	}
	return all
}

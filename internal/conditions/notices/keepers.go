// This file turns what the keeper of package members says about its groups into lines. They are not cut, because they end with
// what to do.

package notices

import (
	"cmp"
	"fmt"

	"github.com/swactor/provisioning"
	"github.com/swactor/provisioning/condition"
	"github.com/swactor/provisioning/internal/conditions/assess"
	"github.com/swactor/provisioning/internal/conditions/reasons"
	"github.com/swactor/provisioning/internal/supervise/membership"
)

// MaxMembers is how many members of one group have a line of their own. All workers may be down together.
const MaxMembers = 5

// Keeper is what a keeper says about one group.
type Keeper struct {
	Concerns []assess.Concern                    // the most urgent first
	Failing  map[provisioning.LogicalNodeID]bool // has the members whose commands should work, and do not
	Outline  membership.Outline
}

// keeperLines puts a lost majority before all else, whatever the name of its group.
func (f *Facts) keeperLines() []Line {
	var outages, others []Line
	for _, g := range f.Status.Groups {
		k, named := f.Keepers[g.Group], 0
		rest := Line{Group: g.Group}
		for _, c := range k.Concerns {
			switch line := f.lineOfConcern(g, c); {
			case c.Node == "" && c.NeedsPerson && len(k.Failing) > 0:
				outages = append(outages, line)
			case c.Node == "":
				others = append(others, line)
			case named < MaxMembers:
				others = append(others, line)
				named++
			default:
				rest.Urgency = max(rest.Urgency, line.Urgency)
				rest.Slots++
			}
		}
		for _, text := range k.Outline.Warnings {
			others = append(others, Line{Group: g.Group, Text: text})
		}
		if rest.Slots > 0 {
			rest.Text = fmt.Sprintf("Further machines of %s that are not up, or wait to leave: %d", g.Group, rest.Slots)
			others = append(others, rest)
		}
		if task := k.Outline.Task; task != nil && isTriedAgain(task) {
			others = append(others, lineOf(Amber, g.Group, "The task %s has failed in %d of its tries, and goes on", g.Group, task.Failures).offering(reasons.ReadLogs))
		}
	}
	return append(outages, others...)
}

// lineOfConcern makes a call for a person red at once, even if the condition first allows for an election. Its remedies come with
// the condition.
func (f *Facts) lineOfConcern(g provisioning.GroupStatus, c assess.Concern) Line {
	k := f.Keepers[g.Group]
	line := Line{Group: g.Group, Node: c.Node, Text: c.Text, Brief: k.Outline.Briefs[c.Node]}
	switch goes := g.Desired == 0 && g.Billed > 0 && !g.Retained; {
	case c.NeedsPerson:
		line.Urgency = Red
		line.cause = cmp.Or(c.Reason, condition.NoProgress)
	case k.Failing[c.Node]:
		line.Urgency = Amber
	case goes && c.Node == "":
		return line.offering(reasons.EndDrain)
	}
	return line
}

// isTriedAgain reports whether a command of a run has failed, and the run can still succeed.
func isTriedAgain(t *membership.Task) bool {
	isUnderWay := t.State == membership.TaskWaits || t.State == membership.TaskRuns
	return isUnderWay && t.Failures > 0 && t.Failure == "" && !t.Canceled
}

// endLines returns the drains that a job system holds up. In a teardown, which shows no other concern of a keeper, it adds the
// groups that wait for each other. All of that is work in progress.
func (f *Facts) endLines() (all []Line) {
	if s := &f.Status; s.TearingDown && s.Billed > 0 {
		all = append(all, lineOf(InProgress, "", "Machines that the teardown has yet to give back: %d", s.Billed).offering(reasons.EndDrain))
	}
	for _, g := range f.Status.Groups {
		if why := f.Scalers[g.Group].HeldUp; why != "" {
			line := Line{Group: g.Group, Text: why}
			if g.Desired == 0 && g.Billed > 0 && !f.Status.TearingDown { // a teardown offers it once
				line = line.offering(reasons.EndDrain)
			}
			all = append(all, line)
		}
		if f.Status.TearingDown {
			for _, c := range f.Keepers[g.Group].Concerns {
				all = append(all, Line{Group: g.Group, Text: c.Text})
			}
		}
	}
	return all
}

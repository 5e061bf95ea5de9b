// This file warns of a change that takes down the last machine of a group that works.

package fleet

import (
	"fmt"
	"maps"
	"slices"
	"strings"

	"github.com/swactor/provisioning"
	"github.com/swactor/provisioning/cmd/provisiond/internal/config"
	"github.com/swactor/provisioning/internal/core"
	"github.com/swactor/provisioning/members"
)

// SeeHealth lets the plan know which machines work. The store cannot say that, so it takes the controller that runs.
func (c *Candidate) SeeHealth(running *provisioning.Controller) {
	c.working = make(map[provisioning.NodeGroupID][]members.Member)
	c.releases = make(map[provisioning.LogicalNodeID]string)
	for _, g := range c.File.Groups {
		id := g.Spec.GroupID
		c.working[id] = slices.DeleteFunc(members.List(running, id), func(m members.Member) bool { return m.State != members.Up })
		if keeper, has := core.As[core.Members](running.Tenant(id)); has {
			if program := keeper.Outline(running).Program; program != nil {
				maps.Copy(c.releases, program.Runs)
			}
		}
	}
}

// describeOutages leaves out tasks, queues and gangs, which are not meant to serve through a change.
func (c *Candidate) describeOutages(was *config.File) string {
	var text strings.Builder
	for _, g := range c.File.Groups {
		id, count := g.Spec.GroupID, g.Spec.Count
		serves := g.Task() == nil && g.Jobs == nil && g.Membership() != members.Gang
		if !serves || count == 0 || len(c.working[id]) == 0 {
			continue
		}
		stay := slices.DeleteFunc(slices.Clone(c.working[id]), func(m members.Member) bool { return m.Index >= count })
		switch program := c.programPlan(was, g); {
		case len(stay) == 0 && g.Membership() != members.Quorum: // which holds such a change back
			fmt.Fprintf(&text, "%s: a count of %d gives back every machine that works, because the highest slots go. The group is then down until %s or another that stays is up.\n",
				id, count, provisioning.NewLogicalNodeID(id, 0))
		case len(stay) != 1 || program == nil:
		case strings.HasPrefix(c.releases[stay[0].Key.Node], program.Is+"."): // an undo leaves that machine alone
		case program.Restarts > 1: // describePrograms speaks of a single machine
			fmt.Fprintf(&text, "%s: only %s works, so the group is down if that restarts before another machine is up.\n", id, stay[0].Key.Node)
		}
	}
	return text.String()
}

// This file tells a program what is wrong with a group, and what it waits for (M9).

package members

import (
	"slices"

	"github.com/swactor/provisioning"
	"github.com/swactor/provisioning/members/internal/group"
)

// Concern is something that keeps a group from working as it should.
type Concern struct {
	// Node is the member that it is about, or empty if it is about the whole group.
	Node provisioning.LogicalNodeID
	// Text is for a person, and has no final stop. It may quote the output of a command, without the secrets of
	// [Keeper.SetSecrets]. Later releases may word it differently.
	Text string
	// NeedsPerson says that the service cannot end it, as when the machines of a quorum are switched off.
	NeedsPerson bool
}

// Concerns returns those of a group, the most urgent first. A lost majority comes before all others. The result is empty
// if all is well, or if no [Keeper] serves the group. It is safe for concurrent use, and the caller owns the result.
//
// For a member of a quorum, the text also says whether and when it is replaced. That overrules the times of the
// controller, which knows nothing of a majority.
func Concerns(c *provisioning.Controller, group provisioning.NodeGroupID) []Concern {
	t, kept := tenantOf(c, group)
	if !kept {
		return nil
	}
	t.keeper.mu.Lock()
	defer t.keeper.mu.Unlock()
	return t.describer.concerns()
}

// describer says how a group is doing: to a program, to package assess and to the status page.
type describer struct {
	*base
	drains    *drains
	roster    *roster
	relations *relations
	deploys   *deploys
	sizer     *sizer
	runs      *runs
}

func (ds *describer) concerns() (all []Concern) {
	for _, found := range ds.findConcerns() {
		all = append(all, exportConcern(found))
	}
	return all
}

func (ds *describer) findConcerns() []group.Concern {
	if !ds.IsServed {
		return nil
	}
	all := slices.Concat(ds.GroupConcerns(), ds.MemberConcerns(), ds.deploys.strayConcerns())
	for _, e := range ds.AllErrors() {
		all = append(all, e.Concern)
	}
	all = ds.Kind.AddAdvice(all)
	urgent := slices.DeleteFunc(slices.Clone(all), func(c group.Concern) bool { return !c.NeedsPerson })
	return append(urgent, slices.DeleteFunc(all, func(c group.Concern) bool { return c.NeedsPerson })...)
}

func exportConcern(c group.Concern) Concern {
	return Concern{Node: c.Node, Text: c.Text, NeedsPerson: c.NeedsPerson}
}

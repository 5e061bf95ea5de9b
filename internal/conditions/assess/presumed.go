// This file tells a cluster that is known to be ready from one that is ready only by its records.
//
// After a start, the records may come from an old backup, and name machines that no longer exist. And a machine does not say which
// spec it was rented with, so a member that a quorum has taken back is merely taken to have the present one. Neither doubt changes
// the state, because Manager.Wait would otherwise be slower after each restart, and would never return after a restore.

package assess

import (
	"fmt"

	"github.com/swactor/provisioning"
	"github.com/swactor/provisioning/condition"
	"github.com/swactor/provisioning/internal/conditions/reasons"
	"github.com/swactor/provisioning/internal/core"
)

// Presumption is what the records of a group may have wrong. Its zero value is nothing.
type Presumption struct {
	Unlisted bool                       // no list of its provider has arrived since the start
	Adopted  provisioning.LogicalNodeID // the first member whose spec nobody knows, or ""
	Recorded *Verdict                   // what its records say while a new process lacks the facts, or nil; see restart.go
}

// Adopter is a tenant that takes forgotten machines back.
type Adopter interface {
	// AdoptedMember returns the first slot that has such a machine, or "".
	AdoptedMember() provisioning.LogicalNodeID
}

// readPresumption finds nothing unless the cluster has a manager. The status page of provisiond names adopted members itself.
func (f *Facts) readPresumption(c *provisioning.Controller, id groupID) (p Presumption) {
	if !f.Managed {
		return p
	}
	p.Unlisted = core.Root.AwaitsList(c, id)
	if adopter, is := core.As[Adopter](c.Tenant(id)); is {
		p.Adopted = adopter.AdoptedMember()
	}
	return p
}

// qualify returns the verdict with the reason Presumed if it says Available on records alone. The result of a task keeps its reason.
func (p Presumption) qualify(v Verdict, subject string, group groupID) Verdict {
	switch {
	case v.Reason != condition.Available:
		return v
	case p.Unlisted:
		v.Phrase = "is ready by its records, but its machines have yet to be listed at the provider"
	case p.Recorded != nil && p.Adopted == "":
		v.Phrase = "is ready by its records, but the service has just started and has yet to confirm them"
	case p.Adopted != "":
		v.Phrase = fmt.Sprintf("works, but %s was adopted after the store had forgotten it, so its image and machine type are unknown. "+
			"Unless you know that they are the latest, drain that member", p.Adopted)
		v.Group, v.Node, v.Remedies = group, p.Adopted, []condition.Remedy{reasons.DrainPresumed}
	default:
		return v
	}
	v.Reason, v.Message = condition.Presumed, subject+" "+v.Phrase
	return v
}

// withPresumptions qualifies the verdicts of a report that Derive has just made.
func (f *Facts) withPresumptions(r Report) Report {
	for i := range f.Groups {
		g := &f.Groups[i]
		r.Groups[g.ID] = g.Presumption.qualify(r.Groups[g.ID], string(g.ID), g.ID)
		r.Whole = g.Presumption.qualify(r.Whole, "the cluster", g.ID)
	}
	return r
}

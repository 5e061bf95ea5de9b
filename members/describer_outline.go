// This file tells the status page what a group is for, and how it is doing as a whole.

package members

import (
	"slices"
	"strings"

	"github.com/swactor/provisioning"
	"github.com/swactor/provisioning/internal/supervise/membership"
	"github.com/swactor/provisioning/members/internal/group"
	"github.com/swactor/provisioning/members/internal/machine"
)

// Outline has only what the group is for while the keeper does not serve c, or doubts its store.
func (ds *describer) Outline(c *provisioning.Controller) membership.Outline {
	result := ResultOf(c, ds.ID) // which takes the lock itself
	ds.keeper.mu.Lock()
	defer ds.keeper.mu.Unlock()
	o := membership.Outline{Membership: string(ds.given.Membership), Sidecar: ds.Sidecar, NeededBy: ds.relations.neededBy()}
	o.Needs = slices.DeleteFunc(slices.Clone(ds.Needs), func(id provisioning.NodeGroupID) bool { return id == ds.ID })
	if !ds.IsServed || ds.controller != c || ds.Doubted {
		return o
	}
	o.Majority = ds.Kind.OutlineMajority()
	o.Briefs = ds.briefConcerns()
	o.Program = ds.OutlineProgram()
	o.Warnings = ds.Warnings()
	o.Task = ds.runs.outlineTask(result)
	o.Conditions = ds.outlineMembers()
	o.Phases = ds.outlinePhases()
	for _, m := range ds.Machines {
		if ds.mayStay(m) {
			o.MayStay = append(o.MayStay, m.Key.Node)
		}
	}
	if ds.Kind.Stage().HasFailed || result.Canceled || result.Ended { // it waits for nothing
		return o
	}
	if r := ds.Memo.Rent.Rest; r != (group.Rest{}) {
		o.Rest = &membership.Rest{Reason: r.Why, Until: r.Since.Add(r.Length), AwaitsNeed: r.AwaitsNeed, Machines: ds.Count}
	}
	if ds.Slots > 0 || ds.Kind.Stage().Runs {
		o.WaitsFor = ds.Missing
	}
	return o
}

func (ds *describer) outlineMembers() map[provisioning.LogicalNodeID]membership.Condition {
	if len(ds.Machines) > membership.MaxNamed {
		return nil
	}
	conditions := make(map[provisioning.LogicalNodeID]membership.Condition)
	for _, m := range ds.Machines {
		if c := ds.outlineMember(m); c != "" {
			conditions[m.Key.Node] = c
		}
	}
	return conditions
}

// outlineMember returns "" if the state of the slot says it all.
func (ds *describer) outlineMember(m *machine.Machine) membership.Condition {
	state := ds.StateOf(&m.Node)
	reports := m.Scripted && m.Reports(ds.Now)
	switch {
	case ds.Kind.IsDone(m):
		return membership.Done
	case state == machine.Leaving: // every script ends in its drain, which is no news
	case m.SeemsOff() && !reports && !m.Passes(ds.Now):
		return membership.Off
	case m.Scripted && !reports && state == machine.Suspected:
		return membership.Silent
	case !reports:
	case !m.Command.Runs() && m.Report.Exits > 0 && ds.Missing == "":
		return membership.Exited
	case !m.Command.Runs():
		return membership.Waiting
	case m.Report.Health == machine.Failed:
		return membership.Failing
	case ds.IsFinite:
		return membership.Running
	}
	return ""
}

func (ds *describer) outlinePhases() map[provisioning.LogicalNodeID]membership.Phase {
	if len(ds.Machines) > membership.MaxNamed {
		return nil
	}
	phases := make(map[provisioning.LogicalNodeID]membership.Phase)
	for _, m := range ds.Machines {
		switch {
		case !m.Reports(ds.Now):
		case m.Report.Delivers():
			phases[m.Key.Node] = membership.UploadsOutputs
		case m.Report.SetsUp && ds.Own != nil && len(ds.Own.Setup) > 0:
			phases[m.Key.Node] = membership.InSetup
		case m.Report.SetsUp, ds.AwaitsFirstProgram(m) && !ds.HasUnknownProgram():
			phases[m.Key.Node] = membership.InstallsFiles
		}
	}
	return phases
}

// maxQuoted is how many bytes of a command's output a brief concern has. That is about one line of the page.
const maxQuoted = 60

// briefConcerns shortens the concerns that quote a long output.
func (ds *describer) briefConcerns() map[provisioning.LogicalNodeID]string {
	briefs := make(map[provisioning.LogicalNodeID]string)
	for _, m := range ds.Machines {
		if max(len(m.Report.Output), len(m.Report.HandoverOutput)) <= maxQuoted {
			continue
		}
		if c, has := ds.Kind.ConcernOf(m); has {
			shorten := strings.NewReplacer("("+m.Report.Output+")", "("+endOf(m.Report.Output)+")", "("+m.Report.HandoverOutput+")", "("+endOf(m.Report.HandoverOutput)+")")
			briefs[m.Key.Node] = shorten.Replace(c.Text)
		}
	}
	return briefs
}

// endOf returns the last words of an output, because most programs name their error last.
func endOf(output string) string {
	if len(output) <= maxQuoted {
		return output
	}
	end := strings.ToValidUTF8(output[len(output)-maxQuoted:], "")
	if _, words, hasSeveral := strings.Cut(end, " "); hasSeveral {
		end = words
	}
	return "…" + end
}

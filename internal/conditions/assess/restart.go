// This file keeps a restart of the service from changing the conditions that a manager shows.
//
// A new process knows little at first. No pass has counted the machines, no keeper has read its memos, and no machine has said
// which program it runs. By those facts each group would be progressing, so each deploy of the service would report all clusters
// as down. Until the facts are complete, a group that is ready or halted by its records is therefore shown as such.
//
// Manager.Wait does not go by the records, because its caller is about to use the machines.

package assess

import (
	"slices"

	"github.com/swactor/provisioning"
	"github.com/swactor/provisioning/condition"
	"github.com/swactor/provisioning/internal/core"
)

// Recorder is a tenant whose findings are incomplete after a start.
type Recorder interface {
	// RecordedFindings completes the result of Findings with what the store says. It adds nothing about a machine that has
	// reported, or whose time for that is over.
	RecordedFindings(*provisioning.Controller, Findings) Findings
}

// restart remembers which groups are still shown by their records. A group that has left it never comes back, so the
// records hide no later trouble.
type restart struct {
	first  *provisioning.Controller // a later one replaces a controller that has failed, so its records may be outdated
	groups []groupID
}

// recordedFacts returns a copy of f in which some groups have a verdict from their records, or nil if none has.
func (r *restart) recordedFacts(c *provisioning.Controller, f *Facts) *Facts {
	if r.first == nil && c != nil {
		r.first = c
		if core.Root.ContinuesRun(c) {
			for _, want := range f.Wants {
				r.groups = append(r.groups, want.ID)
			}
		}
	}
	candidates := r.groups
	r.groups = nil
	isInTrouble := f.Err != nil || f.Status.StoreErr() != nil || c != r.first
	if len(candidates) == 0 || isInTrouble || f.Deleting {
		return nil
	}

	recorded := *f
	recorded.Groups = slices.Clone(f.Groups)
	for i := range f.Groups {
		g := &f.Groups[i]
		if !slices.Contains(candidates, g.ID) || f.goalOf(g).State == condition.Ready {
			continue
		}
		if byRecords := f.readRecords(c, *g); byRecords.Presumption.Recorded != nil {
			recorded.Groups[i] = byRecords
			r.groups = append(r.groups, g.ID)
		}
	}
	if len(r.groups) == 0 {
		return nil
	}
	return &recorded
}

// readRecords completes a group with its records. It sets Presumption.Recorded if they say that it is ready or halted.
func (f *Facts) readRecords(c *provisioning.Controller, g Group) Group {
	running := *f
	if awaitsFirstPass := f.Status.Observed == 0; awaitsFirstPass {
		running.Status.Running = true
		running.Status.Observed = f.Status.Generation
		g.Status = core.Root.RecordedStatusOf(c, g.ID)
		if g.isHalted() {
			g.Presumption.Recorded = new(g.halt())
			return g
		}
	}
	if recorder, is := core.As[Recorder](c.Tenant(g.ID)); is {
		g.Findings = recorder.RecordedFindings(c, g.Findings)
	}
	if goal := running.goalOf(&g); goal.State == condition.Ready {
		g.Presumption.Recorded = &goal
	}
	return g
}

// This file gives a group with jobs its needs, and says what a group that goes altogether waits for.

package main

import (
	"context"
	"fmt"
	"slices"
	"strings"

	"github.com/swactor/provisioning"
	"github.com/swactor/provisioning/cmd/provisiond/internal/config"
	"github.com/swactor/provisioning/members"
)

// storedNeeds is what a store says about the groups that are needed.
type storedNeeds struct {
	hosts map[provisioning.NodeGroupID]string // that are up, with commas
	held  []provisioning.NodeGroupID          // groups with a drain that is held, once for each
}

// readHosts notes the addresses of the groups that the scalers of a file need.
func (s *storedNeeds) readHosts(c *provisioning.Controller, file *config.File) {
	for _, g := range file.Groups {
		if g.Jobs == nil {
			continue
		}
		for _, id := range g.Needs() {
			var up []string
			for _, m := range members.List(c, id) {
				if m.State == members.Up {
					up = append(up, m.Host)
				}
			}
			if s.hosts == nil {
				s.hosts = make(map[provisioning.NodeGroupID]string)
			}
			s.hosts[id] = strings.Join(up, ",")
		}
	}
}

// withNeeds adds to the groups of the keeper the scaled ones that have needs, and the fixed ones that are still held.
// Only a tenant can end a hold, and the group that it was for may be gone from all files by now.
func (f *fleet) withNeeds(groups []members.Group) []members.Group {
	isScaled := make(map[provisioning.NodeGroupID]bool)
	for _, g := range f.scaled {
		if isScaled[g.Spec.GroupID] = true; g.Jobs.Needs != nil {
			groups = append(groups, *g.Jobs.Needs)
		}
	}
	for _, id := range f.needs.held {
		if !isScaled[id] && !slices.ContainsFunc(groups, func(g members.Group) bool { return g.ID == id }) {
			groups = append(groups, members.Group{ID: id})
		}
	}
	return groups
}

// surveyCommand gives the survey the addresses that the store has of the needed groups. Like a scaler, it asks nothing
// while one of those has no machine up.
func (f *fleet) surveyCommand(ctx context.Context, about subject, g scaledGroup) finding {
	if _, isDown := g.system.(downSystem); isDown || len(g.Needs()) == 0 {
		return f.survey(ctx, about, g, g.system)
	}
	hosts := make(map[provisioning.NodeGroupID]string)
	for _, id := range g.Needs() {
		if hosts[id] = f.needs.hosts[id]; hosts[id] == "" {
			return finding{subject: about, title: "the job system of " + string(g.Spec.GroupID), summary: fmt.Sprintf("not asked, because %s has no machine up", id)}
		}
	}
	system, err := g.Jobs.System.OpenCommandsAt(g.Spec.GroupID, hosts)
	if err != nil {
		return failure(about, err)
	}
	return f.survey(ctx, about, g, system)
}

// holdUps returns the sentences that say which drains a teardown waits for, each after a blank. It is empty unless
// a group waits for another one, or a job system holds a drain up.
func (t *term) holdUps() string {
	var text strings.Builder
	for _, g := range t.Status().Groups {
		for _, c := range members.Concerns(t.Controller, g.Group) {
			fmt.Fprintf(&text, " %s.", oneLine(c.Text))
		}
		if scaler, is := t.Tenant(g.Group).(interface{ HeldUp() string }); is {
			if why := scaler.HeldUp(); why != "" {
				fmt.Fprintf(&text, " %s.", oneLine(why))
			}
		}
	}
	if text.Len() == 0 {
		return ""
	}
	return text.String() + " " + endDrainRemedy + "."
}

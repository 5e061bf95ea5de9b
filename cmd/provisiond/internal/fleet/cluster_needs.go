// This file gives a group with jobs its needs.

package fleet

import (
	"context"
	"fmt"
	"slices"
	"strings"

	"github.com/swactor/provisioning"
	"github.com/swactor/provisioning/cmd/provisiond/internal/config"
	"github.com/swactor/provisioning/cmd/provisiond/internal/findings"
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
func (f *Fleet) withNeeds(groups []members.Group) []members.Group {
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
func (f *Fleet) surveyCommand(ctx context.Context, about findings.Subject, g scaledGroup) []findings.Finding {
	if _, isDown := g.system.(downSystem); isDown || len(g.Needs()) == 0 {
		return f.surveyQueue(ctx, about, g, g.system)
	}
	hosts := make(map[provisioning.NodeGroupID]string)
	for _, id := range g.Needs() {
		if hosts[id] = f.needs.hosts[id]; hosts[id] == "" {
			return []findings.Finding{{Subject: about, Title: "the job system of " + string(g.Spec.GroupID), Summary: fmt.Sprintf("not asked, because %s has no machine up", id)}}
		}
	}
	system, err := g.Jobs.System.OpenCommandsAt(g.Spec.GroupID, hosts)
	if err != nil {
		return []findings.Finding{findings.Failure(about, err)}
	}
	return f.surveyQueue(ctx, about, g, system)
}

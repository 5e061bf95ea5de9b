// This file has what the service adds to the actions of its page. The commands press the same buttons, so both get it.

package daemon

import (
	"context"
	"fmt"
	"io"
	"strings"

	"github.com/swactor/provisioning"
	"github.com/swactor/provisioning/cmd/provisiond/internal/fleet"
	"github.com/swactor/provisioning/cmd/provisiond/internal/leader"
	"github.com/swactor/provisioning/internal/core"
	"github.com/swactor/provisioning/internal/supervise/membership"
	"github.com/swactor/provisioning/members"
	"github.com/swactor/provisioning/status"
)

func (s *Service) addSteps() {
	s.page.Before(status.Retry, status.Step{
		Preview: func(ctx context.Context, group string) (string, error) {
			var changes strings.Builder
			err := s.askAbout(ctx, filesPlanRequest, provisioning.NodeGroupID(group), &changes)
			return changes.String(), err
		},
		Apply: func(ctx context.Context, group string) error {
			return s.askAbout(ctx, filesRequest, provisioning.NodeGroupID(group), io.Discard)
		},
	})
	s.page.Before(status.Retire, status.Step{
		Preview: func(ctx context.Context, slot string) (string, error) { return "", s.checkGetsTurn(ctx, slot) },
		Apply:   s.checkGetsTurn,
	})
}

// checkGetsTurn refuses the drain of a member whose turn would never come.
func (s *Service) checkGetsTurn(_ context.Context, id string) error {
	t := s.leader.Term()
	if t == nil {
		return leader.ErrNoLeader
	}
	slot, _ := t.Explain(provisioning.LogicalNodeID(id)) // the page has found it
	g := t.Driver().StatusOf(slot.Group)
	isQuorum := fleet.MembershipsOf(t.Fleet.Groups())[slot.Group] == members.Quorum
	giveUp := fmt.Sprintf("save its data, and then run \"provisiond drain -force %s\", which erases its disk", id)
	switch {
	case hasSwitchover(t, slot.Group):
	case g.Retained:
		return fmt.Errorf("the file lacks the quorum %s or gives it a count of 0, so its machines stay; put it back, or to give this one up, %s", g.Group, giveUp)
	case isQuorum && g.Desired > 0 && membership.SparesNoMember(g.Desired):
		return fmt.Errorf("a quorum of one or two can spare no member, so %s would never get its turn without \"switchover: true\"; to replace it anyway, %s", id, giveUp)
	}
	return nil
}

func hasSwitchover(t *leader.Term, group provisioning.NodeGroupID) bool {
	keeper, isKept := core.As[core.Members](t.Tenant(group))
	if !isKept {
		return false
	}
	majority := keeper.Outline(t.Controller).Majority
	return majority != nil && majority.Switchover
}

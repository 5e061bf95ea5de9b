// This file ends a task at a person's word.

package daemon

import (
	"context"
	"fmt"
	"log/slog"

	"github.com/swactor/provisioning"
	"github.com/swactor/provisioning/cmd/provisiond/internal/config"
	"github.com/swactor/provisioning/cmd/provisiond/internal/control"
	"github.com/swactor/provisioning/cmd/provisiond/internal/leader"
	"github.com/swactor/provisioning/internal/core"
	"github.com/swactor/provisioning/members"
)

// NewToCancel returns a service that rents nothing for a task, and ends it. stored is the file that was last in force.
// The service keeps that file, because the one on the disk may have an edit that would begin new work.
func NewToCancel(stored *config.File, task provisioning.NodeGroupID) *Service {
	s := New(stored)
	s.cancels = task
	return s
}

// cancelAhead is for a controller that has yet to run.
func (s *Service) cancelAhead(t *leader.Term) {
	if keeper, isKept := core.As[core.Members](t.Tenant(s.cancels)); isKept {
		keeper.CancelAhead(t.Controller)
	}
}

// cancelTask returns once the end is stored.
func cancelTask(ctx context.Context, t *leader.Term, group provisioning.NodeGroupID) error {
	if _, err := t.Fleet.File.FindTask(group); err != nil {
		return err
	}
	ctx, cancel := context.WithTimeout(ctx, control.StatusTimeout)
	defer cancel()
	slog.Info("a person cancels a task", "group", group)
	if err := members.Cancel(ctx, t.Controller, group); err != nil {
		return fmt.Errorf("the end of %s is not stored yet: %w; give the command again", group, t.OrAbsence(err))
	}
	return nil
}

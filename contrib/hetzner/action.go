// This file waits for the actions by which Hetzner carries out a create or a delete.

package hetznerprovisioning

import (
	"context"
	"errors"
	"fmt"
	"net/url"
	"slices"
	"strconv"
	"time"

	"github.com/hetznercloud/hcloud-go/v2/hcloud"
	"github.com/hetznercloud/hcloud-go/v2/hcloud/schema"

	"github.com/swactor/provisioning/contrib/sshboot"
)

type actionID int64

const (
	// pollGap is the pause between two polls of all running actions. A project gets one
	// request a second.
	pollGap = 2 * time.Second
	// actionsPerPage is how many actions hcloud-go asks for at once.
	actionsPerPage = 25
)

// createCommands are the actions that a create may start.
var createCommands = []string{"create_server", "start_server", "attach_to_network", "attach_volume", "apply_firewall"}

// errFailed: Hetzner has accepted a call, but could not carry it out.
var errFailed = errors.New("hetznerprovisioning: an action failed")

// wait returns when all actions have succeeded, or one has failed. It skips a zero action,
// because the answer to a delete need not have one.
func (p *Provider) wait(ctx context.Context, actions ...schema.Action) error {
	sshboot.ReleasePermit(ctx)
	for _, action := range actions {
		for action.ID != 0 && action.Status != string(hcloud.ActionStatusSuccess) {
			if action.Status == string(hcloud.ActionStatusError) {
				return failureOf(action)
			}
			polled, found, err := p.actions.Get(ctx, actionID(action.ID))
			if err != nil {
				return err
			}
			if !found {
				return fmt.Errorf("hetznerprovisioning: the answer lacks action %d", action.ID)
			}
			action = polled
		}
	}
	return nil
}

func failureOf(action schema.Action) error {
	if action.Error == nil {
		return errFailed
	}
	return fmt.Errorf("%w: %w", errFailed, &refusal{code: hcloud.ErrorCode(action.Error.Code), message: action.Error.Message})
}

func (p *Provider) fetchActions(ctx context.Context, ids []actionID) (map[actionID]schema.Action, error) {
	found := make(map[actionID]schema.Action)
	for page := range slices.Chunk(ids, actionsPerPage) {
		query := make(url.Values)
		for _, id := range page {
			query.Add("id", strconv.FormatInt(int64(id), 10))
		}
		actions, err := p.listActions(ctx, "/actions?"+query.Encode())
		if err != nil {
			return nil, err
		}
		for _, action := range actions {
			found[actionID(action.ID)] = action
		}
	}
	return found, nil
}

// listActions returns the first page of a list that cannot be empty.
func (p *Provider) listActions(ctx context.Context, path string) ([]schema.Action, error) {
	var answer schema.ActionListResponse
	err := p.read(ctx, path, &answer)
	if err == nil && len(answer.Actions) == 0 {
		err = errNoList
	}
	return answer.Actions, err
}

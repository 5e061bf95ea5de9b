// This file reads the secrets of a cluster.

package clusters

import (
	"context"
	"errors"
	"fmt"
	"maps"
	"slices"
	"sync"
	"time"

	"github.com/swactor/provisioning"
	"github.com/swactor/provisioning/members"
)

const secretsTimeout = 10 * time.Second

// secrets are the variables of each group.
type secrets map[provisioning.NodeGroupID]map[string]string

// readSecrets asks for all groups at once, or a slow vault would limit how many jobs a cluster can have. It does without the
// secrets of a group that goes, which needs them only to blank its logs.
func (c *cluster) readSecrets(ctx context.Context, e *entry) (secrets, error) {
	all := make(secrets)
	if c.manager.config.Secrets == nil {
		return all, nil
	}
	ctx, cancel := context.WithTimeout(ctx, secretsTimeout)
	defer cancel()
	groups := e.groups()
	ids := slices.DeleteFunc(slices.Sorted(maps.Keys(groups)), func(id provisioning.NodeGroupID) bool { return !groups[id].hasProgram() })
	variables, errs := make([]map[string]string, len(ids)), make([]error, len(ids))
	var reading sync.WaitGroup
	for i, id := range ids {
		reading.Go(func() { variables[i], errs[i] = c.readSecretsOf(ctx, id) })
	}
	reading.Wait()
	for i, id := range ids {
		if _, stays := e.Spec.Groups[id]; errs[i] != nil && stays && e.Stage == living {
			return nil, fmt.Errorf("clusters: the secrets of group %q: %w", id, errs[i])
		}
		all[id] = variables[i]
	}
	return all, nil
}

func (c *cluster) readSecretsOf(ctx context.Context, id provisioning.NodeGroupID) (variables map[string]string, err error) {
	err = c.callHook("Secrets", func() (err error) {
		variables, err = c.manager.config.Secrets(ctx, c.name, id)
		return err
	})
	return maps.Clone(variables), err
}

func (s secrets) giveTo(keeper *members.Keeper) (err error) {
	for _, id := range slices.Sorted(maps.Keys(s)) {
		err = errors.Join(err, keeper.SetSecrets(id, s[id]))
	}
	return err
}

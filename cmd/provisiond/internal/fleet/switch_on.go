// This file starts a local machine that is off. Any other machine has a console at its provider for that.

package fleet

import (
	"context"
	"errors"
	"fmt"

	"github.com/swactor/provisioning"
	"github.com/swactor/provisioning/internal/core/lifecycle"
)

// SwitchOn starts the local machine of a slot again, with its directory. It does nothing if that runs.
func (f *Fleet) SwitchOn(ctx context.Context, c *provisioning.Controller, slot provisioning.LogicalNodeID) error {
	n := lifecycle.InSlot(c.Driver(), slot)
	if n.Machine.Lease == "" {
		return fmt.Errorf("there is no slot %q with a machine; \"provisiond status\" lists them", slot)
	}
	provider := f.local[n.Spec.Provider]
	if provider == nil {
		return fmt.Errorf("the machine of %s is not local, so switch it on at its provider, where its ID is %s", slot, n.Machine.Lease)
	}
	key := n.Key
	if orphan := n.Orphan; orphan != nil {
		key = *orphan
	}
	err := provider.SwitchOn(ctx, provisioning.FollowRequest{Key: key, Lease: n.Machine.Lease})
	if errors.Is(err, provisioning.ErrStillWorking) {
		return fmt.Errorf("the machine of %s is still stopping, so try again in a moment", slot)
	}
	return err
}

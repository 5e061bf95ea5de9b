// This file starts a local machine that is off. Any other machine has a console at its provider for that.

package fleet

import (
	"context"
	"errors"
	"fmt"

	"github.com/swactor/provisioning"
)

// SwitchOn starts the local machine of a slot again, with its directory. It does nothing if that runs.
func (f *Fleet) SwitchOn(ctx context.Context, c *provisioning.Controller, slot provisioning.LogicalNodeID) error {
	n, exists := c.Driver().Node(slot)
	if !exists || n.Record.Lease == "" {
		return fmt.Errorf("there is no slot %q with a machine; \"provisiond status\" lists them", slot)
	}
	provider := f.local[n.Record.Spec.Provider]
	if provider == nil {
		return fmt.Errorf("the machine of %s is not local, so switch it on at its provider, where its ID is %s", slot, n.Record.Lease)
	}
	key := provisioning.ExternalKey{Run: c.Status().RunID, Node: slot, Attempt: n.Attempt}
	if orphan := n.Record.Orphan; orphan != nil {
		key = *orphan
	}
	err := provider.SwitchOn(ctx, provisioning.FollowRequest{Key: key, Lease: n.Record.Lease})
	if errors.Is(err, provisioning.ErrStillWorking) {
		return fmt.Errorf("the machine of %s is still stopping, so try again in a moment", slot)
	}
	return err
}

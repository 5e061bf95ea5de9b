// This file deals with a controller that holds still, because its store may be a copy or a backup.

package leader

import (
	"context"
	"errors"
	"fmt"

	"github.com/swactor/provisioning"
	"github.com/swactor/provisioning/internal/core"
	"github.com/swactor/provisioning/internal/core/seam"
)

// ErrUnclaimed takes the place of [provisioning.ErrUnclaimed], whose remedy is for a Go program.
var ErrUnclaimed = errors.New("the machines may be those of another service, because the store, home.url or the identity has changed, " +
	"and none of them has reported here since. If this project is a copy, delete its store. " +
	`If no other service has the machines, run "provisiond resume -force", and then give this command again`)

// storeTeardown stores nothing that a person would have to release, because a teardown cannot be taken back.
// While the controller still listens for the machines it stores nothing either, and leaves that to awaitTeardown.
func storeTeardown(ctx context.Context, c *provisioning.Controller) error {
	switch err := core.Root.WhyNoTeardown(c); {
	case c.Status().TearingDown:
	case errors.Is(err, seam.ErrListening):
		return nil
	case err != nil:
		return ErrUnclaimed
	}
	if err := c.Driver().Teardown(ctx); err != nil {
		return fmt.Errorf("cannot store the teardown; give the command again once the store works: %w", err)
	}
	return nil
}

// awaitTeardown returns nil when the machines are gone. A service outlasts a hold, since the machines can end that only
// by reporting to it. A command gives up once the hold needs a person.
func (l *Leader) awaitTeardown(t *Term) error {
	ctx := context.Background() // until Close
	if !l.isCommand.Load() {
		if err := core.Root.AwaitRelease(ctx, t.Controller); err != nil {
			return err
		}
	}
	err := t.Teardown(ctx)
	if errors.Is(err, provisioning.ErrUnclaimed) {
		return ErrUnclaimed
	}
	return err
}

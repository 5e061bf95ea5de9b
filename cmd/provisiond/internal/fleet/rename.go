// This file lets a run without machines change its name.
//
// Machines are tagged with that name, so the library gives a store to another run only after a teardown. If nothing is
// left to give back, that teardown needs no provider, and nobody has to ask for it.

package fleet

import (
	"context"
	"errors"
	"fmt"
	"log/slog"
	"maps"
	"slices"

	"github.com/swactor/provisioning"
	"github.com/swactor/provisioning/cmd/provisiond/internal/config"
)

// IsRenamed reports whether a store belongs to another run than the file, and has neither a machine nor an agent of it.
func IsRenamed(ctx context.Context, view provisioning.Store, file *config.File) (bool, error) {
	if _, err := inspect(ctx, view, file.Run); !errors.Is(err, provisioning.ErrRunChanged) {
		return false, err
	}
	c, err := inspect(ctx, view, "")
	if err != nil {
		return false, err
	}
	p, err := pastOf(c, file)
	if err != nil {
		return false, err
	}
	isInUse := slices.Contains(slices.Collect(maps.Values(p.inUse)), true)
	return p.Billed == 0 && !isInUse && !p.hasPausedItself, nil
}

// Rename gives a store for which [IsRenamed] holds to the run of the file. No controller may run on it.
func Rename(ctx context.Context, store provisioning.Store, file *config.File) error {
	ctx, cancel := context.WithTimeout(ctx, assembleTimeout)
	defer cancel()
	old, err := provisioning.NewController(provisioning.ControllerConfig{Backend: noBackend{}, Store: store, Context: ctx})
	if err != nil {
		return err
	}
	name := old.Status().RunID
	if err = old.Claim(ctx); err == nil { // it has no machine and no provider, so even a copy can do no harm
		err = old.Teardown(ctx)
	}
	if _, closeErr := old.Close(ctx); err != nil || closeErr != nil {
		return fmt.Errorf("cannot end the run %s: %w", name, errors.Join(err, closeErr))
	}
	slog.Info("the last run has no machine, so the store goes to the new one", "last", name, "run", file.Run)
	// A new controller stores its name at once. So the old name is free again, even if this start fails.
	_, err = provisioning.NewController(provisioning.ControllerConfig{Backend: noBackend{}, Store: store, Context: ctx, Shape: provisioning.ClusterShape{RunID: file.Run}})
	return err
}

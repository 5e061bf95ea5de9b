// This file has the command backup.

package cli

import (
	"context"
	"errors"
	"fmt"
	"io/fs"
	"os"

	"github.com/swactor/provisioning"
	"github.com/swactor/provisioning/cmd/provisiond/internal/config"
	"github.com/swactor/provisioning/cmd/provisiond/internal/display"
	"github.com/swactor/provisioning/cmd/provisiond/internal/storage"
)

// backup is the command of that name. Its result is a state directory.
func backup(ctx context.Context, in *invocation) error {
	state, err := config.FindState(in.path)
	if err != nil {
		return config.ExplainMissing(err, in.path)
	}
	dir := in.argument
	if entries, err := os.ReadDir(dir); len(entries) > 0 {
		return fmt.Errorf("%s is not empty; name a new directory, because a backup replaces nothing", dir)
	} else if err != nil && !errors.Is(err, fs.ErrNotExist) {
		return err
	}
	all, err := in.service().Records(ctx)
	if err != nil {
		return fmt.Errorf("cannot read the store: %w", err)
	} else if len(all) == 0 {
		return errors.New("the store is empty; check the keys \"run\" and \"store\"")
	}
	billed, err := provisioning.BilledInStore(ctx, all) // no start could use records that this refuses
	if err != nil {
		return err
	}
	if err := storage.WriteBackup(ctx, dir, state, all); err != nil {
		return fmt.Errorf("the backup in %s is incomplete: %w", dir, err)
	}
	fmt.Fprintf(in.out, "Wrote the backup %s, in which %s billed. It has secrets, so keep it private.\n", dir, display.MachinesAre(len(billed)))
	return nil
}

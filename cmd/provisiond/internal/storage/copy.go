// This file refuses a state directory that was copied along with its project, or that has stayed behind when that was moved.

package storage

import (
	"context"
	"errors"
	"fmt"
	"path/filepath"

	"github.com/swactor/provisioning/cmd/provisiond/internal/config"
	"github.com/swactor/provisioning/cmd/provisiond/internal/fleet"
	"github.com/swactor/provisioning/cmd/provisiond/internal/statedir"
	"github.com/swactor/provisioning/contrib/boltstore"
)

// ErrCopied marks a state directory whose original still exists on this host.
var ErrCopied = errors.New("is a copy")

// explainCopy puts the refusal of a copy into the words of provisiond, and returns any other error as it is.
func explainCopy(err error) error {
	refusal, isCopy := errors.AsType[*boltstore.CopyError](err)
	if !isCopy {
		return err
	}
	return fmt.Errorf("the state directory %s %w of %s, and would act on its machines. Delete the copy, and give the run another name in this project's file. "+
		"If the project is meant to move, stop its service, and delete or rename %s instead", filepath.Dir(refusal.Path), ErrCopied, filepath.Dir(refusal.Original), refusal.Original)
}

// refuseCopy is for a command that only reads the store. Its advice would otherwise be about the machines of the original.
// Any other fault of the store shows when that is read.
func refuseCopy(ctx context.Context, file *config.File) error {
	err := explainCopy(boltstore.CheckOriginal(ctx, filepath.Join(file.State, statedir.Store)))
	if errors.Is(err, ErrCopied) {
		return err
	}
	return refuseSecondStore(ctx, file)
}

// refuseSecondStore refuses to begin a store for a run that has one elsewhere in the directory of git. A finished task would
// run again, and the machines could not report.
func refuseSecondStore(ctx context.Context, file *config.File) error {
	for _, shelf := range file.Shelves() {
		if shelf.State != file.State || statedir.IsInUse(file.State) {
			continue
		}
		for _, other := range shelf.Namesakes() {
			// A store that is damaged, or that a service has open, is the concern of its own project.
			if run, err := fleet.RunOf(ctx, boltstore.ReadOnly(filepath.Join(other, statedir.Store))); err == nil && run == file.Run {
				return file.Errorf("run", "has its state in %s. If the project has moved, move that directory to %s. "+
					"If this is a copy, give the run another name", other, file.State)
			}
		}
	}
	return nil
}

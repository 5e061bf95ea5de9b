// This file loads the file for a command, which may take a look at the store.

package control

import (
	"context"
	"errors"
	"io/fs"

	"github.com/swactor/provisioning"
	"github.com/swactor/provisioning/cmd/provisiond/internal/config"
	"github.com/swactor/provisioning/cmd/provisiond/internal/fleet"
	"github.com/swactor/provisioning/cmd/provisiond/internal/storage"
)

// File returns the file on the disk. It refuses one with mistakes, unless that is the text in force; see [config.Load].
func (c Client) File(ctx context.Context) (*config.File, error) {
	return config.Load(c.ConfigPath, func(file *config.File) ([]byte, error) {
		all, err := ReadStore(ctx, file)
		if err != nil {
			return nil, err
		}
		return fleet.TextInForce(ctx, all)
	})
}

// ReadStore is [storage.Read], but asks the service if that has locked the store. A store that does not exist has no records.
func ReadStore(ctx context.Context, file *config.File) (storage.Snapshot, error) {
	all, err := storage.Read(ctx, file)
	if errors.Is(err, provisioning.ErrInUse) {
		all, err = Client{ConfigPath: file.Path}.askForRecords(ctx)
	}
	if errors.Is(err, ErrNotRunning) { // it has just ended, or does not answer yet
		all, err = storage.Read(ctx, file)
	}
	if errors.Is(err, fs.ErrNotExist) {
		return nil, nil
	}
	return all, err
}

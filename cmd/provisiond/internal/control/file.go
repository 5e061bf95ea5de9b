// This file loads the file for a command, which may take a look at the store.

package control

import (
	"context"
	"errors"
	"io/fs"
	"time"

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

// lockWait is how long a store may be locked while no service answers. Another command may be reading it, or the service
// may be starting or ending.
const lockWait = 5 * time.Second

// ReadStore is [storage.Read], but asks the service if that has locked the store. A store that does not exist has no records.
func ReadStore(ctx context.Context, file *config.File) (storage.Snapshot, error) {
	all, err := storage.Read(ctx, file)
	deadline := time.Now().Add(lockWait)
	for errors.Is(err, provisioning.ErrInUse) && time.Now().Before(deadline) {
		all, err = Client{ConfigPath: file.Path}.askForRecords(ctx)
		if !errors.Is(err, ErrNotRunning) {
			break
		}
		time.Sleep(50 * time.Millisecond)
		all, err = storage.Read(ctx, file)
	}
	if errors.Is(err, fs.ErrNotExist) {
		return nil, nil
	}
	return all, err
}

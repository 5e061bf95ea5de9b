// This file reads the files of a group from a store that has no controller yet.

package program

import (
	"context"
	"fmt"
	"io/fs"

	"github.com/swactor/provisioning"
	"github.com/swactor/provisioning/internal/core"
	"github.com/swactor/provisioning/internal/format/archive"
)

// DeployedFiles returns the archive of the wanted program, or nil if the group has none.
func DeployedFiles(ctx context.Context, store provisioning.Store, group provisioning.NodeGroupID) (fs.FS, error) {
	memos, err := core.Root.ReadMemos(ctx, store)
	if err != nil {
		return nil, err
	}
	memo, all, err := Read(memos, group)
	wanted := all[memo.Wanted]
	switch {
	case wanted == nil && err != nil:
		return nil, fmt.Errorf("%w: %w", provisioning.ErrStoreCorrupt, err)
	case wanted == nil && memo.Wanted != "":
		return nil, fmt.Errorf("%w: the program %s of group %q is missing", provisioning.ErrStoreCorrupt, memo.Wanted, group)
	case wanted == nil, wanted.Files == "":
		return nil, nil
	}
	files, err := archive.Load(memos, group, wanted.Files)
	if err != nil {
		return nil, fmt.Errorf("%w: %w", provisioning.ErrStoreCorrupt, err)
	}
	return files, nil
}

//go:build unix

package tryout

import (
	"errors"
	"io/fs"
	"os"
	"syscall"
)

// giveToOwner gives files that root has made in a state directory to the owner of that directory, who is the user of
// the service and could not use them otherwise. It skips the names that do not exist, and follows no link out of dir.
func giveToOwner(dir string, names ...string) error {
	if os.Geteuid() != 0 {
		return nil
	}
	root, err := os.OpenRoot(dir)
	if errors.Is(err, fs.ErrNotExist) {
		return nil
	} else if err != nil {
		return err
	}
	defer root.Close()
	info, err := root.Stat(".")
	if err != nil {
		return err
	}
	owner := info.Sys().(*syscall.Stat_t)
	if owner.Uid == 0 {
		return nil
	}
	var faults []error
	for _, name := range names {
		if err := root.Lchown(name, int(owner.Uid), int(owner.Gid)); !errors.Is(err, fs.ErrNotExist) {
			faults = append(faults, err)
		}
	}
	return errors.Join(faults...)
}

// This file tells a store from its copies and backups.

package boltstore

import (
	"cmp"
	"context"
	"crypto/rand"
	"errors"
	"fmt"
	"io/fs"
	"os"
	"strings"
	"syscall"

	"go.etcd.io/bbolt"

	"github.com/swactor/provisioning"
)

// A CopyError says that a file is a plain copy of a store which still exists on this host. Both have the same machines
// on record, so a service on the copy would replace or destroy those of the original.
type CopyError struct {
	Path     string // of the copy
	Original string // the real path of the store from which it was copied
}

func (e *CopyError) Error() string {
	return fmt.Sprintf("%s is a copy of %s, and would act on the same machines; delete the copy, and begin a run with another name. "+
		"If the store is meant to move, stop its service, and delete or rename the original instead", e.Path, e.Original)
}

// A stamp is what a file knows about itself. It is zero in a store that has had no commit of this format.
type stamp struct {
	id         string // random; a plain copy has that of its original
	backupMark string
	path       string // the real one, at the last commit; empty in a backup that has not been used
}

func parseStamp(value []byte) (s stamp, ok bool) {
	parts := strings.SplitN(string(value), "\n", 3)
	if len(parts) != 3 {
		return stamp{}, false
	}
	return stamp{id: parts[0], backupMark: parts[1], path: parts[2]}, true
}

// at returns the stamp that a commit to the file at path leaves.
func (s stamp) at(path string) stamp {
	return stamp{id: cmp.Or(s.id, rand.Text()), backupMark: s.backupMark, path: path}
}

// put also raises the format, because a release that knows no stamp would call the file corrupt.
func (s stamp) put(b *bbolt.Bucket) error {
	value := s.id + "\n" + s.backupMark + "\n" + s.path
	return errors.Join(
		b.Put([]byte(formatKey), seal([]byte(formatKey), []byte(format))),
		b.Put([]byte(stampKey), seal([]byte(stampKey), []byte(value))),
	)
}

// Place implements [provisioning.PlacedStore]. The location is the real path of the file, and only [Store.Backup] gives
// a file a mark.
func (s *Store) Place() provisioning.Place { return s.place }

// CheckOriginal returns the [*CopyError] with which [Open] would refuse the file at path, or an error of [ReadOnly]. It
// changes nothing.
func CheckOriginal(ctx context.Context, path string) error {
	return withLocked(path, func(file *os.File) error {
		s, err := read(ctx, file, skipRecord)
		if err != nil {
			return err
		}
		return s.refuseCopy(ctx, file)
	})
}

// refuseCopy takes the file that has the stamp. It lets a doubtful case pass, since the controller still notices the new place.
func (s stamp) refuseCopy(ctx context.Context, file *os.File) error {
	ours, err := file.Stat()
	if err != nil {
		return err
	}
	theirs, err := os.Stat(s.path)
	hasOtherFile := err == nil && theirs.Mode().IsRegular() && !os.SameFile(ours, theirs)
	if hasOtherFile && s.hasOriginal(ctx) {
		return &CopyError{Path: file.Name(), Original: s.path}
	}
	return ctx.Err()
}

// hasOriginal reports whether a service uses the same store at the path of the stamp, or could do so. That is not so
// if the file there is damaged or on a disk that has become read-only, for which a copy is the remedy.
//
// It takes the lock only in those two cases, because a service that starts just then would find its store in use.
func (s stamp) hasOriginal(ctx context.Context) bool {
	file, err := os.OpenFile(s.path, os.O_RDWR, 0)
	isReadOnly := errors.Is(err, syscall.EROFS)
	if isReadOnly {
		file, err = os.Open(s.path)
	}
	if err != nil {
		return errors.Is(err, fs.ErrPermission) // it belongs to another user
	}
	defer file.Close() // nothing was written
	found, err := read(ctx, file, skipRecord)
	switch {
	case err == nil && found != s:
		return false
	case err == nil && !isReadOnly, errors.Is(err, provisioning.ErrStoreVersion):
		return true
	}
	return errors.Is(lock(file), provisioning.ErrInUse) // a commit during the read looks like damage
}

// This file makes sure that the state from which bbolt goes on is on the disk.
//
// bbolt ends a commit by writing one of its two meta pages and syncing the file. If that sync fails, or the
// process is killed before it, the page is only in the kernel's cache. bbolt reads it from there all the same,
// and the next commit reuses the pages of the last state that is on the disk. A power loss would then leave
// neither state. Another sync is not enough, because Linux marks a page as clean when its write has failed.

package boltstore

import "fmt"

// doubtMeta keeps the meta pages as bbolt sees them now. The kernel may drop them before the next commit.
func (s *Store) doubtMeta() error {
	pages := make([]byte, 2*s.db.Info().PageSize)
	if _, err := s.file.ReadAt(pages, 0); err != nil {
		return fmt.Errorf("read %s: %w", s.path, err)
	}
	s.doubtedMeta = pages
	return nil
}

// secureMeta writes the pages of doubtMeta to the disk, if there are any.
func (s *Store) secureMeta() error {
	if s.doubtedMeta == nil {
		return nil
	}
	if _, err := s.file.WriteAt(s.doubtedMeta, 0); err != nil {
		return err
	}
	if err := s.file.Sync(); err != nil {
		return err
	}
	s.doubtedMeta = nil
	return nil
}

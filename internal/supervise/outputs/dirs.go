// This file creates, reads and syncs directories. It avoids io/fs, which refuses names that are not UTF-8.

package outputs

import (
	"errors"
	"io/fs"
	"os"
	"path/filepath"
	"runtime"
	"slices"
	"syscall"
)

const dirMode = 0o755

// openDir opens a directory by its absolute path, and creates it if it is missing.
func openDir(dir string) (*os.Root, error) {
	dir, err := filepath.Abs(dir)
	if err != nil {
		return nil, err
	}
	if err := createDir(dir); err != nil {
		return nil, err
	}
	return os.OpenRoot(dir)
}

// createDir is like os.MkdirAll, but syncs what it creates.
func createDir(dir string) error {
	parent := filepath.Dir(dir)
	if _, err := os.Stat(dir); !errors.Is(err, fs.ErrNotExist) || parent == dir {
		return err
	}
	if err := createDir(parent); err != nil {
		return err
	}
	if err := os.Mkdir(dir, dirMode); err != nil && !errors.Is(err, fs.ErrExist) {
		return err
	}
	return syncDir(os.Open, parent)
}

// lookUp is like Lstat, but returns nil and no error for a name that does not exist.
func lookUp(root *os.Root, name string) (fs.FileInfo, error) {
	info, err := root.Lstat(name)
	if errors.Is(err, fs.ErrNotExist) {
		return nil, nil
	}
	return info, err
}

// forEach calls visit for each entry of dir, until it returns an error. visit may move the entry.
func forEach(root *os.Root, dir string, visit func(fs.DirEntry) error) error {
	file, err := root.Open(dir)
	if err != nil {
		return err
	}
	entries, err := file.ReadDir(-1)
	if err := errors.Join(err, file.Close()); err != nil {
		return err
	}
	for _, entry := range entries {
		if err := visit(entry); err != nil {
			return err
		}
	}
	return nil
}

// syncTree syncs dir and all directories below it.
func syncTree(root *os.Root, dir string) error {
	err := forEach(root, dir, func(entry fs.DirEntry) error {
		if !entry.IsDir() {
			return nil
		}
		return syncTree(root, filepath.Join(dir, entry.Name()))
	})
	if err != nil {
		return err
	}
	return syncDir(root.Open, dir)
}

// syncDir makes the names in dir durable. Windows and some network file systems have no way to ask for that.
func syncDir(open func(string) (*os.File, error), dir string) error {
	if runtime.GOOS == "windows" {
		return nil
	}
	file, err := open(dir)
	if err != nil {
		return err
	}
	if err = file.Sync(); errors.Is(err, errors.ErrUnsupported) || errors.Is(err, syscall.EINVAL) {
		err = nil
	}
	return errors.Join(err, file.Close())
}

// LacksFiles reports whether a directory is missing, or has only empty directories. It returns false if it cannot tell.
func LacksFiles(dir string) bool {
	entries, err := os.ReadDir(dir)
	if err != nil {
		return errors.Is(err, os.ErrNotExist)
	}
	return !slices.ContainsFunc(entries, func(e os.DirEntry) bool { return !e.IsDir() || !LacksFiles(filepath.Join(dir, e.Name())) })
}

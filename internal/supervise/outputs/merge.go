// This file adds a staged tree to what earlier deliveries have brought. Nothing here follows a link.

package outputs

import (
	"fmt"
	"io/fs"
	"os"
	"path/filepath"
)

// merge moves staged to target. The caller syncs the parent of target.
func merge(root *os.Root, staged, target string) error {
	old, err := lookUp(root, target)
	if err != nil {
		return err
	}
	fresh, err := root.Lstat(staged)
	switch {
	case err != nil:
		return err
	case old == nil:
	case !isSameType(old, fresh):
		if err := moveAside(root, staged, target); err != nil {
			return err
		}
	case old.IsDir():
		err := forEach(root, staged, func(entry fs.DirEntry) error {
			return merge(root, filepath.Join(staged, entry.Name()), filepath.Join(target, entry.Name()))
		})
		if err != nil {
			return err
		}
		return syncDir(root.Open, target)
	}
	return root.Rename(staged, target)
}

// moveAside gives target a name that neither its directory nor the rest of the delivery uses.
func moveAside(root *os.Root, staged, target string) error {
	for n := 1; ; n++ {
		name := fmt.Sprintf("%.60s.~%d~", filepath.Base(target), n) // 60 characters of 4 bytes leave room for the suffix
		aside := filepath.Join(filepath.Dir(target), name)
		present, err := lookUp(root, aside)
		if present == nil && err == nil {
			present, err = lookUp(root, filepath.Join(filepath.Dir(staged), name))
		}
		if err != nil {
			return err
		}
		if present == nil {
			return root.Rename(target, aside)
		}
	}
}

// chargeKept charges for everything at target that a merge of staged would not replace.
func chargeKept(root *os.Root, staged, target string, quota *quota) error {
	old, err := lookUp(root, target)
	if old == nil {
		return err
	}
	switch fresh, err := lookUp(root, staged); {
	case err != nil:
		return err
	case fresh == nil || !isSameType(old, fresh):
		return chargeTree(root, target, quota)
	case !old.IsDir():
		return nil
	}
	return forEach(root, target, func(entry fs.DirEntry) error {
		return chargeKept(root, filepath.Join(staged, entry.Name()), filepath.Join(target, entry.Name()), quota)
	})
}

// chargeTree charges for name and everything below it.
func chargeTree(root *os.Root, name string, quota *quota) error {
	info, err := root.Lstat(name)
	if err != nil {
		return err
	}
	if !info.IsDir() {
		return quota.charge(info.Size())
	}
	if err := quota.charge(0); err != nil {
		return err
	}
	return forEach(root, name, func(entry fs.DirEntry) error {
		return chargeTree(root, filepath.Join(name, entry.Name()), quota)
	})
}

func isSameType(a, b fs.FileInfo) bool { return a.Mode().Type() == b.Mode().Type() }

// This file remembers the files that have once belonged to the service.
//
// An old token stays on the disk, and often valid, after its key, its group or its whole run has gone. The store forgets
// those, so the list is in the state directory.

package packing

import (
	"encoding/json"
	"errors"
	"fmt"
	"io/fs"
	"os"
	"path/filepath"
	"slices"

	"github.com/swactor/provisioning/cmd/provisiond/internal/statedir"
)

// FormerFiles is the list of one service. It is stored as a JSON array, which later releases have to read.
type FormerFiles struct {
	State string // the state directory
	// Project is the directory of the service's file. Paths inside it are stored as relative ones, so that it may be moved.
	Project string
}

func (f FormerFiles) path() string { return filepath.Join(f.State, statedir.Withheld) }

// Read returns the paths for [Source.Former].
func (f FormerFiles) Read() (paths []string, err error) {
	text, err := os.ReadFile(f.path())
	if errors.Is(err, fs.ErrNotExist) {
		return nil, nil
	} else if err != nil {
		return nil, err
	}
	if err := json.Unmarshal(text, &paths); err != nil {
		return nil, fmt.Errorf("%s is damaged: %w; delete it once no old secret is among the files", f.path(), err)
	}
	for i, path := range paths {
		if !filepath.IsAbs(path) {
			paths[i] = filepath.Join(f.Project, path)
		}
	}
	return paths, nil
}

// Add takes absolute paths, and adds the credentials that the environment names. It keeps only regular files: a name is
// free again once its file is deleted, and the outputs of one run may be the input of the next.
func (f FormerFiles) Add(paths []string) error {
	known, err := f.Read()
	if err != nil {
		return err
	}
	paths = slices.Compact(slices.Sorted(slices.Values(slices.Concat(known, paths, credentialFiles()))))
	paths = slices.DeleteFunc(paths, func(path string) bool {
		info, err := os.Stat(path)
		return errors.Is(err, fs.ErrNotExist) || err == nil && !info.Mode().IsRegular()
	})
	if slices.Equal(paths, known) { // the disk may be full
		return nil
	}
	for i, path := range paths {
		if name, err := filepath.Rel(f.Project, path); err == nil && filepath.IsLocal(name) {
			paths[i] = name
		}
	}
	text, err := json.MarshalIndent(paths, "", "  ")
	if err != nil {
		return err
	}
	return statedir.Replace(f.path(), append(text, '\n'))
}

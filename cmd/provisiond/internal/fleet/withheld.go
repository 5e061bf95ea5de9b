// This file keeps the files of the service out of later archives.

package fleet

import (
	"path/filepath"

	"github.com/swactor/provisioning/cmd/provisiond/internal/config"
	"github.com/swactor/provisioning/cmd/provisiond/internal/packing"
)

func formerFilesOf(file *config.File) packing.FormerFiles {
	return packing.FormerFiles{State: file.State, Project: file.Dir()}
}

// RememberPrivateFiles is for a fleet that comes into force. That need not ship any files, because a later one may.
func (f *Fleet) RememberPrivateFiles() error {
	paths := f.File.PrivatePaths()
	for _, g := range f.File.Groups {
		if g.Program.Dir == "" {
			continue
		}
		for _, name := range f.choices.Programs[g.Spec.GroupID].Withheld { // another host may have found these
			paths = append(paths, filepath.Join(g.Program.Dir, name))
		}
	}
	return formerFilesOf(f.File).Add(paths)
}

// This file fits a fleet into the project and the repository around its file.

package fleet

import "github.com/swactor/provisioning/cmd/provisiond/internal/config"

// ProjectNotes returns the notes about the shell and the directory of each group. It packs no directory itself, so
// before an examination it covers only those that are about to be deployed.
func (c *Candidate) ProjectNotes() []config.Fault {
	packed := c.Directories()
	for id, d := range c.directories {
		if d.Err == nil {
			packed[id] = d.Packed
		}
	}
	return c.File.ProjectNotes(packed)
}

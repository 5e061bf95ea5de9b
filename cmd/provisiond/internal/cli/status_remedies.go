// This file has the lines of the command status that begin with ">".

package cli

import (
	"fmt"
	"slices"

	"github.com/swactor/provisioning/cmd/provisiond/internal/remedies"
)

// remedies returns those of the lines that need attention, each once.
func (v *statusView) remedies() (all []string) {
	for _, line := range v.Attention {
		for _, command := range remedies.Commands(line.Remedies, line.Group, line.Node) {
			if line.Group != "" {
				command = fmt.Sprintf("%s: %s", line.Group, command)
			}
			if !slices.Contains(all, command) {
				all = append(all, command)
			}
		}
	}
	return all
}

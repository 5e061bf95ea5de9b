// This file refuses a file that would erase a database whose commands run, although it has never passed a health check.

package fleet

import (
	"errors"

	"github.com/swactor/provisioning"
	"github.com/swactor/provisioning/internal/core"
)

// CheckFounders asks the keeper of the running controller, because only the reports of the machines tell. A start has none yet,
// so it accepts the file, and the keeper holds the founders.
func (c *Candidate) CheckFounders(running *provisioning.Controller) error {
	var faults []error
	for _, g := range c.File.Groups {
		keeper, isKept := core.As[core.Members](running.Tenant(g.Spec.GroupID))
		if !isKept {
			continue
		}
		if err := keeper.JudgePlan(c.plan); err != nil {
			faults = append(faults, c.File.Errorf(g.Key, "%w", invalidEdit("is refused, because "+err.Error())))
		}
	}
	return errors.Join(faults...)
}

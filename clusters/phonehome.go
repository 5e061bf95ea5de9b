// This file notices a program on a backend without phonehome, whose machines would be ready and billed, and never run it.
//
// A user's wrappers hide what kind a backend is, so Apply cannot refuse such a Spec. The mistake shows only once a machine
// is ready. It is then reported in the condition of the group, and in the log.

package clusters

import (
	"slices"

	"github.com/swactor/provisioning"
	"github.com/swactor/provisioning/condition"
	"github.com/swactor/provisioning/internal/conditions/assess"
	"github.com/swactor/provisioning/internal/core"
	"github.com/swactor/provisioning/internal/core/lifecycle"
	"github.com/swactor/provisioning/internal/scaling/sizing"
	programs "github.com/swactor/provisioning/internal/supervise/program"
)

// lacksPhonehome reports whether a group has a program and a ready machine, but no machine whose reports could reach the
// manager. It is false during a deletion, and once a program has worked in the group.
func (s *snapshot) lacksPhonehome(id provisioning.NodeGroupID) bool {
	if s.controller == nil || s.report.Groups[id].State == condition.Ready {
		// The report is still that of the last look, or empty in a call of show. Trusting it spares an idle cluster the
		// checks below.
		return false
	}
	driver := s.controller.Driver()
	if s.entry.Stage != living || !s.entry.Spec.Groups[id].hasProgram() || driver.StatusOf(id).Ready == 0 {
		return false
	}
	if memo, _, _ := programs.Read(s.controller, id); len(memo.Good) > 0 {
		// A program has worked in this group. The error is ignored because the keeper replaces a damaged memo.
		return false
	}
	return !slices.ContainsFunc(driver.NodesOf(id), func(record provisioning.ManagedNode) bool { return s.manager.mayHear(&record) })
}

// mayHear reports whether the reports of a machine could reach the manager. That takes a handler, and a machine that may use
// phonehome.
func (m *Manager) mayHear(record *provisioning.ManagedNode) bool {
	return m.hasHandler.Load() && lifecycle.MayUsePhonehome(record)
}

// warnWithoutPhonehome makes a controller log a warning, at most once, when a machine with a program is ready and cannot
// report.
func (c *cluster) warnWithoutPhonehome(controller *provisioning.Controller) {
	hasWarned := false
	controller.OnEvent(func(e provisioning.Event) {
		if e.Kind != provisioning.EventReady || hasWarned {
			return
		}
		id, _, _ := sizing.SlotOf(e.Node)
		route, isRouted := c.manager.routes.Load(controller.Driver().ShapeOf(id).RunID)
		hasProgram := isRouted && route.(*wiring).entry.Spec.Groups[id].hasProgram()
		record, has := controller.Driver().Node(e.Node)
		if hasProgram && has && !c.manager.mayHear(&record) {
			hasWarned = true
			core.Root.Logger(controller).Warn(assess.NeedsPhonehome, "group", id)
		}
	})
}

// This file notices a program on a backend without phonehome, whose machines would be ready and billed, and never run it.
//
// A user's wrappers hide what kind a backend is, so that shows only once a machine is ready.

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

func (s *snapshot) lacksPhonehome(id provisioning.NodeGroupID) bool {
	if s.controller == nil || s.report.Groups[id].State == condition.Ready { // by the last look, which spares an idle cluster the rest
		return false
	}
	driver := s.controller.Driver()
	if s.entry.Stage != living || !s.entry.Spec.Groups[id].hasProgram() || driver.StatusOf(id).Ready == 0 {
		return false
	}
	if memo, _, _ := programs.Read(s.controller, id); len(memo.Good) > 0 { // one has worked; the keeper replaces a damaged memo
		return false
	}
	return !slices.ContainsFunc(driver.NodesOf(id), func(record provisioning.ManagedNode) bool { return s.manager.mayHear(&record) })
}

func (m *Manager) mayHear(record *provisioning.ManagedNode) bool {
	return m.hasHandler.Load() && lifecycle.MayUsePhonehome(record)
}

// warnWithoutPhonehome logs one warning in the life of a controller.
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
		if hasWarned = hasProgram && has && !c.manager.mayHear(&record); hasWarned {
			core.Root.Logger(controller).Warn(assess.NeedsPhonehome, "group", id)
		}
	})
}

// This file has the lines about the cluster as a whole. A cluster that is as desired has no wait, and its groups are ready,
// even if its store fails or it is paused. So these lines come from its status.

package notices

import (
	"errors"
	"slices"
	"strings"
	"time"

	"github.com/swactor/provisioning"
	"github.com/swactor/provisioning/condition"
	"github.com/swactor/provisioning/internal/conditions/reasons"
	"github.com/swactor/provisioning/internal/core/lifecycle"
	"github.com/swactor/provisioning/internal/core/wait"
	"github.com/swactor/provisioning/internal/scaling/sizing"
)

// maxOverdue is how late a pass may be.
const maxOverdue = time.Minute

// Health returns why the cluster is not driven, or nil.
func Health(s provisioning.Status) error {
	switch {
	case !s.Running:
		return errors.New("the service does not run")
	case s.Driver.HookTook > maxOverdue:
		return errors.New("the event hook blocks every pass")
	case s.Overdue > maxOverdue:
		return errors.New("a pass is overdue")
	}
	return nil
}

// serviceLines says what would keep the service from any repair.
func (f *Facts) serviceLines() (all []Line) {
	s := &f.Status
	if err := Health(*s); err != nil {
		badge := "stuck"
		if !s.Running {
			badge = "stopped"
		}
		all = append(all, lineOf(Red, "", "%v", err).standingFor(causeOf(wait.NotRunning), badge))
	}
	if lost, ok := s.NotInForce.(interface{ Advice() string }); ok {
		all = append(all, lineOf(Red, "", "Nobody knows the jobs: %s", lost.Advice()))
	} else if s.TearingDown && errors.Is(s.NotInForce, provisioning.ErrTeardown) {
		all = append(all, lineOf(InProgress, "", "This process continues a teardown, so it rents nothing"))
	} else if s.NotInForce != nil {
		all = append(all, lineOf(Red, "", "The shape that the process was started with is not in force: %v", s.NotInForce))
	}
	if err := s.StoreErr(); err != nil {
		text := err.Error()
		line := lineOf(Red, "", "%s%s", strings.ToUpper(text[:1]), text[1:])
		all = append(all, line.standingFor(causeOf(wait.StoreFails), "store fails").offering(remediesOf(wait.StoreFails)...))
	}
	if s.Paused || s.PauseReason != "" {
		all = append(all, f.pauseLine())
	}
	return all
}

func (f *Facts) pauseLine() Line {
	if why := f.Status.PauseReason; why != "" { // only its condition knows whether a resume helps
		return lineOf(Red, "", "The cluster is paused, because %s", why).standingFor(condition.StoreOutdated, "paused")
	}
	text := "The cluster is paused: no machine is rented, so nothing is repaired"
	if f.Status.PausedAll {
		text = "Everything is paused: no machine is rented, and nodes that are not desired stay"
	}
	if held := f.groupsWith(condition.Paused); len(held) > 0 {
		text += ". That holds back " + strings.Join(held, ", ")
	}
	return lineOf(Red, "", "%s", text).standingFor(condition.Paused, "paused").offering(remediesOf(wait.Paused)...)
}

// inventoryLines says where the provider and the store may disagree.
func (f *Facts) inventoryLines() (all []Line) {
	s := &f.Status
	if text := f.Cluster.ListError(); text != "" {
		all = append(all, lineOf(Amber, "", "The provider's machines cannot be listed, so lost and forgotten ones may go unnoticed: %s", text))
	}
	if s.Forgotten > 0 && s.PauseReason == "" { // that reason says it already
		all = append(all, lineOf(Amber, "", "Machines of this run that the store does not know, and that are billed: %d. "+
			"Any that may have data stay until their quorum takes them back, you give them up, or you put the latest store back", s.Forgotten))
	}
	if s.Strangers > 0 {
		all = append(all, lineOf(Amber, "", "Machines of this run that no slot remembers: %d", s.Strangers))
	}
	if calls := f.Cluster.StillRunning; len(calls) > 0 {
		all = append(all, lineOf(Amber, "", "Calls that outlived their deadline: %d. The first is the call to %s of %s", len(calls), calls[0].Kind.Words(), calls[0].Node))
	}
	for _, id := range f.strayGroups() {
		all = append(all, lineOf(InProgress, id, "The group %s has nothing but forgotten machines, which stay because they may have data", id).offering(reasons.Erase))
	}
	return all
}

// strayGroups returns the groups that have nothing but forgotten machines, which are held.
func (f *Facts) strayGroups() (strays []groupID) {
	for i := range f.Slots {
		if !f.Slots[i].Held {
			continue
		}
		record, _ := f.Nodes.Node(f.Slots[i].Node) // a slot without a node has no orphan
		if n := lifecycle.FromRecord(&record); n.Orphan != nil {
			if id, _, isSlot := sizing.SlotOf(n.Orphan.Node); isSlot && !slices.Contains(strays, id) {
				strays = append(strays, id)
			}
		}
	}
	return slices.DeleteFunc(strays, func(id groupID) bool {
		g := f.statusOf(id)
		return g.Desired > 0 || g.Retained
	})
}

// statusOf returns the zero value for an unknown group.
func (f *Facts) statusOf(id groupID) provisioning.GroupStatus {
	if i := slices.IndexFunc(f.Status.Groups, func(g provisioning.GroupStatus) bool { return g.Group == id }); i >= 0 {
		return f.Status.Groups[i]
	}
	return provisioning.GroupStatus{}
}

func (f *Facts) warningLines() (all []Line) {
	for _, text := range f.Warnings[:min(len(f.Warnings), maxOfKind)] {
		all = append(all, lineOf(Amber, "", "%s", text))
	}
	return all
}

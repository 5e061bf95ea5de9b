// This file tells a scaler about the groups that its group needs.

package members

import (
	"cmp"
	"maps"
	"slices"
	"strings"

	"github.com/swactor/provisioning"
	"github.com/swactor/provisioning/internal/core"
	"github.com/swactor/provisioning/internal/supervise/membership"
	"github.com/swactor/provisioning/internal/supervise/needs"
	"github.com/swactor/provisioning/members/internal/group"
	"github.com/swactor/provisioning/members/internal/machine"
)

// adopt lets another tenant of the group follow its needs, and reports whether that one can.
func (rel *relations) adopt(other provisioning.Tenant) bool {
	scaler, follows := core.As[core.NeedsUser](other)
	isPlain := rel.declared && !rel.IsCoupled && !rel.isSized() && rel.Own == nil
	if !follows || !isPlain || !scaler.UseNeeds(rel) {
		return false
	}
	rel.scaler = scaler
	return true
}

// ReadNeeds implements [needs.Source].
func (rel *relations) ReadNeeds(c *provisioning.Controller) needs.State {
	rel.keeper.mu.Lock()
	defer rel.keeper.mu.Unlock()
	return rel.readNeeds(c)
}

func (rel *relations) readNeeds(c *provisioning.Controller) needs.State {
	driver := c.Driver()
	s := needs.State{Hosts: make(map[string]string), Own: make(map[string]string)}
	for _, id := range rel.Needs {
		needed := rel.peers[id]
		section := needed.roster.readSection(c)
		hosts := rel.HostsOf(section)
		if id == rel.ID {
			s.Own[membership.HostsVariable(id)] = strings.Join(hosts, ",")
			continue
		}
		s.Hosts[membership.HostsVariable(id)] = strings.Join(hosts, ",")
		for _, m := range needed.Machines {
			if needed.Kind.Retires(m) {
				s.Retiring = append(s.Retiring, needed.relations.asServer(m))
			}
		}
		s.Falters = s.Falters || len(hosts) <= len(section.Faltering)
		s.Restarted = s.Restarted || needed.MayHaveRestarted()
		if hosts == nil {
			s.Missing = cmp.Or(s.Missing, id)
		}
		// A new process may learn of the needs before its shape has the group, and that must not end any job.
		needed.relations.noteExistence(section, driver)
		goes := needed.Ends || needed.relations.goesAltogether(driver)
		isMerelyLate := !needed.relations.hasExisted && !rel.goesAltogether(driver)
		if goes && !isMerelyLate {
			s.Going = cmp.Or(s.Going, id)
			s.Gone = s.Gone || !slices.ContainsFunc(section.Members, needed.MayAnswerAgain)
		} else if needed.AwaitsScalers() {
			s.Going = cmp.Or(s.Going, id)
		}
	}
	return s
}

func (rel *relations) noteExistence(own group.Section, driver *provisioning.ClusterDriver) {
	rel.hasExisted = rel.hasExisted || len(own.Members) > 0 || driver.ShapeOf(rel.ID).Group(rel.ID) != nil
}

func (rel *relations) asServer(m *machine.Machine) needs.Server {
	return needs.Server{Variable: membership.HostsVariable(rel.ID), Host: m.Host}
}

// DependentOf implements [quorum.Keeper].
func (rel *relations) DependentOf(m *machine.Machine) (worker provisioning.LogicalNodeID) {
	for _, id := range slices.Sorted(maps.Keys(rel.peers)) {
		if user := rel.peers[id]; user.relations.scaler != nil && slices.Contains(user.Needs, rel.ID) {
			worker = cmp.Or(worker, user.relations.workerThatReliesOn(rel.controller, rel.asServer(m)))
		}
	}
	return worker
}

// AnyWorker implements [quorum.Keeper].
func (rel *relations) AnyWorker() provisioning.LogicalNodeID {
	for _, id := range slices.Sorted(maps.Keys(rel.peers)) {
		if user := rel.peers[id]; user.relations.scaler != nil && rel.IsNeededBy(user.View) {
			if working := user.relations.finishing(rel.controller.Driver()); working != nil {
				return working[0]
			}
		}
	}
	return ""
}

// workerThatReliesOn returns "" if the scaler of this group has none.
func (rel *relations) workerThatReliesOn(c *provisioning.Controller, server needs.Server) provisioning.LogicalNodeID {
	needed := rel.readNeeds(c)
	records := c.Driver().NodesOf(rel.ID)
	for i := range records {
		n, _ := machine.NodeOf(&records[i])
		if given, isKnown := rel.scaler.GivenTo(n.Key); n.MayWork && (!isKnown || needed.ReliesOn(given, server)) {
			return n.Key.Node
		}
	}
	return ""
}

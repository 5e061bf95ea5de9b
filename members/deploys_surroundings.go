// This file does for a deploy what needs the controller or the other groups (M20).

package members

import (
	"maps"
	"slices"

	"github.com/swactor/provisioning"
	"github.com/swactor/provisioning/internal/core"
	"github.com/swactor/provisioning/internal/core/lifecycle"
	"github.com/swactor/provisioning/internal/scaling/reserve"
	"github.com/swactor/provisioning/members/internal/group"
)

// surroundings implements [group.Surroundings].
type surroundings struct {
	*deploys
	records []provisioning.ManagedNode // of the present look
}

func (s surroundings) WhyAwaitWork() string {
	found := s.relations.findUser(s.controller.Driver())
	s.DrainsWorkers = !found.IsTask
	return found.DescribeWait()
}

func (s surroundings) LaggingProxies() (all []group.Proxy) {
	for _, user := range s.proxyGroups() {
		all = append(all, s.View.LaggingProxies(s.SectionOf(s.records, reserve.Stored{}), user.View)...)
	}
	return all
}

func (s surroundings) IsScaled() bool { return s.relations.scaler != nil }

func (s surroundings) IsSoldOut(index int) bool {
	n := lifecycle.ReadSlot(s.controller, provisioning.NewLogicalNodeID(s.ID, index))
	lasts := slices.Contains([]lifecycle.Refusal{lifecycle.SoldOut, lifecycle.Quota, lifecycle.BadSpec, lifecycle.Capped}, n.Create.Refusal)
	return !n.HasMachine() && (lasts || n.Create.AwaitsAlternative)
}

// proxyGroups returns the users from which the deploy of this group may take addresses.
func (de *deploys) proxyGroups() (all []*tenant) {
	for _, id := range slices.Sorted(maps.Keys(de.peers)) {
		user := de.peers[id]
		if isUser := de.IsNeededBy(user.View); isUser && de.OffersLessTo(user.View) {
			all = append(all, user)
		}
	}
	return all
}

// awaitsPermits reports whether a needed group has yet to read its permits from the store. A proxy that got its list before
// that would get back a server that is stopped.
func (de *deploys) awaitsPermits() bool {
	hasYetToBegin := func(id provisioning.NodeGroupID) bool { return de.peers[id].Own != nil && de.peers[id].epoch == 0 }
	return slices.ContainsFunc(de.Needs, hasYetToBegin) && de.FollowsLists()
}

// updateProxies rebuilds the lists of the proxies, once this group has read its permits.
func (de *deploys) updateProxies() {
	for _, user := range de.proxyGroups() {
		if user.serves(de.controller) {
			user.roster.look()
		}
	}
}

// endHaltOfProgram lets a rollout go on once the program is corrected that may have halted it. If the image was at fault, it halts again.
func (de *deploys) endHaltOfProgram(c *provisioning.Controller) error {
	de.keeper.mu.Lock()
	isDue := de.Program.EndsHalt && de.StoredProgram.EndsHalt
	de.keeper.mu.Unlock()
	if !isDue {
		return nil
	}
	if c.Driver().StatusOf(de.ID).Halted > 0 {
		if err := c.Retry(de.ID); err != nil {
			return err
		}
	}
	de.keeper.mu.Lock()
	defer de.keeper.mu.Unlock()
	de.Program.EndsHalt = false
	return nil
}

// CountLostCanary leaves the only count to the controller, so that lost canaries and suspected machines share the limit.
func (s surroundings) CountLostCanary(index int) (isCounted bool) {
	slot := provisioning.NewLogicalNodeID(s.ID, index)
	n := lifecycle.InSlot(s.controller.Driver(), slot)
	if n.Unreplaced || n.Phase == lifecycle.Vacant { // a stand-in has taken the place of a slot without a node
		return true
	}
	if !n.IsReady() { // otherwise its successor has come up since the last look
		s.observe(provisioning.Observation{Kind: core.CanaryLost, Node: slot})
	}
	return false
}

func (s surroundings) WhyAtLimit() string { return s.controller.Driver().StatusOf(s.ID).AtLimit }

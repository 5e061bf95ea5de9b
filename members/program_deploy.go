// This file does for a deploy what needs the controller or the other groups (M20).

package members

import (
	"maps"
	"slices"

	"github.com/swactor/provisioning"
	"github.com/swactor/provisioning/internal/core/lifecycle"
	"github.com/swactor/provisioning/internal/scaling/reserve"
	"github.com/swactor/provisioning/members/internal/group"
)

// surroundings implements [group.Surroundings].
type surroundings struct {
	*tenant
	records []provisioning.ManagedNode // of the present look
}

func (s surroundings) WhyAwaitWork() string {
	found := s.findUser(s.controller.Driver())
	s.DrainsWorkers = !found.IsTask
	return found.DescribeWait()
}

func (s surroundings) LaggingProxies() (all []group.Proxy) {
	for _, user := range s.proxyGroups() {
		all = append(all, s.View.LaggingProxies(s.SectionOf(s.records, reserve.Stored{}), user.View)...)
	}
	return all
}

func (s surroundings) IsScaled() bool { return s.scaler != nil }

func (s surroundings) IsSoldOut(index int) bool {
	n := lifecycle.ReadSlot(s.controller, provisioning.NewLogicalNodeID(s.ID, index))
	lasts := slices.Contains([]lifecycle.Refusal{lifecycle.SoldOut, lifecycle.Quota, lifecycle.BadSpec, lifecycle.Capped}, n.Create.Refusal)
	return !n.HasMachine() && (lasts || n.Create.AwaitsAlternative)
}

// proxyGroups returns the users from which the deploy of this group may take addresses.
func (t *tenant) proxyGroups() (all []*tenant) {
	for _, id := range slices.Sorted(maps.Keys(t.peers)) {
		user := t.peers[id]
		if isUser := user != t && slices.Contains(user.Needs, t.ID); isUser && t.OffersLessTo(user.View) {
			all = append(all, user)
		}
	}
	return all
}

// awaitsPermits reports whether a needed group has yet to read its permits from the store. A proxy that got its list before
// that would get back a server that is stopped.
func (t *tenant) awaitsPermits() bool {
	hasYetToBegin := func(id provisioning.NodeGroupID) bool { return t.peers[id].Own != nil && t.peers[id].epoch == 0 }
	return slices.ContainsFunc(t.Needs, hasYetToBegin) && t.FollowsLists()
}

// updateProxies follows that reading.
func (t *tenant) updateProxies() {
	for _, user := range t.proxyGroups() {
		if user.serves(t.controller) {
			user.look()
		}
	}
}

// endHaltOfProgram lets a rollout go on once the program is corrected that may have halted it. If the image was at fault, it halts again.
func (t *tenant) endHaltOfProgram(c *provisioning.Controller) error {
	t.keeper.mu.Lock()
	isDue := t.Program.EndsHalt && t.StoredProgram.EndsHalt
	t.keeper.mu.Unlock()
	if !isDue {
		return nil
	}
	if c.Driver().StatusOf(t.ID).Halted > 0 {
		if err := c.Retry(t.ID); err != nil {
			return err
		}
	}
	t.keeper.mu.Lock()
	defer t.keeper.mu.Unlock()
	t.Program.EndsHalt = false
	return nil
}

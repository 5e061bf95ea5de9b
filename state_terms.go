// This file has the terms of the groups, which are the rules that differ from group to group without
// being part of a shape. For example, one group has data, and another is sized by a pool. A
// Controller collects them in controller_keeper.go. A bare driver has only those that its Store
// remembers.

package provisioning

import (
	"maps"
	"slices"

	"github.com/swactor/provisioning/internal/core/seam"
)

// groupTerms are the terms of one group. The type is in package seam because a keeper fills it in.
type groupTerms = seam.Terms

// termsByGroup needs no entry for an ordinary group. Copies of a Config share it, so edit only a clone.
type termsByGroup map[NodeGroupID]groupTerms

// edit changes the terms of some groups.
func (t termsByGroup) edit(change func(*groupTerms), groups ...NodeGroupID) {
	for _, group := range groups {
		terms := t[group]
		change(&terms)
		t[group] = terms
	}
}

// clone never returns nil.
func (t termsByGroup) clone() termsByGroup { return maps.Collect(maps.All(t)) }

// groupsWith returns the groups whose terms have a property, in order.
func (t termsByGroup) groupsWith(has func(groupTerms) bool) (groups []NodeGroupID) {
	for group, terms := range t {
		if has(terms) {
			groups = append(groups, group)
		}
	}
	slices.Sort(groups)
	return groups
}

func (t termsByGroup) stateful() []NodeGroupID {
	return t.groupsWith(func(terms groupTerms) bool { return terms.Stateful })
}

func (t termsByGroup) retained() []NodeGroupID {
	return t.groupsWith(func(terms groupTerms) bool { return terms.Retained })
}

func (t termsByGroup) heldAtZero() []NodeGroupID {
	return t.groupsWith(func(terms groupTerms) bool { return terms.HeldAtZero })
}

// runTerms are the rules that concern the machines of no particular group; see seam.Host.
type runTerms struct{ holdsStrays, ownsRun bool }

// This file warns of a spread quorum whose majority is in one place.
//
// That happens if a zone is sold out when a slot rents. The slot then takes another zone, and nothing moves it back.

package notices

import (
	"cmp"
	"strings"

	"github.com/swactor/provisioning"
	"github.com/swactor/provisioning/internal/core/lifecycle"
)

// smallestSpread is the size from which a quorum can outlast the loss of a member.
const smallestSpread = 3

// place is what may fail as a whole: a zone, or else an alternative whose zone the provider chooses.
type place struct {
	provider     provisioning.ProviderKind
	region, name string
}

func placeOf(provider provisioning.ProviderKind, region, zone, alternative string) place {
	if zone != "" {
		return place{provider, region, "the zone " + zone}
	}
	return place{provider, region, "the alternative " + alternative}
}

// spreadLines leaves out a quorum while a rollout or a repair changes its members.
func (f *Facts) spreadLines() (all []Line) {
	for group := range ByGroup(f.Slots) {
		if !group[0].Stateful || len(group) < smallestSpread {
			continue
		}
		spec := f.Shape.Group(group[0].Group)
		if spec == nil || !spreadsOverPlaces(spec) || len(group) != spec.Count-len(spec.Except) {
			continue
		}
		if where, names := majorityOf(group, f.Nodes); names != nil {
			all = append(all, lineOf(Amber, group[0].Group, "The quorum %s has its majority in %s (%s), so it would not survive an outage there. "+
				"Replace one of these members once another alternative has machines; it takes three to spread a quorum",
				group[0].Group, where.name, strings.Join(names, ", ")))
		}
	}
	return all
}

// spreadsOverPlaces is false for a group that is meant to stay in one zone, and spreads only over instance types, for example.
// No member that is replaced could leave that zone.
func spreadsOverPlaces(spec *provisioning.NodeGroupSpec) bool {
	places := make(map[place]bool)
	for _, a := range spec.Capacity.Alternatives {
		places[placeOf(cmp.Or(a.Provider, spec.Provider), cmp.Or(a.Shape.Region, spec.Shape.Region), cmp.Or(a.Shape.Zone, spec.Shape.Zone), a.Name)] = true
	}
	return spec.Capacity.Spread && len(places) > 1
}

// majorityOf returns the place that has more than half of the members, and their slots. It returns no slots if there is no
// such place, or if a member is not ready.
func majorityOf(group []provisioning.Explanation, nodes Nodes) (where place, names []string) {
	byPlace := make(map[place][]string)
	for i := range group {
		e := &group[i]
		record, exists := nodes.Node(e.Node)
		n := lifecycle.FromRecord(&record)
		if !exists || record.Attempt != e.Attempt || !IsCalm(e) || e.Leaving == "outdated" || n.Machine.Alternative == "" {
			return place{}, nil
		}
		p := placeOf(n.Spec.Provider, n.Spec.Shape.Region, n.Spec.Shape.Zone, n.Machine.Alternative)
		if byPlace[p] = append(byPlace[p], string(e.Node)); 2*len(byPlace[p]) > len(group) {
			where, names = p, byPlace[p]
		}
	}
	return where, names
}

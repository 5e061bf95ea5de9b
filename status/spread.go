// This file warns of a spread quorum whose majority is in one place.
//
// That happens if a zone is sold out when a slot rents. The slot then takes another zone, and nothing moves it back.

package status

import (
	"cmp"
	"fmt"
	"strings"

	"github.com/swactor/provisioning"
)

// smallestSpread is the size from which a quorum can outlast the loss of a member.
const smallestSpread = 3

// place is what may fail as a whole: a zone, or else an alternative whose zone the provider chooses.
type place struct {
	provider     provisioning.ProviderKind
	region, name string
}

func placeOf(m machine) place {
	if m.Zone != "" {
		return place{m.Provider, m.Region, "the zone " + m.Zone}
	}
	return place{m.Provider, m.Region, "the alternative " + m.Alternative}
}

// spreadConcerns leaves out a quorum while a rollout or a repair changes its members.
func spreadConcerns(slots []provisioning.Explanation, shape provisioning.ClusterShape, nodes nodeSource) (all []concern) {
	for group := range byGroup(slots) {
		if !group[0].Stateful || len(group) < smallestSpread {
			continue
		}
		spec := shape.Group(group[0].Group)
		if spec == nil || !spreadsOverPlaces(spec) || len(group) != spec.Count-len(spec.Except) {
			continue
		}
		if where, names := majorityOf(group, nodes); names != nil {
			all = append(all, concern{Urgency: 1, Text: cut(fmt.Sprintf("The quorum %s has its majority in %s (%s), so it would not survive an outage there. "+
				"Replace one of these members once another alternative has machines; it takes three to spread a quorum",
				group[0].Group, where.name, strings.Join(names, ", ")))})
		}
	}
	return all
}

// spreadsOverPlaces is false for a group that is meant to stay in one zone, and spreads only over instance types, for example.
// No member that is replaced could leave that zone.
func spreadsOverPlaces(spec *provisioning.NodeGroupSpec) bool {
	places := make(map[place]bool)
	for _, a := range spec.Capacity.Alternatives {
		places[placeOf(machine{Provider: cmp.Or(a.Provider, spec.Provider), Alternative: a.Name,
			Region: cmp.Or(a.Shape.Region, spec.Shape.Region), Zone: cmp.Or(a.Shape.Zone, spec.Shape.Zone)})] = true
	}
	return spec.Capacity.Spread && len(places) > 1
}

// majorityOf returns the place that has more than half of the members, and their slots. It returns no slots if there is no
// such place, or if a member is not ready.
func majorityOf(group []provisioning.Explanation, nodes nodeSource) (where place, names []string) {
	byPlace := make(map[place][]string)
	for i := range group {
		e := &group[i]
		m := entryOf(e, nodes, work{}).Machine
		if stateOf(e) != ready || m.Alternative == "" {
			return place{}, nil
		}
		p := placeOf(m)
		if byPlace[p] = append(byPlace[p], string(e.Node)); 2*len(byPlace[p]) > len(group) {
			where, names = p, byPlace[p]
		}
	}
	return where, names
}

// This file makes one template of a list of alternatives. A slot may want such a list, and a
// rollout may fall back to one, but a node always has the template of one alternative.

package provisioning

import (
	"crypto/sha256"
	"math"
	"slices"
	"time"
)

// rank is an [Alternative.Rank].
type rank int32

// noRank is worse than every rank.
const noRank rank = math.MaxInt32

// alternative is an Alternative with its complete spec.
type alternative struct {
	Alternative
	template *template
}

func (a *alternative) rank() rank { return rank(a.Rank) }

// capacityPolicy is a Capacity without its list, which the template has.
type capacityPolicy struct {
	spread       bool
	returnAfter  time.Duration
	keepStandIns bool
}

func (c *Capacity) policy() capacityPolicy {
	return capacityPolicy{c.Spread, time.Duration(c.ReturnAfterSeconds) * time.Second, c.KeepStandIns}
}

// addAlternatives turns the new template of a group into a list. The digest of a list
// changes with every edit, while those of its alternatives depend on their specs only.
func (t *template) addAlternatives(group *NodeGroupSpec) {
	h := sha256.New()
	h.Write(t.digest[:])
	for _, a := range group.Capacity.Alternatives {
		t.alternatives = append(t.alternatives, alternative{a, newTemplate(t.spec.RunID, group.with(&a))})
		h.Write(newTemplate("", NodeGroupSpec{Provider: a.Provider, Shape: a.Shape}).digest[:])
		writeField(h, a.Name)
		writeNumber(h, uint64(a.Rank))
		writeFloat(h, &a.PricePerHour)
	}
	h.Sum(t.digest[:0])
}

// group is the inverse of newTemplate, except for the run. The caller may modify the result.
func (t *template) group() NodeGroupSpec {
	s := &t.spec
	g := NodeGroupSpec{GroupID: s.GroupID, Role: s.Role, Provider: s.Provider, Shape: s.Shape, Boot: s.Boot,
		SwarmJoin: SwarmJoinTemplate{OrchSwactorAddr: s.SwarmJoin.OrchSwactorAddr, JoinTokenRef: s.SwarmJoin.JoinTokenRef}}
	for _, a := range t.alternatives {
		g.Capacity.Alternatives = append(g.Capacity.Alternatives, a.Alternative)
	}
	return g.clone()
}

// exportList returns a list in the form that is stored, or nil if t is no list.
func (t *template) exportList() *NodeGroupSpec {
	if !t.isList() {
		return nil
	}
	g := t.group()
	g.RunID = t.spec.RunID
	return &g
}

// importList is the inverse of exportList. It returns false if g is no valid list of the group.
func importList(g *NodeGroupSpec, group NodeGroupID) (*template, bool) {
	if g == nil {
		return nil, true
	}
	if g.GroupID != group || (ClusterShape{RunID: g.RunID, Groups: []NodeGroupSpec{*g}}).Validate() != nil {
		return nil, false
	}
	t := newTemplate(g.RunID, *g)
	return t, t.isList()
}

func (t *template) isList() bool { return t != nil && t.alternatives != nil }

// find returns the alternative whose spec has a digest, or nil.
func (t *template) find(digest *[sha256.Size]byte) *alternative {
	for i := 0; t != nil && i < len(t.alternatives); i++ {
		if a := &t.alternatives[i]; a.template.digest == *digest {
			return a
		}
	}
	return nil
}

// anySpec reports whether something holds for t or, if t is a list, for one of its alternatives.
func (t *template) anySpec(holds func(*template) bool) bool {
	if !t.isList() {
		return holds(t)
	}
	return slices.ContainsFunc(t.alternatives, func(a alternative) bool { return holds(a.template) })
}

// admits reports whether each spec of other is one of t. Both may be nil.
func (t *template) admits(other *template) bool {
	if other.isList() && t != other {
		return !other.anySpec(func(spec *template) bool { return !t.admits(spec) })
	}
	return sameTemplate(t, other) || other != nil && t.find(&other.digest) != nil
}

// fits reports whether the node has a spec that its slot may have.
func (n *node) fits(want *template) bool { return n.template == want || want.admits(n.template) }

// best returns the first alternative of the best rank of a list.
func (t *template) best() *alternative {
	best := &t.alternatives[0]
	for i := range t.alternatives {
		if a := &t.alternatives[i]; a.Rank < best.Rank {
			best = a
		}
	}
	return best
}

// preferred returns the spec that a slot gets if nothing is scarce.
func (t *template) preferred() *template {
	if t.isList() {
		return t.best().template
	}
	return t
}

// nearest returns the spec of t that differs least from a single spec.
func (t *template) nearest(spec *template) *template {
	if !t.isList() {
		return t
	}
	return slices.MinFunc(t.alternatives, func(a, b alternative) int {
		return len(spec.differs(a.template)) - len(spec.differs(b.template))
	}).template
}

// listDiffers is differs if one of the templates is a list. It compares a spec that other
// lacks with the nearest that it has.
func (t *template) listDiffers(other *template) []string {
	if from, to := t.contrast(other); from != nil {
		return from.differs(to)
	}
	if t.digest == other.digest {
		return nil
	}
	return []string{"capacity.alternatives"}
}

// contrast returns a spec of t that other lacks and the nearest one of other, or nil.
func (t *template) contrast(other *template) (from, to *template) {
	t.anySpec(func(spec *template) bool {
		if !other.admits(spec) {
			from, to = spec, other.nearest(spec)
		}
		return from != nil
	})
	return from, to
}

// continuesWith reports whether t has every spec that was desired last. Such an edit begins
// no rollout and ends no halt (C3).
func (r *rollout) continuesWith(t *template) bool {
	return r.to == t.digest || t.find(&r.to) != nil || r.list != nil && t.admits(r.list)
}

// whole returns the list to which the spec of a node belongs, or else that spec.
func (r *rollout) whole(spec *template) *template {
	for _, list := range [...]*template{r.list, r.worked} {
		if list.isList() && list.admits(spec) {
			return list
		}
	}
	return spec
}

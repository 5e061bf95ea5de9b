// This file defines UpdatePlan, which tells a user or a Guard what an update of the shape would change.
// ClusterDriver.plan finds the slots that may be affected, and the methods here classify each of them.

package provisioning

import (
	"fmt"
	"slices"
	"strings"
)

// SlotChange describes what an update would do with one slot.
type SlotChange struct {
	Node  LogicalNodeID `json:"node"`
	Group NodeGroupID   `json:"group"`
	Index int           `json:"index"`
	// Differs names the fields for which a slot is replaced, as ShapeFault does:
	// "role", "shape.image", "boot.env", "swarmJoin.joinTokenRef". Slots share
	// the slice: do not modify it.
	Differs []string `json:"differs,omitempty"`
	// Attempt is the current attempt of the slot, or 0 if it has none. Ready
	// reports whether that attempt is ready, so that the update would end a
	// working node.
	Attempt NodeAttemptID `json:"attempt,omitempty"`
	Ready   bool          `json:"ready,omitempty"`
	// Next is the decision of the ladder about the slot under the offered shape:
	// the first step of the change. It is zero for a slot that has no attempt
	// and is no longer desired.
	Next NodeDecision `json:"-"`
}

// UpdatePlan describes what an update would change. Each list is in slot order.
// Slots that would not change are in none of them.
type UpdatePlan struct {
	// Generation is the generation of the offered shape.
	Generation uint64 `json:"generation"`
	// Inserts are the slots that are new in the offered shape. If such a slot
	// still has a node, that node is being deleted, and the new attempt starts
	// after it.
	Inserts []SlotChange `json:"inserts,omitempty"`
	// Replaces are the slots whose current or next attempt would be outdated. Slots
	// that a rollout has still to replace are listed only if the update changes the
	// spec or a policy of their group. Nodes above a new [Health.MaxAgeSeconds] are listed too.
	Replaces []SlotChange `json:"replaces,omitempty"`
	// Deletes are the slots that are no longer desired. These include temporary
	// slots of a rollout, if the offered shape has no room for them.
	Deletes []SlotChange `json:"deletes,omitempty"`
	// ReadyLost is how many of the slots in these lists have a ready node now. InTurn
	// is how many of those are replaced gradually, because their group has a rollout
	// policy. The others, which include all of Deletes, may go down at the same time.
	ReadyLost int `json:"readyLost"`
	InTurn    int `json:"inTurn,omitempty"`
	// Paused is true if growth is paused. Until Resume, nothing is inserted and
	// ready nodes are not replaced. After PauseAll they are not deleted either.
	// Everything else that is replaced or deleted goes down at once.
	Paused bool `json:"paused,omitempty"`

	// allPaused is true if the pause is a PauseAll.
	allPaused bool
}

// String summarizes the plan in one line.
func (p UpdatePlan) String() string {
	text := fmt.Sprintf("generation %d: %d to insert, %d to replace, %d to delete",
		p.Generation, len(p.Inserts), len(p.Replaces), len(p.Deletes))

	kept := p.keptByPause()
	if atOnce := p.ReadyLost - max(kept, p.InTurn); atOnce > 0 {
		text += fmt.Sprintf("; takes down %d that are ready, all at once", atOnce)
	}
	if p.InTurn > 0 && !p.Paused {
		text += fmt.Sprintf("; takes down %d that are ready, in turn", p.InTurn)
	}
	if p.Paused && len(p.Inserts)+len(p.Replaces)+kept > 0 {
		text += "; paused: no attempt begins until the cluster is resumed"
		if kept > 0 {
			text += fmt.Sprintf(", and %d that are ready stay", kept)
		}
	}
	if fields := p.differingFields(); len(fields) > 0 {
		text += "; differs: " + strings.Join(fields, ", ")
	}
	return text
}

// keptByPause returns how many of the nodes in ReadyLost stay for as long as the cluster is paused.
func (p *UpdatePlan) keptByPause() int {
	if p.allPaused {
		return p.ReadyLost
	}
	kept := 0
	for _, change := range p.Replaces {
		if p.Paused && change.Ready {
			kept++
		}
	}
	return kept
}

// differingFields returns each field that occurs in the Differs of a replaced slot, once.
func (p *UpdatePlan) differingFields() []string {
	var fields []string
	for _, change := range p.Replaces {
		for _, field := range change.Differs {
			if !slices.Contains(fields, field) {
				fields = append(fields, field)
			}
		}
	}
	return fields
}

// add adds a slot to Inserts, Replaces or Deletes, unless the update leaves it as it is. n is its
// node, old is its template in the accepted shape, and want is that in the offered shape. Each of
// the three may be nil.
func (p *UpdatePlan) add(group NodeGroupID, index int, n *node, old, want *template, diffs *specDiffCache, now instant) {
	// What counts is the spec of the slot's current attempt, or of its next one if the current one is
	// being deleted. But a node whose data is protected comes back if its spec is desired again.
	current := old
	if n != nil && (n.intent == Active || want != nil && n.isProtected()) {
		current = n.template
	}
	if want.includes(current) {
		// Either both are nil, or the slot has the offered spec already. That can be so although the
		// two shapes differ, if an earlier shape had this spec and the node has not been replaced.
		return
	}

	change := SlotChange{Group: group, Index: index}
	if n != nil {
		change.Node = n.id
		change.Attempt = n.attempt
		change.Ready = n.ready
	} else {
		change.Node = NewLogicalNodeID(group, index)
	}
	if n != nil || want != nil {
		change.Next = firstStepAfterUpdate(n, want, now)
	}
	if change.Ready {
		p.ReadyLost++
	}

	switch {
	case want == nil:
		p.Deletes = append(p.Deletes, change)
	case current == nil:
		p.Inserts = append(p.Inserts, change)
	default:
		change.Differs = diffs.between(current, want)
		p.Replaces = append(p.Replaces, change)
	}
}

// firstStepAfterUpdate returns what the ladder decides for a slot that is to have want.
func firstStepAfterUpdate(n *node, want *template, now instant) NodeDecision {
	if n != nil && n.specChangedSinceFailure(want) {
		// The pass that applies the update shortens the restart delay of a failed slot whose spec has
		// changed. A preview must not modify the node, so it does that to a copy.
		policy := n.group.tracker.policy
		n = n.clone()
		n.shortenRestartDelay(policy, now)
	}
	return decide(n, want, now).export(n)
}

// addReplacedBySetting adds n to Replaces if it is ready and keeps its spec, but a setting of the
// offered group would make it leave, such as a lower Health.MaxAgeSeconds. It does not if the same
// reason holds under the accepted group, because then the update is not the cause. n may be nil.
func (p *UpdatePlan) addReplacedBySetting(n *node, old, want *desiredGroup, now instant) {
	if n == nil || !n.ready || !n.matchesSpec(want.finalSpec(int(n.index))) {
		return
	}
	before := leaveCandidate{node: n, desired: old, wanted: true, now: now}
	after := leaveCandidate{node: n, desired: want, wanted: true, now: now}
	var settings []string
	for i := range leaveRules {
		rule := &leaveRules[i]
		if rule.setting == "" || !after.has(rule) {
			continue
		}
		if appliedBefore := old.template != nil && before.has(rule); !appliedBefore {
			settings = append(settings, rule.setting)
		}
	}
	if settings == nil {
		return
	}
	p.ReadyLost++
	p.Replaces = append(p.Replaces, SlotChange{
		Node:    n.id,
		Group:   want.id,
		Index:   int(n.index),
		Differs: settings,
		Attempt: n.attempt,
		Ready:   true,
		Next:    decide(n, nil, now).export(n),
	})
}

// A specDiffCache remembers the fields in which the last two templates differed. The slots of a group
// usually have the same difference, so they can share one comparison and one slice.
type specDiffCache struct {
	from, to *template
	fields   []string
}

// between returns the names of the fields in which two templates differ.
func (c *specDiffCache) between(from, to *template) []string {
	if c.from != from || c.to != to {
		*c = specDiffCache{from: from, to: to, fields: from.differingFields(to)}
	}
	return c.fields
}

// This file collects the changes that the next commit has to store. driver_commit.go stores them.

package provisioning

import "github.com/swactor/provisioning/internal/format/codec"

// A changeSet holds the nodes and rollouts that have changed since the last successful commit to
// the Store. It holds pointers and no values, so a commit stores only the latest state of each,
// and the set does not grow when a node changes again and again while the Store is failing.
type changeSet struct {
	// enabled is false if there is no Store. Nothing is collected then.
	enabled bool

	// nodes includes the nodes that have been reaped, whose records have to be deleted.
	nodes []*node

	// rollouts holds the groups whose rolloutState has changed.
	rollouts []*nodeGroup
}

// enable makes the set collect changes from now on.
func (s *changeSet) enable() { s.enabled = true }

func (s *changeSet) isEmpty() bool { return len(s.nodes) == 0 && len(s.rollouts) == 0 }

// usesTemplate reports whether a changed node or rollout has the template with this digest.
func (s *changeSet) usesTemplate(digest [32]byte) bool {
	for _, n := range s.nodes {
		if n.template.digest == digest {
			return true
		}
	}
	for _, g := range s.rollouts {
		if t := g.rolloutState.templateToStore(); t != nil && t.digest == digest {
			return true
		}
	}
	return false
}

// addNode makes sure that the next commit stores n.
func (s *changeSet) addNode(n *node) {
	if s.enabled && !n.changed {
		n.changed = true
		s.nodes = append(s.nodes, n)
	}
}

// addRollout makes sure that the next commit stores the rollout of g, if that is necessary. Call it
// just before g.rolloutState is set to next.
func (s *changeSet) addRollout(g *nodeGroup, next *rolloutState) {
	tracker, current := &g.tracker, &g.rolloutState
	if s.enabled && !tracker.changed && *next != *current && (next.isStored() || current.isStored()) {
		tracker.changed = true
		s.rollouts = append(s.rollouts, g)
	}
	if tracker.changed && next.failureCount > current.failureCount {
		tracker.failureCountRose = true
	}
}

// appendRolloutsBeforeNodes appends the records of the changed rollouts that a commit stores ahead
// of the nodes. These are all but those of appendRolloutsAfterNodes.
func (s *changeSet) appendRolloutsBeforeNodes(records []Record) []Record {
	for _, g := range s.rollouts {
		if !g.tracker.failureCountRose {
			records = append(records, rolloutRecord(g))
		}
	}
	return records
}

// appendRolloutsAfterNodes appends the records of the rollouts whose failure count has risen.
//
// A crash may store only the first part of a commit. If that part had the count but not the failed
// nodes, the next process would see those nodes fail again, count them twice, and perhaps halt a
// good spec. With the count last, it may miss a failure instead, which costs one more machine.
func (s *changeSet) appendRolloutsAfterNodes(records []Record) []Record {
	for _, g := range s.rollouts {
		if g.tracker.failureCountRose {
			records = append(records, rolloutRecord(g))
		}
	}
	return records
}

// rolloutRecord returns the record that stores the rollout of g, or that deletes it if there is
// nothing to store.
func rolloutRecord(g *nodeGroup) Record {
	key := rolloutKey + string(g.id)
	if !g.rolloutState.isStored() {
		return Record{Key: key}
	}
	var fields codec.Fields
	g.rolloutState.fields(&fields)
	return checksummedRecord(key, fields.Bytes)
}

// reset empties the set after a successful commit.
func (s *changeSet) reset() {
	for _, n := range s.nodes {
		n.changed = false
	}
	for _, g := range s.rollouts {
		g.tracker.changed = false
		g.tracker.failureCountRose = false
	}
	s.nodes = reuse(s.nodes)
	s.rollouts = reuse(s.rollouts)
}

// This file orders the nodes that wait for a permit, or for their turn in a lane.

package provisioning

import (
	"cmp"
	"slices"
)

// nodeQueue holds nodes that wait. They stay in its heaps from pass to pass, so the
// cost of a pass depends on the changes and the nodes that may go on, not on the length
// of the queue.
type nodeQueue struct {
	// fair makes the groups take turns within a class, and the nodes of a group that
	// look for their endpoints. Otherwise a class is in slot order.
	fair    bool
	served  NodeGroupID               // the group that had the last turn
	given   int                       // nodes that went on while others were queued
	byClass [permitClasses][]subqueue // in the order of their groups; none is empty
	byAge   nodeHeap
}

// subqueue holds the nodes of one class and group, or of all groups if the queue is not fair.
type subqueue struct {
	group NodeGroupID
	nodeHeap
}

func newNodeQueue() nodeQueue {
	return nodeQueue{byAge: nodeHeap{kind: ageHeap, less: func(a, b heapEntry) bool {
		return cmp.Or(cmp.Compare(a.at, b.at), cmp.Compare(a.node.class, b.node.class), compareNodes(a.node, b.node)) < 0
	}}}
}

func byTimeAndSlot(a, b heapEntry) bool {
	return cmp.Or(cmp.Compare(a.at, b.at), compareNodes(a.node, b.node)) < 0
}

// has reports whether a node of the class waits.
func (q *nodeQueue) has(class permitClass) bool { return len(q.byClass[class]) > 0 }

// search returns where the subqueue of a group is or would be, and whether it is there.
func (q *nodeQueue) search(class permitClass, group NodeGroupID) (int, bool) {
	if !q.fair {
		return 0, q.has(class)
	}
	return slices.BinarySearchFunc(q.byClass[class], group, func(s subqueue, id NodeGroupID) int { return cmp.Compare(s.group, id) })
}

// queue adds a node. A node that is queued already keeps its place by age, but its
// class may have changed.
func (q *nodeQueue) queue(n *node) {
	if n.queue != nil {
		n.queue.forget(n)
	}
	n.queue, n.class = q, n.permitClass()
	i, found := q.search(n.class, n.group.id)
	if !found {
		q.byClass[n.class] = slices.Insert(q.byClass[n.class], i, subqueue{n.group.id, nodeHeap{kind: classHeap, less: byTimeAndSlot}})
	}
	var since instant
	if q.fair && n.looksForEndpoint() {
		since = n.heldSince
	}
	q.byClass[n.class][i].put(n, since)
	q.byAge.put(n, n.heldSince)
}

// forget removes a node that is in the queue.
func (q *nodeQueue) forget(n *node) {
	n.queue = nil
	q.byAge.remove(n)
	subqueues := q.byClass[n.class]
	i, _ := q.search(n.class, n.group.id)
	if subqueues[i].remove(n); subqueues[i].Len() == 0 {
		q.byClass[n.class] = slices.Delete(subqueues, i, i+1)
	}
}

// choose removes and returns the node that goes on next. crowded says that others
// have to stay.
func (q *nodeQueue) choose(crowded bool) (n *node) {
	if crowded {
		q.given++
		if q.given%everyNthPermit == 0 {
			n = q.byAge.min().node
		}
	}
	for class := permitClass(0); n == nil; class++ {
		if q.has(class) {
			n = q.takeTurn(class)
		}
	}
	q.forget(n)
	return n
}

// takeTurn returns the first node of the next group in a class.
func (q *nodeQueue) takeTurn(class permitClass) *node {
	i, found := q.search(class, q.served)
	if found {
		i++
	}
	next := &q.byClass[class][i%len(q.byClass[class])]
	q.served = next.group
	return next.min().node
}

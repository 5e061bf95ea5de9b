// This file has the data structures with which a pass finds nodes without visiting all of them: a
// nodeHeap finds them by deadline or priority, a nodeQueue by their turn to make a call, and a
// leaseIndex by their machine.

package provisioning

import (
	"cmp"
	"iter"
	"slices"

	"github.com/swactor/provisioning/internal/core/fit"
)

// A nodeHeap is a priority queue of nodes. Each node knows its position in the heap, so it can be
// moved or removed without a search.
type nodeHeap struct {
	entries []heapEntry
	kind    heapKind // says which of a node's heapPositions belongs to this heap
	less    func(a, b heapEntry) bool
}

// heapArity is the number of children of an entry. A binary heap would be twice as deep, so it
// would move more nodes, and in a large cluster most of those are not in the CPU's cache.
const heapArity = 4

// A heapEntry is a node and the key by which it is ordered. The key is kept beside the pointer, so
// that most comparisons need not load the node.
type heapEntry struct {
	at   instant // a time or, in a heap that is ordered byPriorityAndIndex, a priority
	node *node
}

// A heapKind is a purpose for which nodes are kept in heaps. There may be many heaps of one kind,
// such as one for each group, but a node can be in only one of them at a time.
type heapKind int

const (
	deadlineHeap       heapKind = iota // workQueue.deadlines
	classHeap                          // a subqueue in nodeQueue.byClass
	ageHeap                            // nodeQueue.byAge
	replacementHeap                    // the nodes that wait for their group's rollout
	brakeHeap                          // brake.waiting
	recentlyFailedHeap                 // the recent failures of the outageDetector

	heapKinds
)

func byTime(a, b heapEntry) bool { return a.at < b.at }

func byTimeAndSlot(a, b heapEntry) bool {
	return cmp.Or(cmp.Compare(a.at, b.at), compareNodes(a.node, b.node)) < 0
}

func byTimeClassAndSlot(a, b heapEntry) bool {
	return cmp.Or(cmp.Compare(a.at, b.at), cmp.Compare(a.node.class, b.node.class), compareNodes(a.node, b.node)) < 0
}

// byPriorityAndIndex orders nodes of one group that wait to be replaced. Among those of equal
// priority the lowest index comes first, because the highest are the ones to go if the group
// shrinks.
func byPriorityAndIndex(a, b heapEntry) bool {
	return cmp.Or(cmp.Compare(a.at, b.at), cmp.Compare(a.node.index, b.node.index)) < 0
}

// Len returns the number of nodes in the heap.
func (h *nodeHeap) Len() int { return len(h.entries) }

// min returns the first entry, or the zero entry if the heap is empty.
func (h *nodeHeap) min() heapEntry {
	if len(h.entries) == 0 {
		return heapEntry{}
	}
	return h.entries[0]
}

// indexOf returns the index of n in the heap of this kind that holds it, or -1 if none does.
func (h *nodeHeap) indexOf(n *node) int { return int(n.heapPositions[h.kind]) - 1 }

// has reports whether n is in this heap, rather than in none or in another of the same kind.
func (h *nodeHeap) has(n *node) bool {
	i := h.indexOf(n)
	return i >= 0 && i < len(h.entries) && h.entries[i].node == n
}

// put inserts n with the key at, or moves it if it is in the heap already. n must not be in another
// heap of the same kind.
func (h *nodeHeap) put(n *node, at instant) {
	i := h.indexOf(n)
	if i < 0 {
		i = len(h.entries)
		h.entries = append(h.entries, heapEntry{})
	} else if h.entries[i].at == at {
		return
	}
	h.sift(i, heapEntry{at, n})
}

// remove removes n if it is in the heap. n must not be in another heap of the same kind.
func (h *nodeHeap) remove(n *node) {
	i := h.indexOf(n)
	if i < 0 {
		return
	}
	n.heapPositions[h.kind] = 0

	// The last entry fills the hole.
	last := len(h.entries) - 1
	moved := h.entries[last]
	h.entries[last] = heapEntry{}
	h.entries = fit.Shrink(h.entries[:last])
	if moved.node != n {
		h.sift(i, moved)
	}
}

// drain yields the nodes in order, and removes each one after it was yielded. If the caller breaks
// out of the loop, the node at which it does so stays in the heap.
func (h *nodeHeap) drain() iter.Seq[*node] {
	return func(yield func(*node) bool) {
		for len(h.entries) > 0 && yield(h.entries[0].node) {
			h.remove(h.entries[0].node)
		}
	}
}

// ascending yields the nodes in order, and leaves them in the heap. The first costs nothing, and the
// second takes a sort of all.
func (h *nodeHeap) ascending() iter.Seq[*node] {
	return func(yield func(*node) bool) {
		if len(h.entries) == 0 || !yield(h.entries[0].node) {
			return
		}
		for _, entry := range slices.SortedFunc(slices.Values(h.entries[1:]), h.compare) {
			if !yield(entry.node) {
				return
			}
		}
	}
}

// compare is less in the form that package slices takes.
func (h *nodeHeap) compare(a, b heapEntry) int {
	switch {
	case h.less(a, b):
		return -1
	case h.less(b, a):
		return +1
	}
	return 0
}

// sift moves the unused index hole up or down to where entry belongs, and stores entry there.
func (h *nodeHeap) sift(hole int, entry heapEntry) {
	for hole > 0 {
		parent := (hole - 1) / heapArity
		if !h.less(entry, h.entries[parent]) {
			break
		}
		h.set(hole, h.entries[parent])
		hole = parent
	}
	for heapArity*hole+1 < len(h.entries) {
		least := heapArity*hole + 1
		end := min(least+heapArity, len(h.entries))
		for child := least + 1; child < end; child++ {
			if h.less(h.entries[child], h.entries[least]) {
				least = child
			}
		}
		if !h.less(h.entries[least], entry) {
			break
		}
		h.set(hole, h.entries[least])
		hole = least
	}
	h.set(hole, entry)
}

// set stores entry at index i, and tells its node.
func (h *nodeHeap) set(i int, entry heapEntry) {
	h.entries[i] = entry
	entry.node.heapPositions[h.kind] = int32(i + 1)
}

// A nodeQueue holds nodes that wait to make a call, for a permit or at a rate limiter, and decides
// their order. They stay in it from pass to pass, so the cost of a pass depends on how many nodes
// join and leave the queue, and not on its length.
//
// The most urgent permitClass goes first. That alone could starve a create behind an endless stream
// of cleanups, so some turns go to the node that has waited longest instead; see everyNthPermit.
type nodeQueue struct {
	// fair makes the groups take turns within a class. The nodes of a group then go in slot order,
	// except for those that poll for their endpoints: they come last, and the one that has waited
	// longest goes first among them. If fair is false, a whole class is served in slot order. It
	// must be set before the first node is added.
	fair bool

	// lastServed is the group of the subqueue that rotate has chosen last.
	lastServed NodeGroupID

	// contendedTurns counts the calls of dequeue with contended set.
	contendedTurns int

	// Each node is in both of these. The subqueues of a class are sorted by group, and none is
	// empty.
	byClass [permitClasses][]subqueue
	byAge   nodeHeap
}

// everyNthPermit is the share of the contended turns of a nodeQueue that go by age alone. Every
// fourth goes to the node that has waited longest, so that no node starves (G10).
const everyNthPermit = 4

// A subqueue holds the nodes of one class and group. In a queue that is not fair, a class has a
// single subqueue for all groups.
type subqueue struct {
	group NodeGroupID
	nodeHeap
}

// A permitClass is the priority of a node in a nodeQueue. The lowest goes first.
type permitClass uint8

const (
	cleanupPermit permitClass = iota // the attempt is being deleted, which ends its costs
	leasedPermit                     // the attempt has a machine, which is billed while it waits
	createPermit                     // the attempt has no machine yet

	permitClasses
)

func (n *node) permitClass() permitClass {
	switch {
	case n.intent == Deleting:
		return cleanupPermit
	case n.lease != "":
		return leasedPermit
	}
	return createPermit
}

func newNodeQueue() nodeQueue {
	return nodeQueue{byAge: nodeHeap{kind: ageHeap, less: byTimeClassAndSlot}}
}

// has reports whether a node of the class is waiting.
func (q *nodeQueue) has(class permitClass) bool { return len(q.byClass[class]) > 0 }

// enqueue adds n, and takes it out of any queue that it was in. Its age counts from n.blockedSince,
// so adding a node again updates its class without making it any younger.
func (q *nodeQueue) enqueue(n *node) {
	if n.queue != nil {
		n.queue.remove(n)
	}
	n.queue = q
	n.class = n.permitClass()

	i, found := q.search(n.class, n.group.id)
	if !found {
		empty := subqueue{group: n.group.id, nodeHeap: nodeHeap{kind: classHeap, less: byTimeAndSlot}}
		q.byClass[n.class] = slices.Insert(q.byClass[n.class], i, empty)
	}
	// A node that polls for its endpoint comes back again and again. In slot order, the first few
	// of those would get all the turns.
	var since instant
	if q.fair && n.needsEndpointLookup() {
		since = n.blockedSince
	}
	q.byClass[n.class][i].put(n, since)
	q.byAge.put(n, n.blockedSince)
}

// remove removes n, which must be in the queue.
func (q *nodeQueue) remove(n *node) {
	n.queue = nil
	q.byAge.remove(n)

	subqueues := q.byClass[n.class]
	i, _ := q.search(n.class, n.group.id)
	subqueues[i].remove(n)
	if subqueues[i].Len() == 0 {
		q.byClass[n.class] = slices.Delete(subqueues, i, i+1)
	}
}

// dequeue removes and returns the node whose turn it is. The queue must not be empty. contended
// says that the turn counts for everyNthPermit. The queue for permits sets it if there are not
// enough permits for all the nodes that are waiting, and a rate limiter always does.
func (q *nodeQueue) dequeue(contended bool) *node {
	var next *node
	if contended {
		q.contendedTurns++
		if q.contendedTurns%everyNthPermit == 0 {
			next = q.byAge.min().node
		}
	}
	for class := permitClass(0); next == nil; class++ {
		if q.has(class) {
			next = q.rotate(class)
		}
	}
	q.remove(next)
	return next
}

// rotate gives the turn to the group after lastServed, among those that have nodes of the class
// waiting. It returns the first of those nodes, without removing it.
func (q *nodeQueue) rotate(class permitClass) *node {
	i, found := q.search(class, q.lastServed)
	if found {
		i++
	}
	next := &q.byClass[class][i%len(q.byClass[class])]
	q.lastServed = next.group
	return next.min().node
}

// search returns the index in q.byClass[class] at which the subqueue for the group is or would be,
// and whether it is there.
func (q *nodeQueue) search(class permitClass, group NodeGroupID) (index int, found bool) {
	if !q.fair {
		return 0, q.has(class)
	}
	return slices.BinarySearchFunc(q.byClass[class], group, func(s subqueue, id NodeGroupID) int {
		return cmp.Compare(s.group, id)
	})
}

// A leaseIndex finds the node that owns a lease. No lease may have two owners (S9): they would
// share a machine, and deleting one would destroy the machine of the other. The zero value is an
// empty index.
type leaseIndex struct {
	// owners has an element for each provider. A cluster has few of those, and a map whose key is a
	// single string is smaller and faster than one whose key is a leaseKey.
	owners []*leaseOwners
}

// leaseOwners has the owners of the leases at one provider.
type leaseOwners struct {
	provider ProviderKind
	fit.Map[ProviderLeaseID, *node]
}

// A leaseKey identifies a machine. It includes the provider, because two providers may use the same
// ID.
type leaseKey struct {
	provider ProviderKind
	lease    ProviderLeaseID
}

func (n *node) leaseKey() leaseKey { return leaseKey{n.template.spec.Provider, n.lease} }

// owner returns the node that owns a lease, or nil.
func (x *leaseIndex) owner(key leaseKey) *node {
	if owners := x.findOwnersAt(key.provider); owners != nil {
		return owners.Entries[key.lease]
	}
	return nil
}

// otherOwner returns the node, other than n, that already owns the lease which the pending create
// of n has returned. It returns nil if there is none, or if result is not the result of such a
// create.
func (x *leaseIndex) otherOwner(n *node, result *Completion) *node {
	mayHaveLease := result.Kind == CreateLease && (result.Class == ClassNone || result.Class == ClassLeaseLost)
	if !mayHaveLease || !n.awaitsResult(result) {
		return nil
	}
	if other := x.owner(leaseKey{n.template.spec.Provider, result.Lease}); other != nil && other != n {
		return other
	}
	// An orphan has no provider if the list in which it was found has named none.
	if other := x.owner(leaseKey{lease: result.Lease}); other != nil && other.orphan != nil {
		return other
	}
	return nil
}

// add records n as the owner of its lease, if it has one. If another node owns that lease, add
// changes nothing and returns that node.
func (x *leaseIndex) add(n *node) (conflict *node) {
	if n.lease == "" {
		return nil
	}
	owners := x.ownersAt(n.template.spec.Provider)
	if other := owners.Entries[n.lease]; other != nil && other != n {
		return other
	}
	owners.Set(n.lease, n)
	return nil
}

// drop removes a lease that n has owned. It does nothing if lease is empty.
func (x *leaseIndex) drop(n *node, lease ProviderLeaseID) {
	if lease != "" {
		x.ownersAt(n.template.spec.Provider).Delete(lease)
	}
}

// ownersAt returns the owners of the leases at a provider, and adds an empty map if there is none.
func (x *leaseIndex) ownersAt(provider ProviderKind) *leaseOwners {
	owners := x.findOwnersAt(provider)
	if owners == nil {
		owners = &leaseOwners{provider: provider}
		x.owners = append(x.owners, owners)
	}
	return owners
}

// findOwnersAt is like ownersAt, but returns nil for a provider that has had no lease.
func (x *leaseIndex) findOwnersAt(provider ProviderKind) *leaseOwners {
	for _, owners := range x.owners {
		if owners.provider == provider {
			return owners
		}
	}
	return nil
}

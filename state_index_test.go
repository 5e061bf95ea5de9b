package provisioning

import (
	"fmt"
	"testing"

	"github.com/stretchr/testify/require"
	"pgregory.net/rapid"
)

// After any sequence of puts, moves and removals, min returns the earliest
// node.
func TestProp_NodeHeapKeepsTheEarliestFirst(t *testing.T) {
	rapid.Check(t, func(t *rapid.T) {
		h := nodeHeap{less: func(a, b heapEntry) bool { return a.at < b.at }}
		nodes := make([]node, 20)
		in := make(map[*node]instant)
		for range rapid.IntRange(0, 100).Draw(t, "steps") {
			n := &nodes[rapid.IntRange(0, len(nodes)-1).Draw(t, "node")]
			if at := instant(rapid.IntRange(0, 9).Draw(t, "at")); at == 0 {
				h.remove(n)
				delete(in, n)
			} else {
				h.put(n, at)
				in[n] = at
			}
			require.Equal(t, len(in), h.Len())
			first := h.min()
			require.Equal(t, in[first.node], first.at)
			for n, at := range in {
				require.LessOrEqual(t, first.at, at)
				require.Equal(t, heapEntry{at, n}, h.entries[n.heapPositions[h.kind]-1])
			}
		}
	})
}

// The index contains exactly the leases that nodes hold.
func TestLeaseIndexIsBounded(t *testing.T) {
	var leases leaseIndex
	of := newTemplate("run", groupWithImage("w", 1, "v1"))
	nodes := make([]*node, 4096)
	for i := range nodes {
		nodes[i] = newNode(NewLogicalNodeID("w", i), i, of, NodeAttemptID(i+1))
		require.Nil(t, leases.add(nodes[i]), "it holds nothing")
		nodes[i].lease = ProviderLeaseID(fmt.Sprint("l-", i))
		require.Nil(t, leases.add(nodes[i]))
		require.Nil(t, leases.add(nodes[i]), "again")
	}
	for i, n := range nodes[1:] {
		lease := n.lease
		n.lease = ""
		leases.drop(n, lease)
		require.Len(t, leases.ownersAt(of.spec.Provider).Entries, len(nodes)-1-i)
	}
	other := newNode("w-1", 1, of, 9)
	other.lease = "l-0"
	require.Same(t, nodes[0], leases.add(other))
	require.Same(t, nodes[0], leases.owner(other.leaseKey()), "the first one keeps it")
}

// A driver that starts from a state knows the leases in it.
func TestDriverFromAStateKnowsTheLeases(t *testing.T) {
	state := stateWithNodes(t, nodeWith(asReady), movedToSlot(nodeWith(asRequested, withPending(CreateLease)), "w", 1, 8))
	shape := driverShape(1, groupWithImage("w", 2, "v1"))
	shape.RunID = "r"
	d, err := newDriverFrom(state, shape, Config{})
	require.NoError(t, err)
	d.Deliver(Observation{Kind: OperationCompleted, Node: "w-1", Attempt: 8, Completion: Completion{
		Operation: OperationID{Attempt: 8, Sequence: testNextSequence - 1}, Kind: CreateLease, Lease: testLease}})
	mustDrive(t, d, testNow, &scriptedExecutor{})
	m := mustFindNode(t, d, "w-1")
	require.Empty(t, m.Record.Lease)
	require.Equal(t, "could not create the machine: slot w-0 holds the lease lease-7", m.Retry.LastError)
	auditDriver(t, d)
}

// Only a fault of the driver can break S9: newClusterState refuses such a
// state.
func TestCheckFindsASharedLease(t *testing.T) {
	s := stateWithNodes(t, nodeWith(asReady), movedToSlot(nodeWith(asReady), "w", 1, 8))
	s.find("w-1").lease = testLease
	require.Equal(t, []string{`S9 broken at w-1: lease "lease-7" is also held by w-0`}, problemsFoundByCheck(t, s))
}

// A short list is reused without its elements, and a long one is dropped.
func TestReuse(t *testing.T) {
	n := new(node)
	list := append(make([]*node, 0, maxBufferCap), n, n)
	again := reuse(list)
	require.Empty(t, again)
	require.Equal(t, maxBufferCap, cap(again))
	require.Equal(t, []*node{nil, nil}, again[:2])
	require.Nil(t, reuse(make([]*node, 0, maxBufferCap+1)))
}

package provisioning

import (
	"bytes"
	"encoding/json"
	"errors"
	"fmt"
	"io"
	"iter"
	"math"
	"os"
	"reflect"
	"regexp"
	"runtime"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/stretchr/testify/require"
	"pgregory.net/rapid"
)

// testNow is the current time in the tests of decisions and folds.
var testNow = time.Date(2031, 5, 6, 7, 8, 9, 10, time.UTC)

func nowPlus(d time.Duration) time.Time { return testNow.Add(d) }

const (
	testAttempt      NodeAttemptID      = 7
	testSession      BootstrapSessionID = "session-7"
	testLease        ProviderLeaseID    = "lease-7"
	testNextSequence                    = 4 // NextSequence of a node made by nodeWith
)

var testEndpoint = SSHEndpoint{Host: "192.0.2.7", Port: 22}

func specWithImage(group NodeGroupID, index int, image string) *LogicalNodeSpec {
	spec := newTemplate("r", NodeGroupSpec{GroupID: group, Shape: NodeShape{Image: image}}).slot(index)
	return &spec
}

// wantedSpec is the spec of the nodes that nodeWith makes. driftedSpec is a different
// desired spec.
var wantedSpec, driftedSpec = specWithImage("w", 0, "v1"), specWithImage("w", 0, "v2")

// nodeWith returns a new attempt of slot w-0, changed by edits.
func nodeWith(edits ...func(*ManagedNode)) ManagedNode {
	m := ManagedNode{
		Attempt: testAttempt, NextSequence: testNextSequence,
		Record: NodeRecord{Node: "w-0", Group: "w", Index: 0, Spec: *wantedSpec},
	}
	for _, edit := range edits {
		edit(&m)
	}
	return m
}

// The edits of nodeWith. An edit named after a stage sets everything that a node
// in that stage has.

func asRequested(m *ManagedNode) {
	m.Record.Stage = StageLeaseRequested
	m.Retry.CreatesSent, m.Retry.LastCreateAt = 1, nowPlus(-20*time.Second)
}

func asLeased(m *ManagedNode) {
	asRequested(m)
	m.Record.Stage, m.Record.Lease = StageLeaseCreated, testLease
	m.Retry.StageDeadline = nowPlus(5 * time.Minute)
}

func asReachable(m *ManagedNode) {
	asLeased(m)
	m.Record.Stage, m.Record.Connection = StageEndpointKnown, new(testEndpoint)
	m.Retry.StageDeadline = nowPlus(20 * time.Minute)
}

func asBootstrapping(m *ManagedNode) {
	asReachable(m)
	m.Record.Stage, m.ActiveBootstrap = StageBootstrapRunning, testSession
	b := &m.Record.Bootstrap
	b.Session, b.LastStage, b.LastObservedAt = testSession, BootstrapStageSSHReady, nowPlus(-10*time.Second)
	b.LastStdoutSequence, b.LastStderrSequence = 10, 5
}

func asJoined(m *ManagedNode) {
	asBootstrapping(m)
	m.Record.Stage = StageSwactorJoined
	m.Record.Swactor.ID, m.Record.Swactor.JoinedAt = "agent-7", nowPlus(-5*time.Second)
}

func asReady(m *ManagedNode) {
	asJoined(m)
	m.Record.Stage, m.Record.Ready, m.ActiveBootstrap = StageDormant, true, ""
	m.Record.ReadyAt, m.Record.Swactor.HandedOffAt = nowPlus(-time.Second), nowPlus(-time.Second)
	m.Retry.StageDeadline = time.Time{}
}

// asFailed makes the attempt a failed one that is not yet being deleted.
func asFailed(m *ManagedNode) {
	m.Record.Stage, m.Record.Ready = StageFailed, false
	m.Record.FailedReason, m.Record.FailedAt, m.Retry.LastError = "the first failure", nowPlus(-time.Second), "the first failure"
	m.Record.FailedCause = OtherCause
	m.Retry.LastFailureAt = nowPlus(-time.Second)
	m.Retry.RestartAt = nowPlus(3 * time.Second)
	m.Retry.NextEffectAt, m.Retry.StageDeadline = time.Time{}, time.Time{}
	m.Retry.ConsecutiveFailures++
}

func asDeleting(m *ManagedNode) {
	m.Intent, m.Record.Ready = Deleting, false
	m.Retry.NextEffectAt, m.Retry.StageDeadline, m.Early = time.Time{}, time.Time{}, nil
}

func asDestroyed(m *ManagedNode) {
	asDeleting(m)
	m.Record.Stage, m.Record.DestroyedAt = StageDestroyed, nowPlus(-time.Second)
	m.Record.Lease, m.Record.Connection, m.ActiveBootstrap, m.Pending = "", nil, "", nil
	m.Retry.Ambiguous = NoOperation
}

func withPending(kind OperationKind) func(*ManagedNode) {
	return func(m *ManagedNode) {
		m.Pending = &PendingOperation{ID: OperationID{Attempt: m.Attempt, Sequence: m.NextSequence - 1}, Kind: kind, Deadline: nowPlus(time.Minute)}
	}
}

// asResolving makes the pending operation one that resolve-ambiguous
// dispatched.
func asResolving(m *ManagedNode) {
	m.Pending.Resolving = true
	m.Retry.Ambiguous = m.Pending.Kind
}

func withAmbiguous(kind OperationKind) func(*ManagedNode) {
	return func(m *ManagedNode) { m.Retry.Ambiguous = kind }
}

func inStage(stage Stage) func(*ManagedNode) { return func(m *ManagedNode) { m.Record.Stage = stage } }

func backingOffFor(d time.Duration) func(*ManagedNode) {
	return func(m *ManagedNode) { m.Retry.NextEffectAt = nowPlus(d) }
}

func restartingIn(d time.Duration) func(*ManagedNode) {
	return func(m *ManagedNode) { m.Retry.RestartAt = nowPlus(d) }
}

func withStageDeadlineIn(d time.Duration) func(*ManagedNode) {
	return func(m *ManagedNode) { m.Retry.StageDeadline = nowPlus(d) }
}

func withFailureCounts(failures, cleanup uint32) func(*ManagedNode) {
	return func(m *ManagedNode) { m.Retry.ConsecutiveFailures, m.Retry.CleanupFailures = failures, cleanup }
}

// movedToSlot moves a node to another slot and attempt.
func movedToSlot(m ManagedNode, group NodeGroupID, index int, attempt NodeAttemptID) ManagedNode {
	m.Attempt = attempt
	m.Record.Group, m.Record.Index, m.Record.Node = group, index, NewLogicalNodeID(group, index)
	m.Record.Spec = *specWithImage(group, index, m.Record.Spec.Shape.Image)
	if m.Record.Lease != "" {
		m.Record.Lease = ProviderLeaseID(fmt.Sprint("lease-", attempt))
	}
	if m.Pending != nil {
		pending := *m.Pending
		pending.ID.Attempt = attempt
		m.Pending = &pending
	}
	return m
}

func mustImportNode(t require.TestingT, m ManagedNode) *node {
	n, err := importNode(&m, nil)
	require.NoError(t, err)
	return n
}

func stateWithNodes(t require.TestingT, nodes ...ManagedNode) *ClusterState {
	next := NodeAttemptID(1)
	for i := range nodes {
		next = max(next, nodes[i].Attempt+1)
	}
	s, err := newClusterState(3, next, nodes...)
	require.NoError(t, err)
	return s
}

func stateAsJSON(t require.TestingT, s *ClusterState) string {
	data, err := json.Marshal(s)
	require.NoError(t, err)
	return string(data)
}

// drawTime draws a time that an instant can represent, in any zone. If
// allowed, one in four is unset.
func drawTime(t *rapid.T, label string, mayBeUnset bool) time.Time {
	first, last := instant(1).AsTime(), maxInstant.AsTime()
	at := rapid.OneOf(
		rapid.SampledFrom([]time.Time{first, last, time.Unix(0, 0), time.Unix(0, -1), testNow}),
		rapid.Custom(func(t *rapid.T) time.Time { return nowPlus(time.Duration(rapid.Int64Range(-1e12, 1e12).Draw(t, "ns"))) }),
		rapid.Custom(func(t *rapid.T) time.Time {
			return instant(rapid.Int64Range(1, math.MaxInt64).Draw(t, "instant")).AsTime()
		}),
	).Draw(t, label)
	if mayBeUnset && rapid.IntRange(0, 3).Draw(t, "set") == 0 {
		return time.Time{}
	}
	if rapid.Bool().Draw(t, "elsewhere") {
		return at.In(time.FixedZone("elsewhere", 5*3600+1800))
	}
	return at.UTC()
}

func drawFailureCause(t *rapid.T, label string) FailureCause {
	return FailureCause(rapid.IntRange(0, int(failureCauses)-1).Draw(t, label))
}

// drawValidNode draws a valid node: it satisfies S2 to S8, and S1 and S9 if
// attempts differ.
func drawValidNode(t *rapid.T, spec LogicalNodeSpec, attempt NodeAttemptID) ManagedNode {
	text := rapid.OneOf(rapid.Just("plain"), rapid.String())
	count := rapid.OneOf(rapid.Uint32Range(0, 6), rapid.Just[uint32](math.MaxUint32))
	chance := func(label string) bool { return rapid.Bool().Draw(t, label) }

	m := ManagedNode{Attempt: attempt, NextSequence: rapid.OneOf(rapid.Uint64Range(2, 20), rapid.Uint64Min(math.MaxUint64-1030)).Draw(t, "next sequence")}
	m.Record = NodeRecord{Node: spec.Node, Group: spec.GroupID, Index: spec.Index, Spec: spec}
	r, retry := &m.Record, &m.Retry
	retry.ConsecutiveFailures = count.Draw(t, "failures")
	retry.FailuresBeforeReady = count.Draw(t, "failures before ready")
	retry.LastError, retry.LastFailureAt = text.Draw(t, "last error"), drawTime(t, "last failure", true)
	retry.FailedMachines = count.Draw(t, "failed machines")
	retry.EarlierAttempts, retry.LastFailure = count.Draw(t, "earlier attempts"), drawFailureCause(t, "last failure's cause")
	retry.CreatesSent, retry.LastCreateAt = count.Draw(t, "creates"), drawTime(t, "last create", true)
	retry.NextEffectAt = drawTime(t, "next effect", true)
	session := BootstrapSessionID("s" + text.Draw(t, "session"))

	r.Stage = rapid.SampledFrom([]Stage{StageNew, StageLeaseRequested, StageLeaseCreated, StageEndpointKnown,
		StageBootstrapRunning, StageSwactorJoined, StageDormant, StageHandedOff}).Draw(t, "stage")
	var growth OperationKind
	switch r.Stage {
	case StageNew, StageLeaseRequested:
		growth = CreateLease
	case StageLeaseCreated:
		growth = LookupEndpoint
	case StageEndpointKnown:
		growth = StartBootstrap
	default:
		growth = BootstrapConvergenceObserved
	}
	if r.Stage >= StageLeaseCreated {
		r.Lease = ProviderLeaseID(fmt.Sprint(attempt, text.Draw(t, "lease")))
		retry.StageDeadline = drawTime(t, "stage deadline", true)
	}
	if r.Stage >= StageEndpointKnown {
		r.Connection = &SSHEndpoint{Host: text.Draw(t, "host"), Port: rapid.Uint16().Draw(t, "port")}
	}
	if r.Stage >= StageBootstrapRunning {
		m.ActiveBootstrap = session
		b := &r.Bootstrap
		b.Session = session
		b.LastStage = rapid.SampledFrom([]BootstrapStage{BootstrapStageCreated, BootstrapStageConverged, BootstrapStageStreamError}).Draw(t, "bootstrap stage")
		b.LastStdoutSequence, b.LastStderrSequence = rapid.Uint64().Draw(t, "stdout"), rapid.Uint64().Draw(t, "stderr")
		b.LastObservedAt = drawTime(t, "observed", false)
	}
	if r.Stage >= StageSwactorJoined {
		r.Swactor.ID, r.Swactor.JoinedAt = SwactorID(text.Draw(t, "agent")), drawTime(t, "joined", false)
	}
	if r.Stage == StageDormant || r.Stage == StageHandedOff {
		m.ActiveBootstrap = ""
		r.Ready, r.ReadyAt, r.Swactor.HandedOffAt = true, drawTime(t, "ready", false), drawTime(t, "handed off", false)
		retry.ConsecutiveFailures, retry.StageDeadline = 0, time.Time{}
	}
	if !r.Ready && (growth == CreateLease || growth == StartBootstrap) && chance("ambiguous") {
		retry.Ambiguous = growth
	}
	pend := func(kind OperationKind, resolving bool) {
		m.Pending = &PendingOperation{ID: OperationID{Attempt: attempt, Sequence: rapid.Uint64Range(1, m.NextSequence-1).Draw(t, "sequence")},
			Kind: kind, Resolving: resolving, Deadline: drawTime(t, "operation deadline", false)}
	}
	if growth != BootstrapConvergenceObserved || r.Stage != StageBootstrapRunning {
		if chance("pending") {
			pend(growth, false)
		}
	}
	if (m.Pending != nil && growth == StartBootstrap || retry.Ambiguous == StartBootstrap) && chance("held") {
		for range rapid.IntRange(1, maxBufferedReports).Draw(t, "how many held") {
			m.Early = append(m.Early, Observation{Kind: rapid.SampledFrom([]ObservationKind{BootstrapProgress, SwactorJoined, BootstrapFailed,
				BootstrapClosed}).Draw(t, "held"), Node: r.Node, Attempt: attempt, Session: session, Swactor: "agent",
				Reason: text.Draw(t, "reason"), StdoutSequence: rapid.Uint64().Draw(t, "line")})
		}
	}
	if chance("failed") {
		r.Stage, r.Ready, r.FailedReason, r.FailedAt = StageFailed, false, "because "+text.Draw(t, "reason"), drawTime(t, "failed", false)
		r.FailedCause, retry.RestartNotBefore = drawFailureCause(t, "cause"), drawTime(t, "not before", true)
		retry.RestartAt = drawTime(t, "restart", false)
		retry.NextEffectAt, retry.StageDeadline = time.Time{}, time.Time{}
	}
	if chance("deleting") {
		m.Intent, r.Ready, retry.StageDeadline, m.Early = Deleting, false, time.Time{}, nil
		retry.CleanupFailures, retry.CancelsFailed = count.Draw(t, "cleanup failures"), count.Draw(t, "cancels failed")
		if m.Pending == nil {
			cleanup := decide(mustImportNode(t, m), nil, maxInstant)
			if cleanup.action == Dispatch && chance("cleaning up") {
				pend(cleanup.operation, cleanup.Number == ruleResolve)
			}
		}
		if chance("given up") {
			retry.GivenUp = rapid.SampledFrom([]OperationKind{CancelBootstrap, StartBootstrap}).Draw(t, "what")
		}
		if chance("destroyed") {
			r.Stage, r.DestroyedAt = StageDestroyed, drawTime(t, "destroyed at", false)
			r.Lease, r.Connection, m.ActiveBootstrap, m.Pending, retry.Ambiguous = "", nil, "", nil, NoOperation
		}
	}
	return m
}

// drawVariedGroups draws group specs that have little in common.
func drawVariedGroups(t *rapid.T) []NodeGroupSpec {
	text := rapid.OneOf(rapid.SampledFrom([]string{"", "a", "b"}), rapid.String())
	// JSON does not distinguish an empty map from nil, and neither does Equal.
	texts := rapid.OneOf(rapid.Just[map[string]string](nil), rapid.MapOfN(text, text, 1, 3))
	list := rapid.OneOf(rapid.Just[[]string](nil), rapid.SliceOfN(text, 1, 2))
	mounts := rapid.SampledFrom([][]Mount{nil, {{Source: "/a", Target: "/b"}, {Source: "/c", Target: "/d", ReadOnly: true}}})
	float := rapid.SampledFrom([]*float64{nil, new(0.0), new(math.Copysign(0, -1)), new(1.5), new(math.MaxFloat64)})
	var groups []NodeGroupSpec
	for _, id := range []NodeGroupID{"v", "w", "w-1"} {
		groups = append(groups, NodeGroupSpec{
			GroupID: id, Count: rapid.IntRange(0, 12).Draw(t, "count"), Role: RoleID(text.Draw(t, "role")), Provider: ProviderKind(text.Draw(t, "provider")),
			Shape:     NodeShape{Image: text.Draw(t, "image"), MinGPURAMMB: float.Draw(t, "float"), ProviderLabels: texts.Draw(t, "labels")},
			Boot:      BootSpec{Env: texts.Draw(t, "env"), Args: list.Draw(t, "args"), Mounts: mounts.Draw(t, "mounts")},
			SwarmJoin: SwarmJoinTemplate{OrchSwactorAddr: text.Draw(t, "address"), JoinTokenRef: text.Draw(t, "token")},
		})
	}
	return groups
}

// drawValidNodes draws the nodes of a valid state, in any order. Some groups have
// another spec than in groups.
func drawValidNodes(t *rapid.T, groups []NodeGroupSpec) []ManagedNode {
	var nodes []ManagedNode
	attempt := NodeAttemptID(0)
	for _, g := range groups {
		if rapid.IntRange(0, 3).Draw(t, "drifted") == 0 {
			g.Shape.Image += "'"
		}
		built := newTemplate("r", g)
		for _, index := range rapid.SliceOfNDistinct(rapid.IntRange(0, 12), 0, 4, rapid.ID[int]).Draw(t, "indices") {
			attempt += NodeAttemptID(rapid.IntRange(1, 3).Draw(t, "attempt"))
			nodes = append(nodes, drawValidNode(t, built.slot(index), attempt))
		}
	}
	return rapid.Permutation(nodes).Draw(t, "order")
}

func drawValidState(t *rapid.T, groups []NodeGroupSpec) *ClusterState {
	s := stateWithNodes(t, drawValidNodes(t, groups)...)
	require.NoError(t, s.Check(), "the generator draws valid states")
	return s
}

func TestProp_StateJSONRoundTrip(t *testing.T) {
	rapid.Check(t, func(t *rapid.T) {
		s := drawValidState(t, drawVariedGroups(t))
		text := stateAsJSON(t, s)
		var back ClusterState
		require.NoError(t, json.Unmarshal([]byte(text), &back))
		require.Equal(t, text, stateAsJSON(t, &back), "byte for byte")
		require.Equal(t, slices.Collect(s.All()), slices.Collect(back.All()))
		require.Equal(t, s.ObservedGeneration, back.ObservedGeneration)
		require.Equal(t, s.NextAttemptID, back.NextAttemptID)
		require.NoError(t, back.Check())
	})
}

// importNode restores an exported node, for times in any zone and nodes in any
// order.
func TestProp_ExportAndImportAreInverse(t *testing.T) {
	rapid.Check(t, func(t *rapid.T) {
		nodes := drawValidNodes(t, drawVariedGroups(t))
		s := stateWithNodes(t, nodes...)
		require.Equal(t, len(nodes), s.Len())
		for _, m := range nodes {
			exported, ok := s.Node(m.Record.Node)
			require.True(t, ok)
			require.Equal(t, withTimesInUTC(m), exported)
			again := mustImportNode(t, exported)
			require.Equal(t, exported, again.export())
		}
		slices.SortFunc(nodes, func(a, b ManagedNode) int {
			return compareSlots(a.Record.Group, a.Record.Index, b.Record.Group, b.Record.Index)
		})
		require.Equal(t, stateAsJSON(t, stateWithNodes(t, nodes...)), stateAsJSON(t, s), "the order of the arguments is no part of a state")
	})
}

// withTimesInUTC returns m with all times in UTC.
func withTimesInUTC(m ManagedNode) ManagedNode {
	for _, at := range []*time.Time{&m.Record.Bootstrap.LastObservedAt, &m.Record.Swactor.JoinedAt, &m.Record.Swactor.HandedOffAt,
		&m.Record.FailedAt, &m.Record.ReadyAt, &m.Record.DestroyedAt, &m.Record.Loss.Since, &m.Record.Loss.AbsentSince, &m.Record.Loss.LeaseEndsAt, &m.Retry.NextEffectAt, &m.Retry.RestartAt,
		&m.Retry.RestartNotBefore, &m.Retry.StageDeadline, &m.Retry.LastCreateAt, &m.Retry.LastFailureAt} {
		*at = at.UTC()
	}
	if m.Pending != nil {
		pending := *m.Pending
		pending.Deadline = pending.Deadline.UTC()
		m.Pending = &pending
	}
	return m
}

// JSON preserves every field, including fields that are added later.
func TestStateJSONKeepsEveryField(t *testing.T) {
	node := filled[ManagedNode](t)
	node.Record.Node, node.Record.Group, node.Record.Index = "w-3", "w", 3
	node.Record.Spec.GroupID, node.Record.Spec.Node, node.Record.Spec.Index = "w", "w-3", 3
	node.Record.Spec.SwarmJoin.ExpectedLogicalNodeID = "w-3"
	node.Attempt, node.Pending.ID = 3, OperationID{Attempt: 3, Sequence: 3}
	node.Intent, node.Retry.Ambiguous = Deleting, StartBootstrap
	for i := range node.Early {
		node.Early[i].Kind, node.Early[i].Node, node.Early[i].Attempt = BootstrapFailed, "w-3", 3
	}
	s, err := newClusterState(3, 4, node)
	require.NoError(t, err)
	exported, _ := s.Node("w-3")
	require.Equal(t, node, exported)

	data, err := json.Marshal(exported)
	require.NoError(t, err)
	var back ManagedNode
	require.NoError(t, json.Unmarshal(data, &back))
	require.Equal(t, node, back)
}

func TestStateOrder(t *testing.T) {
	var nodes []ManagedNode
	for i, slot := range []slotName{{"w-1", 0}, {"w", 10}, {"v", 2}, {"w", 9}, {"w", 0}} {
		nodes = append(nodes, movedToSlot(nodeWith(), slot.group, slot.index, NodeAttemptID(i+1)))
	}
	s := stateWithNodes(t, nodes...)
	var names []LogicalNodeID
	for m := range s.All() {
		names = append(names, m.Record.Node)
	}
	require.Equal(t, []LogicalNodeID{"v-2", "w-0", "w-9", "w-10", "w-1-0"}, names, "by group, then by index as a number")
	for m := range s.All() { // All stops when the loop ends early
		require.Equal(t, LogicalNodeID("v-2"), m.Record.Node)
		break
	}
	_, found := s.Node("w-1")
	require.False(t, found)
	require.Nil(t, s.group("unknown"))
	require.Equal(t, 5, s.Len())

	places := 0
	for i, g := range s.groups {
		require.Equal(t, i, g.sortIndex)
		for n := range g.between(0, g.end()) {
			require.Same(t, n, g.at(int(n.index)))
			require.Same(t, g, n.group)
			require.Same(t, n, s.find(n.id))
			places++
		}
	}
	require.Equal(t, s.Len(), places)
}

type slotName struct {
	group NodeGroupID
	index int
}

// A state sorts its groups, in whatever order the nodes are given, and limits
// the number of slots in all groups together.
func TestStateOfManyGroups(t *testing.T) {
	s := stateWithNodes(t, movedToSlot(nodeWith(), "c", 0, 1), movedToSlot(nodeWith(), "a", 1, 2), movedToSlot(nodeWith(), "b", 0, 3), movedToSlot(nodeWith(), "a", 0, 4))
	require.Equal(t, []NodeGroupID{"a", "b", "c"}, slices.Collect(idsOf(s.groups)))
	for rank, g := range s.groups {
		require.Equal(t, rank, g.sortIndex)
		require.Same(t, g, s.group(g.id))
	}

	_, err := newClusterState(1, 9, movedToSlot(nodeWith(), "a", maxIndex-2, 1), movedToSlot(nodeWith(), "b", 0, 2))
	require.NoError(t, err)
	_, err = newClusterState(1, 9, movedToSlot(nodeWith(), "a", maxIndex-2, 1), movedToSlot(nodeWith(), "b", 1, 2))
	require.ErrorIs(t, err, ErrInvalidState)
	require.ErrorContains(t, err, "are more than 16777216")
}

// A document of a few hundred bytes allocates no memory for slots that are not
// in it.
func TestStateOfAHighIndex(t *testing.T) {
	s := stateWithNodes(t, movedToSlot(nodeWith(), "w", 3, 1), movedToSlot(nodeWith(), "w", pageSize, 2), movedToSlot(nodeWith(), "w", maxIndex-1, 3))
	text, err := json.Marshal(s)
	require.NoError(t, err)
	var before, after runtime.MemStats
	runtime.ReadMemStats(&before)
	var read ClusterState
	require.NoError(t, json.Unmarshal(text, &read))
	runtime.ReadMemStats(&after)
	require.Less(t, after.TotalAlloc-before.TotalAlloc, uint64(4<<20))

	indices := func(nodes iter.Seq[*node]) (found []int) {
		for n := range nodes {
			found = append(found, int(n.index))
		}
		return found
	}
	g := read.group("w")
	require.Equal(t, []int{3, pageSize, maxIndex - 1}, indices(g.between(0, maxIndex)))
	require.Equal(t, []int{3}, indices(g.between(3, pageSize)))
	require.Equal(t, []int{pageSize}, indices(g.between(4, maxIndex-1)))
	require.Empty(t, indices(g.between(4, 4)))
	require.Len(t, Decide(&read, mustExpand(t, shapeOf(4)), testNow).Actions, 3)
	read.remove(read.find("w-16777215"))
	require.Equal(t, pageSize+1, g.end())
}

func TestStateRemoveLetsGoOfTheRoom(t *testing.T) {
	s := stateWithNodes(t, movedToSlot(nodeWith(), "w", 0, 1), movedToSlot(nodeWith(), "w", 1, 2), movedToSlot(nodeWith(), "w", 7, 3))
	g := s.group("w")
	require.Equal(t, 8, g.end())
	s.remove(s.find("w-1"))
	require.Equal(t, 8, g.end(), "w-7 is still there")
	s.remove(s.find("w-7"))
	require.Equal(t, 1, g.end())
	require.Nil(t, g.at(7))
	s.remove(s.find("w-0"))
	require.Empty(t, g.pages)
	require.Zero(t, s.Len())
}

// Changing the nodes that a state was made from, or the nodes and the clone
// that it returns, does not change the state.
func TestStateSharesNothingMutable(t *testing.T) {
	given := nodeWith(asReachable, withPending(StartBootstrap))
	given.Early = []Observation{{Kind: SwactorJoined, Node: given.Record.Node, Attempt: given.Attempt, Session: testSession, Swactor: "first"}}
	given.Record.Spec.Boot.Env = map[string]string{"A": "1"}
	given.Record.Spec.Boot.Args = []string{"a"}
	s := stateWithNodes(t, given)
	before := stateAsJSON(t, s)

	spoil := func(m *ManagedNode) {
		m.Early[0].Swactor = "spoilt"
		m.Record.Connection.Host = "spoilt"
		m.Pending.Deadline = time.Time{}
	}
	spoil(&given)
	given.Record.Spec.Boot.Env["A"], given.Record.Spec.Boot.Args[0] = "spoilt", "spoilt"
	require.Equal(t, before, stateAsJSON(t, s), "what it was made from")

	exported, _ := s.Node("w-0")
	spoil(&exported)
	require.Equal(t, before, stateAsJSON(t, s), "what it hands out")

	clone := s.Clone()
	require.True(t, reflect.DeepEqual(s, clone))
	for _, pair := range []struct {
		spoilt      string
		spoil, keep *ClusterState
	}{{"the clone", s.Clone(), s}, {"the original", s, clone}} {
		a, b, direction := pair.spoil, pair.keep, pair.spoilt+" is spoilt"
		n := a.find("w-0")
		n.bufferedReports[0].Swactor = "spoilt" // in place, as bufferReport does in a full list
		n.bufferReport(Observation{Kind: BootstrapFailed, Session: testSession})
		n.beginDelete(leavesUndesired, exactPolicy(), 1)
		n.recordPending(CancelBootstrap, false, exactPolicy(), 1)
		n.markDestroyed(9)
		n.givenUp, n.group.sortIndex = CancelBootstrap, 9
		a.NextAttemptID, a.ObservedGeneration = 99, 99
		a.add(a.groupFor("a"), newNode("a-0", 0, n.template, 98))
		a.remove(n)
		require.Equal(t, before, stateAsJSON(t, b), direction)
		require.Equal(t, 0, b.groups[0].sortIndex, direction)
		require.NoError(t, b.Check())
	}
}

func TestCloneLeavesTheDriversMarksBehind(t *testing.T) {
	s := stateWithNodes(t, nodeWith())
	s.find("w-0").nodeIndexes = nodeIndexes{blockedSince: 5, snapshot: 1}
	s.find("w-0").nodeFlags = nodeFlags{dirty: true, holdsPermit: true}
	c := s.Clone()
	require.Zero(t, c.find("w-0").nodeIndexes)
	require.Zero(t, c.find("w-0").nodeFlags)
	require.NotZero(t, s.find("w-0").nodeIndexes)
	require.Same(t, c.groups[0], c.find("w-0").group)
}

// newClusterState refuses nodes that it cannot represent, and reports all
// reasons.
func TestNewClusterStateRefuses(t *testing.T) {
	for _, row := range []struct {
		why  string
		edit func(*ManagedNode)
		text string
	}{
		{"a name must be that of its slot", func(m *ManagedNode) { m.Record.Node = "w-00" }, "name does not match group and index"},
		{"the spec of another slot would be built", func(m *ManagedNode) { m.Record.Spec.Index = 1 }, "spec is of another slot"},
		{"the spec of another group", func(m *ManagedNode) { m.Record.Spec.GroupID = "v" }, "spec is of another slot"},
		{"the spec bears another name", func(m *ManagedNode) { m.Record.Spec.Node = "w-1" }, "spec is of another slot"},
		{"the agent would join as another node", func(m *ManagedNode) { m.Record.Spec.SwarmJoin.ExpectedLogicalNodeID = "w-1" }, "spec is of another slot"},
		{"no slot has a negative index", func(m *ManagedNode) { m.Record.Index = -1 }, "index is out of range"},
		{"an index asks for memory", func(m *ManagedNode) { m.Record.Index = maxIndex }, "index is out of range"},
		{"no such stage", inStage(stages), "stage or intent does not exist"},
		{"no such intent", func(m *ManagedNode) { m.Intent = intents }, "stage or intent does not exist"},
		{"no other operation can be ambiguous", withAmbiguous(DestroyLease), "only a create or a start can be remembered as ambiguous"},
		{"the number of early observations is bounded", func(m *ManagedNode) { m.Early = make([]Observation, maxBufferedReports+1) }, "too many early observations"},
		{"another attempt's join would be folded", func(m *ManagedNode) {
			m.Early = []Observation{{Kind: SwactorJoined, Node: m.Record.Node, Attempt: m.Attempt + 1}}
		}, "not a bootstrap report of this attempt"},
		{"another slot's join would be folded", func(m *ManagedNode) {
			m.Early = []Observation{{Kind: SwactorJoined, Node: "w-7", Attempt: m.Attempt}}
		}, "not a bootstrap report of this attempt"},
		{"a completion is never held", func(m *ManagedNode) {
			m.Early = []Observation{{Kind: OperationCompleted, Node: m.Record.Node, Attempt: m.Attempt}}
		}, "not a bootstrap report of this attempt"},
		{"a loss is never held", func(m *ManagedNode) {
			m.Early = []Observation{{Kind: NodeLost, Node: m.Record.Node, Attempt: m.Attempt}}
		}, "not a bootstrap report of this attempt"},
		{"an operation belongs to its attempt", func(m *ManagedNode) { withPending(CreateLease)(m); m.Pending.ID.Attempt++ }, "of another attempt (S2)"},
		{"an operation is of some kind", withPending(NoOperation), "the pending operation has an unknown kind"},
		{"an operation is of a known kind", withPending(operationKinds), "the pending operation has an unknown kind"},
		{"an operation ends at its deadline at the latest", func(m *ManagedNode) { withPending(CreateLease)(m); m.Pending.Deadline = time.Time{} }, "the pending operation has no deadline"},
		{"too early for the clock", func(m *ManagedNode) { m.Retry.NextEffectAt = time.Date(1899, 12, 31, 23, 59, 59, 0, time.UTC) }, "nextEffectAt lies outside the years 1900 to 2191"},
		{"too late for the clock", func(m *ManagedNode) { m.Record.ReadyAt = time.Date(2193, 1, 1, 0, 0, 0, 0, time.UTC) }, "readyAt lies outside"},
		{"the one moment that means unset", func(m *ManagedNode) { m.Record.FailedAt = instant(1).AsTime().Add(-1) }, "failedAt lies outside"},
	} {
		m := nodeWith()
		row.edit(&m)
		s, err := newClusterState(1, 9, m)
		require.ErrorIs(t, err, ErrInvalidState, row.why)
		require.ErrorContains(t, err, row.text, row.why)
		require.ErrorContains(t, err, string(m.Record.Node), row.why)
		require.Nil(t, s)

		d := DecideNode(&m, wantedSpec, testNow)
		require.Equal(t, "unmatched", d.Rule.Name, "nothing is decided about what cannot be understood: %s", row.why)
		require.Equal(t, Fail, d.Action)
		require.ErrorIs(t, d.Err, ErrInvalidState)
		require.ErrorContains(t, d.Err, row.text)
	}

	_, err := newClusterState(1, 9, nodeWith(), nodeWith())
	require.ErrorIs(t, err, ErrInvalidState)
	require.ErrorContains(t, err, "duplicate slot w-0")

	shared := movedToSlot(nodeWith(asReady), "v", 3, 8)
	shared.Record.Lease = testLease
	_, err = newClusterState(1, 9, nodeWith(asReady), shared)
	require.ErrorIs(t, err, ErrInvalidState)
	require.ErrorContains(t, err, `slots w-0 and v-3 hold the same lease "lease-7"`)
	shared.Record.Spec.Provider = "another"
	_, err = newClusterState(1, 9, nodeWith(asReady), shared)
	require.NoError(t, err, "two providers may use the same ID")

	_, err = newClusterState(1, 9, nodeWith(inStage(stages), withAmbiguous(DestroyLease)))
	require.ErrorContains(t, err, "stage or intent does not exist")
	require.ErrorContains(t, err, "only a create or a start")

	for name, field := range map[string]func(*ManagedNode) *time.Time{
		"nextEffectAt": func(m *ManagedNode) *time.Time { return &m.Retry.NextEffectAt }, "restartAt": func(m *ManagedNode) *time.Time { return &m.Retry.RestartAt },
		"stageDeadline": func(m *ManagedNode) *time.Time { return &m.Retry.StageDeadline }, "lastCreateAt": func(m *ManagedNode) *time.Time { return &m.Retry.LastCreateAt },
		"lastFailureAt":  func(m *ManagedNode) *time.Time { return &m.Retry.LastFailureAt },
		"lastObservedAt": func(m *ManagedNode) *time.Time { return &m.Record.Bootstrap.LastObservedAt },
		"joinedAt":       func(m *ManagedNode) *time.Time { return &m.Record.Swactor.JoinedAt }, "handedOffAt": func(m *ManagedNode) *time.Time { return &m.Record.Swactor.HandedOffAt },
		"failedAt": func(m *ManagedNode) *time.Time { return &m.Record.FailedAt }, "readyAt": func(m *ManagedNode) *time.Time { return &m.Record.ReadyAt },
		"destroyedAt":      func(m *ManagedNode) *time.Time { return &m.Record.DestroyedAt },
		"pending deadline": func(m *ManagedNode) *time.Time { withPending(CreateLease)(m); return &m.Pending.Deadline },
	} {
		m := nodeWith()
		*field(&m) = time.Unix(math.MaxInt64, 0)
		_, err := newClusterState(1, 9, m)
		require.ErrorContains(t, err, name+" lies outside")
	}
}

// UnmarshalJSON refuses an invalid document and leaves the state unchanged.
func TestStateJSONRefuses(t *testing.T) {
	good := stateAsJSON(t, stateWithNodes(t, nodeWith(asBootstrapping), movedToSlot(nodeWith(asLeased), "w", 1, 8)))
	replace := func(old, new string) string {
		require.Contains(t, good, old)
		return strings.Replace(good, old, new, 1)
	}
	for _, row := range []struct{ why, text, problem string }{
		{"a later version", replace(`"schema":1`, `"schema":2`), "schema 2, this version reads 1"},
		{"no version", replace(`"schema":1,`, ``), "schema 0"},
		{"a version that is no number", replace(`"schema":1`, `"schema":"1"`), "cannot unmarshal"},
		{"nothing", ``, "unexpected end"},
		{"null", `null`, "schema 0"},
		{"a list", `[]`, "cannot unmarshal"},
		{"more than one document", good + good, "invalid character"},
		{"an unknown stage", replace(`"stage":"BootstrapRunning"`, `"stage":"Bootstrapped"`), `unknown stage "Bootstrapped"`},
		{"an unknown intent", replace(`"intent":"Active"`, `"intent":"Passive"`), `unknown intent "Passive"`},
		{"a wrong name", replace(`"node":"w-1"`, `"node":"w-01"`), "name does not match group and index"},
		{"a slot given twice", strings.ReplaceAll(good, `w-1"`, `w-0"`), "name does not match"},
		{"an index that asks for memory", replace(`"index":1`, `"index":99999999`), "index is out of range"},
		{"a time out of range", replace(`"stageDeadline":"2031`, `"stageDeadline":"9031`), "stageDeadline lies outside"},
		{"a time that is none", replace(`"stageDeadline":"2031`, `"stageDeadline":"x031`), "parsing time"},
		{"a machine that two nodes hold", replace(`"lease":"lease-8"`, `"lease":"lease-7"`), `slots w-0 and w-1 hold the same lease "lease-7"`},
		{"a broken invariant: an attempt not given out yet", replace(`"nextAttemptId":9`, `"nextAttemptId":8`), "S1 broken at w-1"},
		{"a broken invariant: a session without its facts", replace(`"activeBootstrap":"session-7"`, `"activeBootstrap":"session-8"`), "S5 broken at w-0"},
	} {
		t.Run(row.why, func(t *testing.T) {
			receiver := stateWithNodes(t, movedToSlot(nodeWith(asReady), "v", 3, 2))
			before := receiver.Clone()
			err := receiver.UnmarshalJSON([]byte(row.text))
			require.ErrorIs(t, err, ErrInvalidState)
			require.ErrorContains(t, err, row.problem)
			require.True(t, strings.HasPrefix(err.Error(), "provisioning: "), err)
			require.True(t, reflect.DeepEqual(before, receiver), "nothing is half loaded")
		})
	}
	for cut := range len(good) {
		receiver := stateWithNodes(t, movedToSlot(nodeWith(asReady), "v", 3, 2))
		before := receiver.Clone()
		require.ErrorIs(t, receiver.UnmarshalJSON([]byte(good[:cut])), ErrInvalidState, "cut after %d bytes", cut)
		require.True(t, reflect.DeepEqual(before, receiver))
	}

	twice := strings.Replace(good, `"nodes":[`, `"nodes":[`+nodeAsJSON(t, movedToSlot(nodeWith(), "w", 1, 6))+`,`, 1)
	var s ClusterState
	err := s.UnmarshalJSON([]byte(twice))
	require.ErrorIs(t, err, ErrInvalidState)
	require.ErrorContains(t, err, "duplicate slot w-1")

	require.EqualError(t, s.UnmarshalJSON([]byte(replace(`"nextAttemptId":9`, `"nextAttemptId":8`))),
		"provisioning: invalid cluster state: S1 broken at w-1: attempt 8 is not below the allocator 8")

	require.NoError(t, s.UnmarshalJSON([]byte(good)))
	require.Equal(t, good, stateAsJSON(t, &s))
}

// A later release with the same schema may add fields to every object of the
// document.
func TestStateJSONIgnoresUnknownFields(t *testing.T) {
	state := stateWithNodes(t, startingNode(func(m *ManagedNode) { m.Early = []Observation{joinReport("agent")} }), movedToSlot(nodeWith(asJoined, asFailed), "w", 1, 8))
	good := stateAsJSON(t, state)
	later := regexp.MustCompile(`\{("[^"]+":)`).ReplaceAllString(good, `{"colour":{"hue":[1,"red"]},$1`)
	require.Greater(t, strings.Count(later, `"colour"`), 15, "the document, nodes, records, specs, retry states, what is held ...")
	var read ClusterState
	require.NoError(t, json.Unmarshal([]byte(later), &read))
	require.Equal(t, good, stateAsJSON(t, &read))
}

// States written by earlier releases must load without loss.
func TestStateOfAnEarlierRelease(t *testing.T) {
	written, err := os.ReadFile("testdata/state-schema-1.json")
	require.NoError(t, err)
	var state ClusterState
	require.NoError(t, json.Unmarshal(written, &state))
	require.Equal(t, 7, state.Len())
	failed, _ := state.Node("w-1")
	require.False(t, failed.Retry.LastFailureAt.IsZero())

	again := stateAsJSON(t, &state)
	require.Contains(t, again, `no \u003croom\u003e \u0026 \u2028 left`, "JSON may stand in a page of HTML")
	var before, after any
	require.NoError(t, json.Unmarshal(written, &before))
	require.NoError(t, json.Unmarshal([]byte(again), &after))
	requireSaid(t, before, after, "")
}

// requireSaid fails unless the second JSON value contains everything in the
// first.
func requireSaid(t *testing.T, before, after any, path string) {
	switch before := before.(type) {
	case map[string]any:
		after, _ := after.(map[string]any)
		for field, value := range before {
			requireSaid(t, value, after[field], path+"."+field)
		}
	case []any:
		require.Len(t, after, len(before), path)
		for i := range before {
			requireSaid(t, before[i], after.([]any)[i], fmt.Sprintf("%s[%d]", path, i))
		}
	default:
		require.Equal(t, before, after, path)
	}
}

func nodeAsJSON(t *testing.T, m ManagedNode) string {
	data, err := json.Marshal(m)
	require.NoError(t, err)
	return string(data)
}

// Nodes with equal specs share one template.
func TestImportKeepsOneTemplate(t *testing.T) {
	s := stateWithNodes(t, movedToSlot(nodeWith(), "w", 0, 1), movedToSlot(nodeWith(), "w", 1, 2), movedToSlot(nodeWith(), "v", 0, 3))
	require.Same(t, s.find("w-0").template, s.find("w-1").template)
	require.NotSame(t, s.find("w-0").template, s.find("v-0").template)
}

func TestStateNames(t *testing.T) {
	testNames[Stage](t, "stage", "New", "LeaseRequested", "LeaseCreated", "EndpointKnown", "BootstrapRunning", "SwactorJoined",
		"HandedOff", "Dormant", "Failed", "Destroyed")
	testNames[Intent](t, "intent", "Active", "Deleting")
	require.Len(t, stageNames, int(stages))
	require.Len(t, intentNames, int(intents))
	_, err := json.Marshal(stages)
	require.Error(t, err)
	require.Equal(t, "unknown(10)", fmt.Sprint(stages))
}

// groupFor returns the group with this ID and adds it if it is missing.
func (s *ClusterState) groupFor(id NodeGroupID) *nodeGroup {
	s.addGroups(slices.Values([]NodeGroupID{id}))
	return s.byID[id]
}

// Both ways to look up a group find every group.
func TestStateFindsEveryGroup(t *testing.T) {
	var s ClusterState
	for count := range 2 * fewGroups {
		s.groupFor(NodeGroupID(fmt.Sprint("g", count)))
		for i := range count + 1 {
			id := NodeGroupID(fmt.Sprint("g", i))
			require.Same(t, s.byID[id], s.group(id))
			require.NotNil(t, s.group(id))
		}
		require.Nil(t, s.group("another"))
	}
}

// noRareState must stay zero, because many nodes share it.
func TestNoRareStateStaysEmpty(t *testing.T) {
	t.Cleanup(func() { require.Zero(t, noRareState) })
}

// WriteJSON stops at the first error of its writer, and its output can be read
// back.
func TestStateWriteJSON(t *testing.T) {
	s := stateWithNodes(t, nodeWith(), movedToSlot(nodeWith(asDestroyed), "w", 3, 8))
	var text bytes.Buffer
	require.NoError(t, s.WriteJSON(&text))
	require.Equal(t, stateAsJSON(t, s), text.String())
	var read ClusterState
	require.NoError(t, json.Unmarshal(text.Bytes(), &read))
	require.Equal(t, text.String(), stateAsJSON(t, &read))

	full := errors.New("disk full")
	failing := writerFunc(func([]byte) (int, error) { return 0, full })
	require.ErrorIs(t, s.WriteJSON(failing), full)

	nodes := make([]ManagedNode, 1000)
	for i := range nodes {
		nodes[i] = movedToSlot(nodeWith(), "w", i, NodeAttemptID(i+1))
	}
	s = stateWithNodes(t, nodes...)
	whole := testing.AllocsPerRun(1, func() { require.NoError(t, s.WriteJSON(io.Discard)) })
	cut := testing.AllocsPerRun(1, func() { require.ErrorIs(t, s.WriteJSON(failing), full) })
	require.Less(t, cut, whole/10, "writing stops at the first error")
}

type writerFunc func([]byte) (int, error)

func (f writerFunc) Write(p []byte) (int, error) { return f(p) }

// problemsFoundByCheck returns the problems that Check finds.
func problemsFoundByCheck(t *testing.T, s *ClusterState) (found []string) {
	err := s.Check()
	if err == nil {
		return nil
	}
	require.ErrorIs(t, err, ErrInvalidState)
	for line := range strings.SplitSeq(err.Error(), "\n") {
		broken, ok := strings.CutPrefix(line, "provisioning: invalid cluster state: ")
		require.True(t, ok, line)
		found = append(found, broken)
	}
	return found
}

// Check reports a broken invariant with its slot, and no other invariant.
func TestCheckNamesWhatIsBroken(t *testing.T) {
	noSession := func(m *ManagedNode) { m.ActiveBootstrap = "" }
	for _, row := range []struct {
		invariant string
		why       string
		node      ManagedNode
	}{
		{"S1", "no attempt", movedToSlot(nodeWith(), "w", 0, 0)},
		{"S1", "an attempt not given out yet", movedToSlot(nodeWith(), "w", 0, 50)},
		{"S1", "an attempt far ahead", movedToSlot(nodeWith(), "w", 0, 500)},
		{"S2", "no next operation", nodeWith(func(m *ManagedNode) { m.NextSequence = 0 })},
		{"S2", "an operation not numbered yet", nodeWith(asRequested, withPending(CreateLease), func(m *ManagedNode) { m.Pending.ID.Sequence = m.NextSequence })},
		{"S2", "operation 0", nodeWith(asRequested, withPending(CreateLease), func(m *ManagedNode) { m.Pending.ID.Sequence = 0 })},
		{"S4", "destroyed with a lease", nodeWith(asDestroyed, func(m *ManagedNode) { m.Record.Lease = testLease })},
		{"S4", "destroyed with a session", nodeWith(asBootstrapping, asDestroyed, func(m *ManagedNode) { m.ActiveBootstrap = testSession })},
		{"S4", "destroyed with an operation", nodeWith(asDestroyed, withPending(DestroyLease))},
		{"S4", "destroyed with a doubt", nodeWith(asDestroyed, withAmbiguous(CreateLease))},
		{"S5", "the facts of another session", nodeWith(asBootstrapping, func(m *ManagedNode) { m.Record.Bootstrap.Session = "another" })},
		{"S5", "no facts", nodeWith(asBootstrapping, asDeleting, func(m *ManagedNode) { m.Record.Bootstrap.Session = "" })},
		{"S6", "ready in another stage", nodeWith(asReady, inStage(StageSwactorJoined))},
		{"S6", "ready without a lease", nodeWith(asReady, func(m *ManagedNode) { m.Record.Lease = "" })},
		{"S6", "ready without an endpoint", nodeWith(asReady, func(m *ManagedNode) { m.Record.Connection = nil })},
		{"S6", "ready without a join", nodeWith(asReady, func(m *ManagedNode) { m.Record.Swactor.JoinedAt = time.Time{} })},
		{"S6", "ready without a hand-off", nodeWith(asReady, func(m *ManagedNode) { m.Record.Swactor.HandedOffAt = time.Time{} })},
		{"S6", "ready with a failure counted", nodeWith(asReady, withFailureCounts(1, 0))},
		{"S6", "ready with an operation that is no overtaken convergence call", nodeWith(asReady, withPending(DestroyLease))},
		{"S7", "failed without a reason", nodeWith(asFailed, func(m *ManagedNode) { m.Record.FailedReason = "" })},
		{"S7", "failed without a time", nodeWith(asFailed, func(m *ManagedNode) { m.Record.FailedAt = time.Time{} })},
		{"S7", "failed without a restart time", nodeWith(asFailed, asDeleting, func(m *ManagedNode) { m.Retry.RestartAt = time.Time{} })},
		{"S8", "running without a session or a deadline", nodeWith(asBootstrapping, noSession, func(m *ManagedNode) { m.Retry.StageDeadline = time.Time{} })},
		{"S8", "joined without a session or a deadline", nodeWith(asJoined, noSession, func(m *ManagedNode) { m.Retry.StageDeadline = time.Time{} })},
		{"S8", "dormant and not ready", nodeWith(asReady, func(m *ManagedNode) { m.Record.Ready = false })},
	} {
		well, err := newClusterState(1, 50, movedToSlot(nodeWith(asReady), "v", 0, 1), movedToSlot(nodeWith(asReady), "x", 0, 2))
		require.NoError(t, err)
		require.NoError(t, well.Check())
		s, err := newClusterState(1, 50, append(slices.Collect(well.All()), row.node)...)
		require.NoError(t, err, row.why)
		found := problemsFoundByCheck(t, s)
		require.Len(t, found, 1, "%s: %v", row.why, found)
		problem, ok := strings.CutPrefix(found[0], row.invariant+" broken at w-0: ")
		require.True(t, ok, "%s: %s", row.why, found[0])
		require.NotEmpty(t, problem)
	}
}

// A node that is deleting and ready breaks S3 and also S6, which requires that
// a ready node is Active. Neither can be broken this way alone.
func TestCheckDeletingAndReady(t *testing.T) {
	found := problemsFoundByCheck(t, stateWithNodes(t, nodeWith(asReady, asDeleting, func(m *ManagedNode) { m.Record.Ready = true })))
	require.Equal(t, []string{"S3 broken at w-0: deleting and ready", "S6 broken at w-0: ready and Deleting"}, found)
}

func TestCheckAttemptOfTwoSlots(t *testing.T) {
	found := problemsFoundByCheck(t, stateWithNodes(t, movedToSlot(nodeWith(), "w", 1, 4), movedToSlot(nodeWith(), "w", 0, 4), movedToSlot(nodeWith(), "w", 2, 5)))
	require.Equal(t, []string{"S1 broken at w-1: attempt 4 is also that of w-0"}, found)
}

// Check reports all broken invariants in slot order.
func TestCheckTellsAll(t *testing.T) {
	s := stateWithNodes(t, movedToSlot(nodeWith(asReady, withFailureCounts(1, 0)), "w", 10, 1), movedToSlot(nodeWith(asReady, withFailureCounts(1, 0)), "w", 9, 2),
		movedToSlot(nodeWith(asDestroyed, func(m *ManagedNode) { m.Record.Lease, m.NextSequence = testLease, 0 }), "v", 0, 3))
	var places []string
	for _, broken := range problemsFoundByCheck(t, s) {
		place, _, _ := strings.Cut(broken, ":")
		places = append(places, place)
	}
	require.Equal(t, []string{"S2 broken at v-0", "S4 broken at v-0", "S6 broken at w-9", "S6 broken at w-10"}, places)
}

// Check accepts every valid state.
func TestCheckLetsLawfulNodesBe(t *testing.T) {
	unlimited := func(m *ManagedNode) { m.Retry.StageDeadline = time.Time{} }
	for why, node := range map[string]ManagedNode{
		"new":                             nodeWith(),
		"requested":                       nodeWith(asRequested),
		"backing off":                     nodeWith(asRequested, backingOffFor(time.Hour)),
		"a backoff that is over":          nodeWith(asRequested, backingOffFor(-time.Hour)),
		"leased":                          nodeWith(asLeased),
		"reachable":                       nodeWith(asReachable),
		"running":                         nodeWith(asBootstrapping),
		"running without a limit":         nodeWith(asBootstrapping, unlimited),
		"joined":                          nodeWith(asJoined, unlimited),
		"ready":                           nodeWith(asReady),
		"ready in HandedOff":              nodeWith(asReady, inStage(StageHandedOff)),
		"overtaken":                       nodeWith(asReady, withPending(BootstrapConvergenceObserved)),
		"failed":                          nodeWith(asBootstrapping, asFailed),
		"deleting":                        nodeWith(asBootstrapping, asDeleting),
		"deleting, backing off":           nodeWith(asBootstrapping, asDeleting, backingOffFor(time.Hour)),
		"destroyed":                       nodeWith(asReady, asDestroyed),
		"destroyed, to be restarted":      nodeWith(asReady, asFailed, asDestroyed),
		"any pending operation is enough": nodeWith(asBootstrapping, func(m *ManagedNode) { m.ActiveBootstrap = "" }, withPending(StartBootstrap)),
		"out of numbers: a fault, and still something to do": nodeWith(asLeased, func(m *ManagedNode) { m.NextSequence = 1<<64 - 1 }),
	} {
		require.NoError(t, stateWithNodes(t, node).Check(), why)
	}
	require.NoError(t, new(ClusterState).Check())
}

package provisioning

import (
	"fmt"
	"slices"
	"testing"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/swactor/provisioning/internal/core/tag"
)

// dataStory is a driver with one node, w-0, whose group has data.
type dataStory struct {
	t   *testing.T
	d   *ClusterDriver
	now time.Time
}

func newDataStory(t *testing.T, n *node) *dataStory {
	config, err := Config{Drains: true, terms: termsByGroup{"w": {Stateful: true}}}.validated()
	require.NoError(t, err)
	desired, err := Expand(driverShape(1, groupWithImage("w", 1, "v1")))
	require.NoError(t, err)
	state := &ClusterState{NextAttemptID: 1}
	if n != nil {
		state.NextAttemptID = n.attempt + 1
		state.addGroups(desired.groupIDs())
		state.add(state.group("w"), n)
	}
	s := &dataStory{t, newDriverOn(state, desired, config), testNow}
	s.d.cluster.needsResume = n != nil
	return s
}

// run lets time pass, in which every call succeeds, and returns the calls. The tenant holds each drain, or agrees.
func (s *dataStory) run(d time.Duration, holds bool) (calls []OperationKind) {
	for end := s.now.Add(d); s.now.Before(end); s.now = s.now.Add(10 * time.Second) {
		x := &scriptedExecutor{}
		_, err := s.d.DriveUntilBlocked(s.now, x)
		require.NoError(s.t, err)
		require.NoError(s.t, s.d.cluster.audit(nearestInstant(s.now), true))
		for _, e := range x.submitted {
			c := successOf(e)
			if e.Kind == DrainNode && holds {
				c.Held = "it has the only copy"
			}
			s.d.Deliver(completionObserved(e, c))
			if calls = append(calls, e.Kind); e.Kind == StartBootstrap {
				s.d.Deliver(Observation{Kind: SwactorJoined, Node: e.Key.Node, Attempt: e.Key.Attempt, Session: c.Session, Swactor: "agent"})
			}
		}
	}
	return slices.Compact(calls)
}

// expectGate fails unless the tenant alone is asked for as long as it holds the drain, and the machine goes afterwards.
func (s *dataStory) expectGate() {
	s.t.Helper()
	require.Equal(s.t, []OperationKind{DrainNode}, s.run(3*DefaultDrainTimeout, true))
	require.Contains(s.t, s.run(time.Minute, false), DestroyLease)
}

func TestEachReasonToLeaveEndsAtTheGate(t *testing.T) {
	for _, rule := range leaveRules {
		if rule.why == leavesOrphan { // no node of a slot has it
			continue
		}
		t.Run(string(rule.why), func(t *testing.T) {
			s := newDataStory(t, nil)
			s.run(5*time.Minute, true)
			n, at := s.d.cluster.state.find("w-0"), nearestInstant(s.now)
			require.True(t, n.ready)
			s.d.cluster.change(n, at, func() { n.leave(rule.why, failure{text: "it failed"}, n.group.tracker.policy, at) })
			s.d.Trigger()
			if rule.why == leavesUndesired || rule.why == leavesOutdated { // or it would come back
				require.NoError(t, s.d.UpdateDesired(t.Context(), driverShape(2)))
			}
			s.expectGate()
		})
	}
}

// The made-up rows know nothing of the gate, and ask for whatever a row can ask for. The test changes leaveRules, so
// it must not be parallel.
func TestAReasonThatIsAddedLaterEndsAtTheGate(t *testing.T) {
	known := leaveRules
	t.Cleanup(func() { leaveRules = known })
	for _, blame := range []failureRule{noFailure, success, interruption, failureInMinReady, failureIfEarly} {
		for _, over := range []bool{false, true} {
			t.Run(fmt.Sprintf("blame %d, over %t", blame, over), func(t *testing.T) {
				s, isDue := newDataStory(t, nil), false
				leaveRules = append(slices.Clone(known), leaveRule{why: "bored", text: "it is bored", timing: atOnce, countsAsFailure: blame, skipsDrain: over,
					applies: func(c leaveCandidate) bool { return isDue && c.attempt == 1 }})
				s.run(5*time.Minute, true)
				n := s.d.cluster.state.find("w-0")
				isDue = true
				s.d.cluster.change(n, nearestInstant(s.now), func() { n.mutableRareState() }) // as the news would that such a row looks at
				s.d.Trigger()
				s.run(10*time.Second, true)
				require.Equal(t, LeaveReason("bored"), n.leaving.why)
				s.expectGate()
			})
		}
	}
}

// The store is from a process that did not know that the group has data, and has ended just before the destroy.
func TestANodeThatHasLeftBeforeItsGroupHadDataEndsAtTheGate(t *testing.T) {
	s := newDataStory(t, nil)
	s.run(5*time.Minute, true)
	n, at := s.d.cluster.state.find("w-0").clone(), nearestInstant(s.now)
	n.data = noDataFlag
	n.endAsLost(lossFailure(listedDead).withTag(tag.ListedDead), exactPolicy(), at)
	n.beginDelete(leavesLost, exactPolicy(), at)
	require.Equal(t, DestroyLease, decide(n, n.template, at).operation)

	next := newDataStory(t, n)
	next.now = s.now
	next.expectGate()
}

package availability

import (
	"testing"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/swactor/provisioning/internal/core/units"
)

const start = units.Instant(time.Hour)

var (
	soldOut     = Reason{Text: "sold out", Cause: 1}
	interrupted = Reason{Text: "taken back", Cause: 2, Interrupted: true}
)

// closedAtStart returns a State that was closed at start, when the next attempt was number 10.
func closedAtStart(reason Reason) *State {
	var s State
	s.Close(reason, 10, start)
	return &s
}

func TestTheBackoffDoublesUpToALimit(t *testing.T) {
	var s State
	require.False(t, s.IsClosed())
	require.Zero(t, s.NextTryAt(MaxClosure))
	for _, minutes := range []time.Duration{3, 6, 12, 12} {
		s.Close(soldOut, 10, start)
		require.Equal(t, minutes*time.Minute, s.ClosedFor())
		require.Equal(t, start.Plus(minutes*time.Minute), s.NextTryAt(MaxClosure))
		require.Equal(t, start.Plus(time.Minute), s.NextTryAt(StarvedClosure))
	}
	s.Close(interrupted, 10, start)
	require.Equal(t, 3*time.Minute, s.ClosedFor(), "an interruption goes back to the shortest closure")
}

func TestOpenResetsTheBackoffButRemembersTheClosure(t *testing.T) {
	s := closedAtStart(soldOut)
	s.RecordChosen(10, start)
	s.Open()
	require.False(t, s.IsClosed())
	require.False(t, s.HasProbe())
	require.Equal(t, start, s.LastClosedAt())
	require.Equal(t, soldOut, s.Reason())
	require.True(t, s.IsStale(9))
	require.False(t, s.IsStale(10))

	s.Close(soldOut, 11, start)
	require.Equal(t, 3*time.Minute, s.ClosedFor())
}

func TestAWaitOfTheProviderIsNotCutOff(t *testing.T) {
	s := closedAtStart(soldOut)
	s.SetProviderWait(start.Plus(time.Hour))
	s.ExtendProviderWait(start.Plus(20 * time.Minute))
	require.Equal(t, start.Plus(time.Hour), s.NextTryAt(StarvedClosure))
	s.SetProviderWait(start.Plus(20 * time.Minute))
	require.Equal(t, start.Plus(20*time.Minute), s.NextTryAt(MaxClosure))
}

func TestAProbeKeepsOthersOutForALimitedTime(t *testing.T) {
	s := closedAtStart(soldOut)
	probedAt := start.Plus(5 * time.Minute)
	s.RecordChosen(10, probedAt)
	require.Equal(t, probedAt.Plus(30*time.Second), s.ProbeWaitEndsAt())
	require.Equal(t, probedAt.Plus(3*time.Minute), s.NextTryAt(MaxClosure))
	require.Equal(t, probedAt.Plus(time.Minute), s.NextTryAt(StarvedClosure))

	s.RecordChosen(11, probedAt.Plus(3*time.Minute))
	s.RecordEnded(10)
	require.True(t, s.HasProbe(), "attempt 11 has taken over")
	s.RecordEnded(11)
	require.False(t, s.HasProbe())
	require.Zero(t, s.ProbeWaitEndsAt())
	require.True(t, s.IsClosed())
}

func TestThreeFailuresInARowCount(t *testing.T) {
	isLastResort := func(s *State) bool { return s.IsLastResort(start) }
	recordAmbiguous := func(s *State) { s.RecordAmbiguousCreate(start) }
	for name, kind := range map[string]struct {
		fail, succeed func(*State)
		counts        func(*State) bool
	}{
		"failed boots":      {(*State).RecordFailedBoot, (*State).RecordGoodBoot, (*State).BootsKeepFailing},
		"rejected creates":  {(*State).RecordRejectedCreate, (*State).RecordAcceptedCreate, (*State).CreatesKeepFailing},
		"ambiguous creates": {recordAmbiguous, (*State).RecordClearAnswer, isLastResort},
	} {
		t.Run(name, func(t *testing.T) {
			var s State
			for range 2 { // The second round shows that a success resets the count.
				for range 3 {
					require.False(t, kind.counts(&s))
					kind.fail(&s)
				}
				require.True(t, kind.counts(&s))
				kind.succeed(&s)
			}
		})
	}
}

func TestFourMinutesOfThrottlingMakeALastResort(t *testing.T) {
	var s State
	s.RecordThrottledCreate(start.Plus(3*time.Minute), start)
	require.False(t, s.IsLastResort(start))

	now := start.Plus(3 * time.Minute)
	retryAt := start.Plus(4 * time.Minute)
	s.RecordThrottledCreate(retryAt, now)
	require.True(t, s.IsLastResort(now), "the wait counts in advance")
	require.True(t, s.IsLastResort(retryAt.Plus(12*time.Minute)-1))
	require.False(t, s.IsLastResort(retryAt.Plus(12*time.Minute)))
	require.False(t, s.IsClosed())

	s.RecordClearAnswer()
	s.RecordThrottledCreate(retryAt, now)
	require.False(t, s.IsLastResort(now), "a clear answer has ended the run")
}

func TestPenalty(t *testing.T) {
	now := start.Plus(time.Minute)
	closed := closedAtStart(soldOut)
	require.Equal(t, start, closed.Penalty(start, now), "closed while the slot was down")
	require.Zero(t, closed.Penalty(start+1, now), "closed before the slot went down")
	require.Zero(t, closed.Penalty(0, now), "the slot has no node yet")
	require.Zero(t, closedAtStart(interrupted).Penalty(start, now))

	var lastResort State
	lastResort.RecordThrottledCreate(start.Plus(5*time.Minute), start)
	require.Greater(t, lastResort.Penalty(0, now), now, "it is worse than any closure")

	closed.Open()
	require.Zero(t, closed.Penalty(start, now))
}

func TestATableHasAStateForEachSpec(t *testing.T) {
	var table Table
	spot, onDemand := &Digest{1}, &Digest{2}
	table.Get(spot).RecordChosen(1, start)
	table.Get(spot).Open()
	require.Nil(t, table)
	require.Zero(t, neverTried)

	table.GetOrCreate(spot).Close(soldOut, 10, start)
	require.Same(t, table.Get(spot), table.GetOrCreate(spot))
	require.True(t, table.Get(spot).IsClosed())
	require.False(t, table.Get(onDemand).IsClosed())
}

func TestNextChangeStepsThroughAllWaits(t *testing.T) {
	table := Table{{1}: closedAtStart(soldOut), {2}: closedAtStart(soldOut), {3}: {}}
	table[Digest{2}].RecordChosen(10, start.Plus(10*time.Second))
	table[Digest{3}].RecordThrottledCreate(start.Plus(5*time.Minute), start)

	var changes []time.Duration
	for at := table.NextChange(start); at != 0; at = table.NextChange(at) {
		changes = append(changes, time.Duration(at-start))
	}
	const s = time.Second
	require.Equal(t, []time.Duration{40 * s, 60 * s, 70 * s, 180 * s, 190 * s, 17 * time.Minute}, changes)
}

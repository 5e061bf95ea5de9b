package pacer

import (
	"testing"
	"time"

	"github.com/stretchr/testify/require"
)

// However long a lane has waited, the next refusal does not make it hurry.
func TestWaitsOfSlowLanes(t *testing.T) {
	for _, gap := range []time.Duration{100 * time.Second, 24 * time.Hour} {
		l, now := &Pacer[time.Duration]{Gap: gap}, time.Hour
		for refusals := range 100 {
			l.Take(l.Gap, now)
			l.Refuse(l.Turns, now, now, 0)
			if refusals > 1 {
				require.Greater(t, l.Next, now+time.Minute)
			}
			now = l.Next
		}
	}
}

// A provider says when it takes calls again. An answer without a time, to a call that
// was sent earlier, does not shorten the wait.
func TestRetryAfterOfALaneIsKept(t *testing.T) {
	l, now := &Pacer[time.Duration]{Gap: 100 * time.Millisecond}, time.Hour
	for range 3 {
		l.Take(l.Gap, now)
	}
	l.Refuse(2, now, now, time.Minute)
	l.Refuse(3, now, now, 0)
	require.Equal(t, now+time.Minute, l.Next)
}

// A provider refuses calls at once, which says nothing about how much a refusal costs.
// During an outage the pace does not grow.
func TestPaceAfterInstantRefusals(t *testing.T) {
	l, now := &Pacer[time.Duration]{Gap: time.Hour}, time.Hour
	for range 1000 {
		l.Take(l.Gap, now)
		l.Refuse(l.Turns, now, now, 0)
		now = l.Next
	}
	require.Equal(t, time.Hour, l.Gap)
	for range 100 {
		l.Take(l.Gap, now)
		now = l.Next
	}
	require.Positive(t, l.Gap)
	require.Less(t, l.Gap, time.Hour/2)
}

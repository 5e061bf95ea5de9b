package exits

import (
	"testing"
	"time"

	"github.com/stretchr/testify/require"
)

var epoch = time.Unix(1e9, 0)

// exitUntilFailure lets the first machine exit every 20 seconds, and returns how long that was excused, or limit.
func exitUntilFailure(machines []Candidate, from time.Time, limit time.Duration) time.Duration {
	for passed := time.Duration(0); passed < limit; passed += 20 * time.Second {
		m := machines[0]
		m.Add(from.Add(passed))
		ReviewSpells(machines, from.Add(passed))
		if m.KeepsExiting() && !m.IsExcused() {
			return passed
		}
	}
	return limit
}

func TestHowLongASpecOnTrialIsExcused(t *testing.T) {
	for name, c := range map[string]struct {
		hasServed    bool
		older, ahead time.Duration // the other machine, and its first exit
		want         time.Duration
	}{
		"it has never served":       {false, 5 * time.Minute, 0, 40 * time.Second},
		"both exit at the same age": {true, 40 * time.Second, 40 * time.Second, 160 * time.Second},
		"both have the same age":    {true, 0, 0, 160 * time.Second},
		"the other began long ago":  {true, time.Hour, 2 * time.Minute, 160 * time.Second},
		"both exit at once":         {true, 5 * time.Minute, 10 * time.Second, time.Hour},
	} {
		now := epoch.Add(10 * time.Minute)
		machines := []Candidate{{Record: new(Record), ReadyAt: epoch, HasServed: c.hasServed}, {Record: new(Record), ReadyAt: epoch.Add(-c.older), HasServed: true}}
		machines[1].Add(now.Add(-c.ahead))
		require.Equal(t, c.want, exitUntilFailure(machines, now, time.Hour), name)
	}
}

func TestExitsThatAreMinutesApartAreNoSpell(t *testing.T) {
	machines := []Candidate{{Record: new(Record), ReadyAt: epoch, HasServed: true}}
	for i := range time.Duration(Limit) {
		now := epoch.Add(i * 150 * time.Second)
		machines[0].Add(now)
		ReviewSpells(machines, now)
	}
	require.False(t, machines[0].IsExcused())
}

func TestOnlyOneSpellIsExcused(t *testing.T) {
	machines := []Candidate{{Record: new(Record), ReadyAt: epoch, HasServed: true}}
	require.Equal(t, 2*time.Minute, exitUntilFailure(machines, epoch, 2*time.Minute))
	machines[0].WellFor = 3 * time.Minute
	ReviewSpells(machines, epoch.Add(5*time.Minute))
	machines[0].WellFor = 0
	require.Equal(t, 40*time.Second, exitUntilFailure(machines, epoch.Add(6*time.Minute), time.Hour))
}

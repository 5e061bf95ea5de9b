package outage

import (
	"slices"
	"testing"
	"time"

	"github.com/stretchr/testify/assert"
	"github.com/stretchr/testify/require"
)

func minute(n int) time.Time { return time.Date(2030, 1, 1, 0, n, 0, 0, time.UTC) }

// silentSince returns clusters of one machine.
func silentSince(minutes ...int) (all []Cluster) {
	for _, n := range minutes {
		all = append(all, Cluster{{HeardAt: minute(n), DueAt: minute(n + 10)}})
	}
	return all
}

func TestDetection(t *testing.T) {
	up, down := Cluster{{Reports: true, HeardAt: minute(30)}}, silentSince(0)[0]
	for why, c := range map[string]struct {
		all   []Cluster
		since time.Time
	}{
		"three of five":                   {append(silentSince(0, 1, 2), up, up), minute(2)},
		"half is not most":                {all: append(silentSince(0, 0, 0), up, up, up)},
		"a large cluster counts once":     {all: []Cluster{slices.Repeat(down, 100), down, up}},
		"one report speaks for a cluster": {all: []Cluster{down, down, slices.Concat(down, down, up)}},
		"too far apart":                   {all: silentSince(0, 2, 3)},
		"a straggler does not move it":    {silentSince(0, 0, 0, 1), minute(0)},
		"old silence has no vote":         {silentSince(0, 5, 10, 20, 20, 20), minute(20)},
		"nor has an empty cluster":        {append(silentSince(0, 0, 0), nil, nil, nil), minute(0)},
		"a boot is no evidence":           {all: []Cluster{down, down, {{RentedAt: minute(0)}}}},
		"a newcomer reports":              {all: append(silentSince(0, 0, 0), Cluster{{RentedAt: minute(1), HeardAt: minute(30), Reports: true}})},
		"a newcomer has reported once":    {all: append(silentSince(0, 0, 0), Cluster{{RentedAt: minute(5), HeardAt: minute(6)}})},
		"the cut has reached a newcomer":  {append(silentSince(0, 0, 0), Cluster{{RentedAt: minute(1), HeardAt: minute(1)}}), minute(0)},
	} {
		assert.Equal(t, c.since, State{}.Next(c.all, time.Hour, minute(30)).Since, why)
	}
}

func TestExcuses(t *testing.T) {
	s := State{Since: minute(10)}
	assert.True(t, s.Excuses(Machine{HeardAt: minute(8)}, time.Hour))
	assert.True(t, s.Excuses(Machine{RentedAt: minute(1)}, time.Hour), "a slow boot")
	assert.False(t, s.Excuses(Machine{HeardAt: minute(7)}, time.Hour), "it was silent before")
	assert.False(t, s.Excuses(Machine{HeardAt: minute(10), HasData: true}, time.Hour))
	assert.False(t, s.Excuses(Machine{RentedAt: minute(71)}, time.Hour), "the successor of a trial")
	assert.False(t, s.Excuses(Machine{HeardAt: minute(10)}, 0))
}

func TestOneTrialAnHour(t *testing.T) {
	const grace = 20 * time.Minute
	all := silentSince(0, 0, 0, 0)
	paused, tolerated, dear, cheap := &all[0][0], &all[1][0], &all[2][0], &all[3][0]
	paused.DueAt, tolerated.DueAt = time.Time{}, minute(200)
	dear.Key.Node, dear.Cost = "dear-0", 2
	cheap.Key.Node, cheap.Cost = "cheap-0", 1

	s := State{Since: minute(0)}
	require.Equal(t, s, s.Next(all, grace, minute(19)))
	s = s.Next(all, grace, minute(20))
	require.False(t, s.Excuses(*cheap, grace))
	require.True(t, s.Excuses(*dear, grace))
	require.Equal(t, s, s.Next(all[:3], grace, minute(79)))
	require.False(t, s.Next(all[:3], grace, minute(80)).Excuses(*dear, grace))
}

func TestABriefReturnRenewsNoGrace(t *testing.T) {
	back, began := []Cluster{{{Reports: true}}}, State{Since: minute(0)}
	ending := began.Next(back, time.Hour, minute(10))
	require.True(t, ending.Next(back, time.Hour, minute(11)).IsOn())
	require.False(t, ending.Next(back, time.Hour, minute(12)).IsOn())
	require.Equal(t, began, ending.Next(silentSince(10), time.Hour, minute(12)))
}

func TestOnlyASteadyWitnessEndsAnOutage(t *testing.T) {
	const grace = 20 * time.Minute
	all := append(silentSince(0, 0, 0), Cluster{{RentedAt: minute(5), HeardAt: minute(20), Reports: true, MayBeBlip: true}})
	s := State{Since: minute(0)}.Next(all, grace, minute(20)).Next(all, grace, minute(22))
	require.True(t, s.IsOn())
	require.NotEmpty(t, s.Trial, "a series of brief witnesses does not put the trial off")

	all[3][0].MayBeBlip = false
	require.False(t, s.Next(all, grace, minute(23)).IsOn())
}

func TestGivenUpMembersVoteUnlessThatDelaysARepair(t *testing.T) {
	up, database := Cluster{{Reports: true, HeardAt: minute(30), HasData: true}}, Cluster{{HeardAt: minute(0), HasData: true, IsGivenUp: true}}
	server := Cluster{{Reports: true, HeardAt: minute(30)}}
	outlasts := func(all ...Cluster) bool {
		return State{Since: minute(0)}.Next(all, time.Hour, minute(30)).Next(all, time.Hour, minute(32)).IsOn()
	}
	assert.True(t, outlasts(database, database, database, up, up))
	assert.False(t, outlasts(database, database, database, up, server), "the server may fail later")
	assert.False(t, outlasts(database, database, database, up, up, silentSince(0)[0]))
	assert.False(t, State{}.Next([]Cluster{database, database, database}, time.Hour, minute(30)).IsOn(), "they begin no outage")
}

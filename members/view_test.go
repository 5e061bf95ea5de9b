package members

import (
	"slices"
	"testing"
	"time"

	"github.com/stretchr/testify/require"
	"github.com/swactor/provisioning"
	_ "github.com/swactor/provisioning/internal/test/seed"
	"github.com/swactor/provisioning/internal/test/verify"
	"pgregory.net/rapid"
)

// viewOf returns a group of ready machines with the script, which have not reported yet.
func viewOf(g Group, size int) *view {
	v := &view{Group: g, facts: facts{slots: size, byKey: make(map[provisioning.ExternalKey]*machine)}}
	for i := range size {
		key := provisioning.ExternalKey{Node: provisioning.NewLogicalNodeID("g", i), Attempt: provisioning.NodeAttemptID(i + 1)}
		m := &machine{node: node{entry: entry{Member: Member{Key: key, Index: i, State: Up}}, scripted: true, wasReady: true}}
		v.machines, v.byKey[key] = append(v.machines, m), m
	}
	v.setList(nil)
	return v
}

func rarely(t *rapid.T, label string) bool { return rapid.IntRange(0, 24).Draw(t, label) == 24 }

// The test keeps its own log of the reports, and checks each turn against M7.
func TestProp_ATurnLeavesASteadyMajority(t *testing.T) {
	verify.Checks(t, 300)
	var turns, holds int
	rapid.Check(t, func(t *rapid.T) {
		size := rapid.IntRange(1, 5).Draw(t, "size")
		v := viewOf(Group{Membership: Quorum}, size)
		goodAt, goodSince, isGood, hung := make([]instant, size), make([]instant, size), make([]bool, size), make([]bool, size)
		for _, m := range v.machines {
			if m.leave.Held = rapid.Bool().Draw(t, "leaves"); m.leave.Held {
				m.State = Leaving
			}
		}
		for range 60 {
			v.now += instant(reportInterval)
			for i, m := range v.machines {
				if hung[i] = hung[i] != (rarely(t, "flips") && rapid.Bool().Draw(t, "really")); rarely(t, "is lost") {
					continue
				}
				r := report{started: true, served: true, running: true, health: passed, applied: v.list.version}
				if rarely(t, "lags") {
					r.applied = ""
				}
				if hung[i] {
					r.health = failed
				} else if !isGood[i] || v.now.since(goodAt[i]) >= 12*time.Second {
					goodSince[i], goodAt[i] = v.now, v.now
				} else {
					goodAt[i] = v.now
				}
				isGood[i] = !hung[i]
				v.hear(m, r)
			}
			for i, m := range v.machines {
				if !m.leave.Held {
					continue
				}
				verdict := v.judgeLeave(m)
				if verdict.why != "" {
					holds++
					continue
				}
				turns++
				require.Equal(t, m.attempt(), verdict.turn.Attempt)
				steady := 0
				for j, other := range v.machines {
					if j != i && isGood[j] && v.now.since(goodAt[j]) < 12*time.Second && goodAt[j].since(goodSince[j]) >= 30*time.Second && other.applied != "" {
						steady++
					}
				}
				require.Greater(t, 2*steady, size)
				require.True(t, steady == size-1 || v.now.since(goodAt[i]) >= 2*time.Minute)

				v.memo.Turn = verdict.turn
				for _, other := range v.machines {
					require.True(t, other == m || v.judgeLeave(other).why != "", "there is one turn")
				}
				v.memo.Turn = turn{}
			}
		}
	})
	require.Positive(t, turns)
	require.Positive(t, holds)
}

// Ranks report in any order, exit, and meet a new service. Then all report in turn.
func TestProp_RanksRunInOneRoundAndAlwaysGetBackToIt(t *testing.T) {
	verify.Checks(t, 300)
	rapid.Check(t, func(t *rapid.T) {
		size := rapid.IntRange(1, 4).Draw(t, "size")
		g := Group{Membership: Gang, Count: size}
		v, ranks := viewOf(g, size), make([]report, size)
		ask := func(i int) {
			switch d, _ := v.hear(v.machines[i], ranks[i]); {
			case d.order == orderStop:
				isIdle := func(r report) bool { return !r.running && r.round == ranks[i].round }
				require.True(t, slices.ContainsFunc(ranks, isIdle), "a round ends only with one of its ranks")
				ranks[i].running = false
			case d.order == orderRun && !ranks[i].running:
				require.Greater(t, d.round.number, ranks[i].round.number)
				ranks[i].started, ranks[i].running, ranks[i].round = true, true, d.round
			}
			for _, r := range ranks {
				require.True(t, !r.running || !ranks[i].running || r.round == ranks[i].round)
			}
		}
		rank := rapid.IntRange(0, size-1)
		t.Repeat(map[string]func(*rapid.T){
			"report":  func(t *rapid.T) { ask(rank.Draw(t, "rank")) },
			"reports": func(t *rapid.T) { ask(rank.Draw(t, "rank")); ask(rank.Draw(t, "rank")) },
			"exit":    func(t *rapid.T) { ranks[rank.Draw(t, "rank")].running = false },
			"restart": func(*rapid.T) { v = viewOf(g, size) },
		})
		for i := range 6 * size {
			ask(i % size)
		}
		require.False(t, slices.ContainsFunc(ranks, func(r report) bool { return !r.running }))
	})
}

func TestProp_AGangIsGivenBackOnlyAfterARefusalOf90Seconds(t *testing.T) {
	verify.Checks(t, 300)
	givenBack := 0
	rapid.Check(t, func(t *rapid.T) {
		var r renter
		var history []supply
		s := supply{wanted: 4, count: 4, billed: true}
		for range 20 {
			s.now += instant(30 * time.Second)
			s.rented, s.paused = rapid.IntRange(0, 4).Draw(t, "rented"), rarely(t, "paused")
			s.refusal, s.vacant = rapid.SampledFrom([]string{"", "no"}).Draw(t, "refusal"), rapid.Bool().Draw(t, "vacant")
			if history = append(history, s); r.size(s, true) == 4 {
				continue
			}
			givenBack++
			require.NotEmpty(t, s.refusal)
			require.Greater(t, len(history), 3)
			require.True(t, slices.ContainsFunc(history[:len(history)-3], func(s supply) bool { return s.refusal != "" }))
			for _, s := range history[len(history)-4:] {
				require.True(t, s.rented < 4 && !s.paused && (s.refusal != "" || s.vacant))
			}
			return
		}
	})
	require.Positive(t, givenBack)
}

func TestProp_OnceAGroupWasUpNoLaterMachineFounds(t *testing.T) {
	rapid.Check(t, func(t *rapid.T) {
		v := viewOf(Group{Membership: rapid.SampledFrom([]Membership{"", Quorum}).Draw(t, "membership")}, 3)
		v.newest = 3
		for _, m := range v.machines {
			m.wasReady = false
		}
		later := &machine{node: node{entry: entry{Member: Member{Key: provisioning.ExternalKey{Attempt: 4}}}, scripted: true}}
		var mayHaveData bool
		for range 10 {
			m, served := v.machines[rapid.IntRange(0, 2).Draw(t, "member")], rarely(t, "served")
			v.hear(m, report{started: served, served: served})
			v.doubted = rarely(t, "doubted")
			v.updateFounding(true)
			mayHaveData = mayHaveData || served || v.doubted
			require.Equal(t, !mayHaveData, v.founds(later))
			require.False(t, served && v.founds(m))
		}
	})
}

func TestProp_OnlyThreeExitsInHalfAnHourFailAMachine(t *testing.T) {
	rapid.Check(t, func(t *rapid.T) {
		v := viewOf(Group{}, 1)
		v.hear(v.machines[0], report{})
		var exits []instant
		for range 8 {
			v.now += instant(time.Duration(rapid.IntRange(0, 25).Draw(t, "minutes")) * time.Minute)
			exits = append(exits, v.now)
			v.hear(v.machines[0], report{exits: len(exits)})
			require.Empty(t, v.takeCrashed(), "the verdict waits")
			isThird := len(exits) >= 3 && v.now.since(exits[len(exits)-3]) <= 30*time.Minute
			v.now += instant(2 * time.Minute)
			require.Equal(t, isThird, len(v.takeCrashed()) == 1)
			if isThird {
				return
			}
		}
	})
}

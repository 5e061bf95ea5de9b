package quorum

import (
	"testing"
	"time"

	"github.com/stretchr/testify/require"
	"github.com/swactor/provisioning"
	_ "github.com/swactor/provisioning/internal/test/seed"
	"github.com/swactor/provisioning/internal/test/verify"
	"github.com/swactor/provisioning/members/internal/clock"
	"github.com/swactor/provisioning/members/internal/group"
	"github.com/swactor/provisioning/members/internal/grouptest"
	"github.com/swactor/provisioning/members/internal/machine"
	"pgregory.net/rapid"
)

// The test keeps its own log of the reports, and checks each turn against M7.
func TestProp_ATurnLeavesASteadyMajority(t *testing.T) {
	verify.Checks(t, 300)
	var turns, holds int
	rapid.Check(t, func(t *rapid.T) {
		size := rapid.IntRange(1, 5).Draw(t, "size")
		v := New(grouptest.ViewOf(size), nil)
		goodAt, goodSince, isGood, hung := make([]clock.Instant, size), make([]clock.Instant, size), make([]bool, size), make([]bool, size)
		for _, m := range v.Machines {
			if m.Leave.Held = rapid.Bool().Draw(t, "leaves"); m.Leave.Held {
				m.State = machine.Leaving
			}
		}
		for range 60 {
			v.Now += clock.Instant(machine.ReportInterval)
			for i, m := range v.Machines {
				if hung[i] = hung[i] != (grouptest.Rarely(t, "flips") && rapid.Bool().Draw(t, "really")); grouptest.Rarely(t, "is lost") {
					continue
				}
				r := machine.Report{Started: true, Served: true, Running: true, Health: machine.Passed, Applied: v.List.Version}
				if grouptest.Rarely(t, "lags") {
					r.Applied = ""
				}
				if hung[i] {
					r.Health = machine.Failed
				} else if !isGood[i] || v.Now.Since(goodAt[i]) >= 12*time.Second {
					goodSince[i], goodAt[i] = v.Now, v.Now
				} else {
					goodAt[i] = v.Now
				}
				isGood[i] = !hung[i]
				v.Hear(m, r)
			}
			for i, m := range v.Machines {
				if !m.Leave.Held {
					continue
				}
				verdict := v.judgeLeave(m)
				if verdict.why != "" {
					holds++
					continue
				}
				turns++
				require.Equal(t, m.Attempt(), verdict.turn.Attempt)
				steady := 0
				for j, other := range v.Machines {
					if j != i && isGood[j] && v.Now.Since(goodAt[j]) < 12*time.Second && goodAt[j].Since(goodSince[j]) >= 30*time.Second && other.Report.Applied != "" {
						steady++
					}
				}
				require.Greater(t, 2*steady, size)
				require.True(t, steady == size-1 || v.Now.Since(goodAt[i]) >= 2*time.Minute)

				v.Memo.Turn = verdict.turn
				for _, other := range v.Machines {
					require.True(t, other == m || v.judgeLeave(other).why != "", "there is one turn")
				}
				v.Memo.Turn = group.Turn{}
			}
		}
	})
	require.Positive(t, turns)
	require.Positive(t, holds)
}

func TestProp_OnceAGroupWasUpNoLaterMachineFounds(t *testing.T) {
	rapid.Check(t, func(t *rapid.T) {
		v := grouptest.ViewOf(3)
		if group.NewPlain(v); rapid.Bool().Draw(t, "is a quorum") {
			New(v, nil)
		}
		v.Newest = 3
		for _, m := range v.Machines {
			m.WasReady = false
		}
		later := &machine.Machine{Node: machine.Node{Entry: machine.Entry{Key: provisioning.ExternalKey{Attempt: 4}}, Scripted: true}}
		var mayHaveData bool
		for range 10 {
			m, served := v.Machines[rapid.IntRange(0, 2).Draw(t, "member")], grouptest.Rarely(t, "served")
			v.Hear(m, machine.Report{Started: served, Served: served})
			v.Doubted = grouptest.Rarely(t, "doubted")
			v.UpdateFounding(true, false)
			mayHaveData = mayHaveData || served || v.Doubted
			require.Equal(t, !mayHaveData, v.Founds(later))
			require.False(t, served && v.Founds(m))
		}
	})
}

package gang

import (
	"slices"
	"testing"
	"time"

	"github.com/stretchr/testify/require"
	_ "github.com/swactor/provisioning/internal/test/seed"
	"github.com/swactor/provisioning/internal/test/verify"
	"github.com/swactor/provisioning/members/internal/clock"
	"github.com/swactor/provisioning/members/internal/grouptest"
	"github.com/swactor/provisioning/members/internal/machine"
	"pgregory.net/rapid"
)

func gangOfSize(size int) *Gang {
	g := New(grouptest.ViewOf(size))
	g.Count = size
	return g
}

// Ranks report in any order, exit, and meet a new service. Then all report in turn.
func TestProp_RanksRunInOneRoundAndAlwaysGetBackToIt(t *testing.T) {
	verify.Checks(t, 300)
	rapid.Check(t, func(t *rapid.T) {
		size := rapid.IntRange(1, 4).Draw(t, "size")
		v, ranks := gangOfSize(size), make([]machine.Report, size)
		ask := func(i int) {
			switch d, _ := v.Hear(v.Machines[i], ranks[i]); {
			case d.Order == machine.OrderStop:
				isIdle := func(r machine.Report) bool { return !r.Running && r.Round == ranks[i].Round }
				require.True(t, slices.ContainsFunc(ranks, isIdle), "a round ends only with one of its ranks")
				ranks[i].Running = false
			case d.Order == machine.OrderRun && !ranks[i].Running:
				require.Greater(t, d.Round.Number, ranks[i].Round.Number)
				ranks[i].Started, ranks[i].Running, ranks[i].Round = true, true, d.Round
			}
			for _, r := range ranks {
				require.True(t, !r.Running || !ranks[i].Running || r.Round == ranks[i].Round)
			}
		}
		rank := rapid.IntRange(0, size-1)
		t.Repeat(map[string]func(*rapid.T){
			"report":  func(t *rapid.T) { ask(rank.Draw(t, "rank")) },
			"reports": func(t *rapid.T) { ask(rank.Draw(t, "rank")); ask(rank.Draw(t, "rank")) },
			"exit":    func(t *rapid.T) { ranks[rank.Draw(t, "rank")].Running = false },
			"restart": func(*rapid.T) { v = gangOfSize(size) },
		})
		for i := range 6 * size {
			ask(i % size)
		}
		require.False(t, slices.ContainsFunc(ranks, func(r machine.Report) bool { return !r.Running }))
	})
}

func TestProp_AGangIsGivenBackOnlyAfterARefusalOf90Seconds(t *testing.T) {
	verify.Checks(t, 300)
	givenBack := 0
	rapid.Check(t, func(t *rapid.T) {
		var r Renter
		var history []Supply
		s := Supply{Wanted: 4, Count: 4, Billed: true}
		for range 20 {
			s.Now += clock.Instant(30 * time.Second)
			s.Rented, s.Paused = rapid.IntRange(0, 4).Draw(t, "rented"), grouptest.Rarely(t, "paused")
			s.Refusal, s.Vacant = rapid.SampledFrom([]string{"", "no"}).Draw(t, "refusal"), rapid.Bool().Draw(t, "vacant")
			if history = append(history, s); r.Size(s, true) == 4 {
				continue
			}
			givenBack++
			require.NotEmpty(t, s.Refusal)
			require.Greater(t, len(history), 3)
			require.True(t, slices.ContainsFunc(history[:len(history)-3], func(s Supply) bool { return s.Refusal != "" }))
			for _, s := range history[len(history)-4:] {
				require.True(t, s.Rented < 4 && !s.Paused && (s.Refusal != "" || s.Vacant))
			}
			return
		}
	})
	require.Positive(t, givenBack)
}

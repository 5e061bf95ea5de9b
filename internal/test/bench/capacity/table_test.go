// Package capacity replays spot markets against a Controller and other policies, in virtual time.
//
// In its table, ready is the share of the desired node-time, and full the share of the time with all nodes.
// Refused creates and ended working machines are per node and day. A call takes 2 s, nodes return after
// 10 minutes, and there is no Drainer. A gang has no alternative on demand, its destroys take 30 s, and each
// of its machines is billed for at least a minute.
//
// With a smaller Surge than 100%, fewer nodes are ready. Without notices, alternatives are only about as ready as the model
// of SpotHedge. The comment of readTrace has the format of a trace.
package capacity

import (
	"flag"
	"fmt"
	"path/filepath"
	"testing"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/swactor/provisioning/internal/test/verify"
)

var (
	measure  = flag.Bool("measure", false, "print the table of all policies")
	traceDir = flag.String("traces", "", "a directory of trace files, named *.txt; empty for invented markets")
)

var usual = setting{boot: 3 * time.Minute, notice: 2 * time.Minute}

func invented() []*trace { return []*trace{madeTrace(1), madeTrace(2), madeTrace(3), madeTrace(4)} }

// mean runs each trace several times, each time with another pool first.
func mean(policy func(*market), s setting, traces []*trace, runs uint64) (all score) {
	n := float64(runs) * float64(len(traces))
	for _, t := range traces {
		for s.seed = range runs {
			m := newMarket(t, s)
			policy(m)
			all = score{all.ready + m.sum.ready/n, all.full + m.sum.full/n, all.cost + m.sum.cost/n, all.refused + m.sum.refused/n, all.ended + m.sum.ended/n}
		}
	}
	return all
}

func TestInventedMarkets(t *testing.T) {
	verify.Slow(t)
	ours, bound := mean(alternatives(true), usual, invented(), 1), mean(clairvoyant, usual, invented(), 1)
	t.Logf("%+v, the bound costs %.3f", ours, bound.cost)
	require.Greater(t, ours.ready, 0.995)
	require.Less(t, ours.cost, 1.1*bound.cost)
	require.Less(t, ours.refused, 15.0)
}

// tracesToMeasure returns the traces that the flags name. Without -measure, it returns only four hours.
func tracesToMeasure(t *testing.T) []*trace {
	if !*measure {
		verify.Slow(t)
		return []*trace{{name: "four hours", step: time.Hour, count: 2, pools: [][]int{{2, 1, 0, 2}, {0, 2, 2, 2}, {2, 0, 0, 1}}}}
	}
	traces := invented()
	if *traceDir != "" {
		paths, err := filepath.Glob(filepath.Join(*traceDir, "*.txt"))
		require.NoError(t, err)
		require.NotEmpty(t, paths, "%s has no *.txt", *traceDir)
		traces = nil
		for _, path := range paths {
			traces = append(traces, readTrace(path))
		}
	}
	return traces
}

func TestTable(t *testing.T) {
	traces, spotOnly := tracesToMeasure(t), usual
	spotOnly.spotOnly = true
	table := "| policy | ready % | full % | cost | refused | ended |\n|---|---|---|---|---|---|\n"
	for _, row := range []struct {
		name    string
		policy  func(*market)
		setting setting
	}{
		{"one zone", byRecipe(oneZone), usual},
		{"rotate zones by SlotAttempt", byRecipe(rotate), usual},
		{"spot, then on demand by LastFailure", byRecipe(spotThenOnDemand), usual},
		{"a spot group and an on-demand group", twoGroups, usual},
		{"model of Karpenter", karpenter, usual},
		{"model of SpotHedge", spotHedge(1), usual},
		{"knowing the future", clairvoyant, usual},
		{"alternatives", alternatives(false), usual},
		{"alternatives, KeepStandIns", alternatives(true), usual},
		{"alternatives, KeepStandIns, spot only", alternatives(true), spotOnly},
	} {
		t.Run(row.name, func(t *testing.T) {
			s := mean(row.policy, row.setting, traces, 3)
			require.Positive(t, s.ready)
			table += fmt.Sprintf("| %s | %.2f | %.2f | %.3f | %.1f | %.1f |\n", row.name, 100*s.ready, 100*s.full, s.cost, s.refused, s.ended)
		})
	}
	fmt.Print(table)
}

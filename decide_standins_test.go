package provisioning

import (
	"context"
	"fmt"
	"math/rand/v2"
	"slices"
	"testing"
	"time"

	"github.com/stretchr/testify/require"
	"pgregory.net/rapid"

	"github.com/swactor/provisioning/internal/core/slotset"
	"github.com/swactor/provisioning/internal/test/bench/measure"
	"github.com/swactor/provisioning/internal/test/verify"
)

func movingShape(count int, image string, c Capacity, best int) ClusterShape {
	shape := benchShape(0, count)
	c.Alternatives = []Alternative{{Name: "a", Rank: best}, {Name: "b", Rank: 1 - best, Provider: "b"}}
	g := &shape.Groups[0]
	g.Shape.Image, g.Rollout, g.Capacity = image, Rollout{Surge: Percent(10)}, c
	return shape
}

// What a driver counts from changed nodes is what a look at the whole group finds.
func TestMoversFollowTheNodes(t *testing.T) {
	verify.Slow(t)
	var returning, covered int
	for seed := range uint64(20) {
		random, now := rand.New(rand.NewPCG(seed, 1)), benchNow
		draw := func() ClusterShape {
			c := Capacity{ReturnAfterSeconds: 60 * random.IntN(3), KeepStandIns: random.IntN(3) > 0}
			shape := movingShape(10+random.IntN(15), fmt.Sprint("v", random.IntN(5)/4), c, random.IntN(2))
			shape.Groups[0].Except = []int{random.IntN(9)}
			return shape
		}
		d := newBenchDriver(t, draw())
		for step := range 1500 {
			switch n := d.cluster.state.at("w", random.IntN(28)); {
			case random.IntN(150) == 0:
				require.NoError(t, d.UpdateDesired(context.Background(), draw()))
			case random.IntN(40) == 0 && n != nil:
				d.Deliver(Observation{Kind: NodeLost, Node: n.id, Attempt: n.attempt})
			case d.provider.calls.len() > 0:
				benchAnswer(d.provider.calls.take(), d.Deliver)
			default:
				now = now.Add(30 * time.Second)
			}
			_, err := d.DriveUntilBlocked(now, &d.provider)
			require.NoError(t, err)
			require.NoError(t, d.cluster.audit(d.clock.tick, false), "seed %d, step %d", seed, step)
			g := d.cluster.state.group("w")
			returning, covered = returning+g.tracker.roles.outranked, covered+len(exportCovers(g.tracker.want.covers))
		}
	}
	require.Positive(t, returning)
	require.Positive(t, covered)
}

// BenchmarkMoves replaces every node of a group with alternatives, one event at a time. The
// calls end in random order, because real machines do not boot in step.
func BenchmarkMoves(b *testing.B) {
	for _, c := range []struct {
		name, image string
		best        int
		capacity    Capacity
	}{
		{"rollout", "v2", 0, Capacity{ReturnAfterSeconds: 60}},
		{"return", "v1", 1, Capacity{ReturnAfterSeconds: 60}},
		{"keep-stand-ins", "v2", 0, Capacity{KeepStandIns: true}},
	} {
		for _, n := range benchSizes[:2] {
			b.Run(fmt.Sprintf("%s/N=%d", c.name, n), func(b *testing.B) {
				var used time.Duration
				for b.Loop() {
					first := movingShape(n, "v1", c.capacity, 0)
					first.Generation = 1
					d := climb(b, first, false)
					drive := func() {
						_, err := d.DriveUntilBlocked(benchNow.Add(time.Hour), &d.provider)
						require.NoError(b, err)
					}
					start := measure.CPUTime()
					require.NoError(b, d.UpdateDesired(context.Background(), movingShape(n, c.image, c.capacity, c.best)))
					drive()
					random := rand.New(rand.NewPCG(1, 1))
					var running []benchCall
					for len(running)+d.provider.calls.len() > 0 {
						for d.provider.calls.len() > 0 {
							running = append(running, *d.provider.calls.take())
						}
						i, last := random.IntN(len(running)), len(running)-1
						running[i], running[last] = running[last], running[i]
						benchAnswer(&running[last], func(o Observation) { d.Deliver(o); drive() })
						running = running[:last]
					}
					used += measure.CPUTime() - start
					require.GreaterOrEqual(b, int(d.Stats().Attempts), 2*n)
				}
				b.ReportMetric(float64(used)/float64(b.N*n), "cpu-ns/node")
			})
		}
	}
}

func TestProp_CoversSurviveExportAndImport(t *testing.T) {
	index := rapid.OneOf(rapid.IntRange(0, 40), rapid.IntRange(0, maxIndex-1), rapid.Just(maxIndex-1))
	rapid.Check(t, func(t *rapid.T) {
		var covers *slotset.Pairs
		for pair := range slices.Chunk(rapid.SliceOfDistinct(index, rapid.ID).Draw(t, "slots"), 2) {
			if len(pair) == 2 {
				covers = covers.Pair(pair[0], pair[1])
			}
		}
		imported, ok := importCovers(exportCovers(covers))
		require.True(t, ok)
		require.Equal(t, covers, imported)
	})
}

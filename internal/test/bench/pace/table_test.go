package pace

import (
	"context"
	"flag"
	"fmt"
	"math"
	"math/rand/v2"
	"regexp"
	"slices"
	"testing"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/swactor/provisioning"
	"github.com/swactor/provisioning/internal/test/bench/measure"
)

var (
	seeds = flag.Int("seeds", 0, "print the whole table, with so many seeds per case")
	drawn = flag.Int("drawn", 0, "measure so many random providers")
	only  = flag.String("case", "", "only the cases that match")
	which = flag.String("rule", "", "only the rules that match")
)

// testCase is a cluster that comes up at a provider and is then torn down.
type testCase struct {
	name  string
	nodes int
	provider
}

// standard is the provider of the table: each case changes some of it.
var standard = provider{rate: 10, burst: 10, createTakes: time.Second, boots: 5 * time.Second}

func cases() []testCase {
	with := func(name string, nodes int, change func(*provider)) testCase {
		c := testCase{name, nodes, standard}
		change(&c.provider)
		return c
	}
	return []testCase{
		with("429", 1000, func(*provider) {}),
		with("look-ups take from the same bucket", 1000, func(p *provider) { p.looksUp = true }),
		with("look-ups have a bucket of their own", 1000, func(p *provider) { p.looksUp, p.apart = true, 100 }),
		with("refused calls take a token too", 1000, func(p *provider) { p.refusalCost = 1 }),
		with("the same, and look-ups; 6/s, 600 nodes", 600, func(p *provider) { p.looksUp, p.refusalCost, p.rate, p.burst = true, 1, 6, 12 }),
		with("refusals take 1 s", 1000, func(p *provider) { p.refusesIn = time.Second }),
		with("no burst", 1000, func(p *provider) { p.burst = 1 }),
		with("burst of 500, 2,000 nodes", 2000, func(p *provider) { p.burst = 500 }),
		with("1 call in 12 s, 50 nodes", 50, func(p *provider) { p.rate, p.burst = 1./12, 1 }),
		with("3/s, burst of 20, 400 nodes", 400, func(p *provider) { p.rate, p.burst = 3, 20 }),
		with("40/s, creates take 8 s, 3,000 nodes", 3000, func(p *provider) { p.rate, p.burst, p.createTakes = 40, 5, 8*time.Second }),
		with("100/s, 5,000 nodes", 5000, func(p *provider) { p.rate, p.burst = 100, 100 }),
		with("1,000/s, 20,000 nodes", 20000, func(p *provider) { p.rate, p.burst = 1000, 1000 }),
		with("Retry-After until there is a token", 1000, func(p *provider) { p.retryAfter = untilToken }),
		with("Retry-After 7 s; 25/s, burst of 60, 2,500 nodes", 2500, func(p *provider) { p.rate, p.burst, p.retryAfter = 25, 60, 7*time.Second }),
		with("Retry-After 30 s, burst of 300", 1000, func(p *provider) { p.burst, p.retryAfter = 300, 30*time.Second }),
		with("outage of 20 min, errors", 1000, func(p *provider) { p.outage = [2]time.Duration{50 * time.Second, 1250 * time.Second} }),
		with("outage of 20 min, errors, 100 nodes", 100, func(p *provider) { p.outage = [2]time.Duration{5 * time.Second, 1205 * time.Second} }),
		with("outage of 20 min, calls hang", 1000, func(p *provider) {
			p.outage, p.hangs = [2]time.Duration{50 * time.Second, 1250 * time.Second}, true
		}),
		with("outage of 20 min, calls are refused", 1000, func(p *provider) {
			p.outage, p.full = [2]time.Duration{50 * time.Second, 1250 * time.Second}, true
		}),
		with("20 creates at once, 30 s each, 400 nodes", 400, func(p *provider) { p.rate, p.atOnce, p.createTakes = 0, 20, 30*time.Second }),
		with("7 creates at once, 60 s each, 150 nodes", 150, func(p *provider) { p.rate, p.atOnce, p.createTakes = 0, 7, time.Minute }),
		with("behind RateLimited, 3,000 nodes", 3000, func(p *provider) { p.queues = true }),
		with("no limit, look-ups", 1000, func(p *provider) { p.rate, p.looksUp = 0, true }),
		with("no limit", 1000, func(p *provider) { p.rate = 0 }),
	}
}

// bounds returns the least time in which a cluster can come up and go. That is the
// time until the provider takes the last of the calls, or the latency along one
// node, whichever is longer. An outage comes on top.
func (p provider) bounds(nodes int) (up, down time.Duration) {
	up = (p.createTakes + 3500*time.Millisecond) * 3 / 2
	down = 300 * time.Millisecond
	if p.looksUp {
		up += p.boots * 3 / 2
	}
	if p.rate > 0 {
		calls := func(n, scale float64) time.Duration {
			return time.Duration((n/scale - p.burst) / p.rate * float64(time.Second))
		}
		switch n := float64(nodes); {
		case p.apart > 0:
			up, down = max(up, calls(n, 1)), max(down, calls(n, p.apart/p.rate))
		case p.looksUp:
			up, down = max(up, calls(2*n, 1)), max(down, calls(n, 1))
		default:
			up, down = max(up, calls(n, 1)), max(down, calls(n, 1))
		}
	}
	if p.atOnce > 0 {
		up = max(up, p.createTakes*time.Duration(nodes)/time.Duration(p.atOnce))
	}
	return up + p.outage[1] - p.outage[0], down
}

// result is what a case took, in multiples of its bounds.
type result struct {
	up, down float64 // math.Inf(1) if it took more than longest
	refused  float64 // calls per node
}

// longest is the multiple of the bound at which a simulation ends.
const longest = 10

func (c testCase) run(seed uint64, r rule) (result, error) {
	up, down := c.bounds(c.nodes)
	s, err := newSimulation(seed, r, map[provisioning.ProviderKind]provider{"p": c.provider}, workers("w", "p", c.nodes))
	if err != nil {
		return result{}, err
	}
	measured := result{up: math.Inf(1), down: math.Inf(1)}
	took, ok, err := s.converge(up * longest)
	if err != nil || !ok {
		return measured, err
	}
	measured.up = float64(took) / float64(up)
	s.now = s.now.Add(time.Hour)
	if err := s.driver.Teardown(context.Background()); err != nil {
		return measured, err
	}
	if took, ok, err = s.converge(down * longest); ok {
		measured.down = float64(took) / float64(down)
	}
	measured.refused = float64(s.refused) / float64(c.nodes)
	return measured, err
}

// spread is the result of several seeds.
type spread []float64

func (s spread) String() string {
	slices.Sort(s)
	low, middle, high := s[0], s[len(s)/2], s[len(s)-1]
	switch {
	case math.IsInf(middle, 1):
		return fmt.Sprintf("> %d", longest)
	case high-low < 0.01*low:
		return fmt.Sprintf("%.2f", middle)
	}
	return fmt.Sprintf("%.2f (%.2f–%.2f)", middle, low, high)
}

func TestTable(t *testing.T) {
	if *seeds == 0 {
		t.Skip("a benchmark: make bench ONLY=pace runs it")
	}
	pattern, chosen := regexp.MustCompile(*only), regexp.MustCompile(*which)
	for _, c := range cases() {
		if !pattern.MatchString(c.name) {
			continue
		}
		up, down := c.bounds(c.nodes)
		fmt.Printf("%s: at least %v up, %v down\n", c.name, up, down)
		for _, r := range rules {
			if !chosen.MatchString(r.name) {
				continue
			}
			var ups, downs, refused spread
			began := time.Now()
			for seed := range *seeds {
				m, err := c.run(uint64(seed), r)
				require.NoError(t, err)
				ups, downs, refused = append(ups, m.up), append(downs, m.down), append(refused, m.refused)
			}
			fmt.Printf("    %-10s up %-20s down %-20s refused %-20s %v\n", r.name, ups, downs, refused, time.Since(began))
		}
	}
}

// draw returns a provider that takes 0.1 to 500 calls a second, with a burst of up
// to 100 calls and creates that take 1 to 120 s.
func draw(random *rand.Rand) testCase {
	between := func(low, high float64) float64 { return low * math.Pow(high/low, random.Float64()) }
	c := testCase{provider: standard}
	c.rate, c.burst = between(0.1, 500), max(1, float64(random.IntN(101)))
	c.createTakes = time.Duration(between(1, 120) * float64(time.Second))
	c.nodes = int(min(max(50, 100*c.rate), 5000))
	c.name = fmt.Sprintf("%.2g/s, burst of %.0f, creates take %v, %d nodes", c.rate, c.burst, c.createTakes.Round(time.Second), c.nodes)
	return c
}

// TestDrawn measures random providers. The bounds of the table ignore that the
// last node takes time, too. That matters here, because creates take up to 2 min,
// so TestDrawn also compares with a bound that includes it.
func TestDrawn(t *testing.T) {
	if *drawn == 0 {
		t.Skip("a benchmark: make bench ONLY=pace runs it")
	}
	var ups, downs, lasts spread
	for i := range *drawn {
		c := draw(rand.New(rand.NewPCG(uint64(i), 1)))
		m, err := c.run(uint64(i), rules[0])
		require.NoError(t, err)
		up, _ := c.bounds(c.nodes)
		calls := max(0, (float64(c.nodes)-c.burst)/c.rate)
		last := m.up * up.Seconds() / max(up.Seconds(), calls+c.createTakes.Seconds()+3.5)
		ups, downs, lasts = append(ups, m.up), append(downs, m.down), append(lasts, last)
		if max(last, m.down) > 1.25 {
			fmt.Printf("%s: up %.2f, with the last node %.2f, down %.2f\n", c.name, m.up, last, m.down)
		}
	}
	fmt.Printf("%d random providers: up %v, with the last node %v, down %v\n", *drawn, ups, lasts, downs)
}

// BenchmarkNodes measures the CPU time per node, including that of the simulation.
func BenchmarkNodes(b *testing.B) {
	for _, nodes := range []int{10_000, 100_000} {
		b.Run(fmt.Sprint(nodes), func(b *testing.B) {
			c := testCase{nodes: nodes, provider: standard}
			c.rate, c.burst = 1000, 1000
			began := measure.CPUTime()
			for b.Loop() {
				_, err := c.run(1, rules[0])
				require.NoError(b, err)
			}
			b.ReportMetric(float64((measure.CPUTime()-began).Microseconds())/float64(b.N*nodes), "cpu-µs/node")
		})
	}
}

package pace

import (
	"flag"
	"fmt"
	"os"
	"strings"
	"testing"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/swactor/provisioning"
	"github.com/swactor/provisioning/internal/test/verify"
)

var update = flag.Bool("update", false, "write docs/throttled.svg")

// TestDay brings up a cluster at a provider that has a bad day: its limit changes
// every hour, it refuses all calls for two hours, and for some hours it names a Retry-After.
// With -update the test draws the nodes that are up and those that the limit allows.
func TestDay(t *testing.T) {
	verify.Slow(t)
	const hours, nodes = 24, 20_000
	rates := [hours]float64{ // nodes per hour
		700, 700, 1800, 400, 100, 1100, 1100, 400, 400, 400, 1400, 1400, 200, 200, 1100, 2200, 400, 400, 100, 700, 700, 1400, 400, 400,
	}
	p := provider{burst: 10, createTakes: 30 * time.Second, outage: [2]time.Duration{8 * time.Hour, 10 * time.Hour}, full: true}
	p.hourly = func(hour int) (float64, time.Duration) {
		if hour%6 == 5 {
			return rates[hour] / 3600, 20 * time.Second
		}
		return rates[hour] / 3600, 0
	}
	p.rate = rates[0] / 3600
	s, err := newSimulation(1, rules[0], map[provisioning.ProviderKind]provider{"p": p}, workers("w", "p", nodes))
	require.NoError(t, err)

	const step = 10 * time.Minute
	up, allowed, most := []float64{0}, []float64{0}, p.burst
	for at := step; at <= hours*time.Hour; at += step {
		if began := at - step; began < p.outage[0] || began >= p.outage[1] {
			most += rates[int(began.Hours())] * step.Hours()
		}
		_, _, err := s.converge(at - s.now.Sub(s.start))
		require.NoError(t, err)
		up, allowed = append(up, float64(s.ready())), append(allowed, most)
	}
	require.NotZero(t, s.refused)
	last := len(up) - 1
	require.Greater(t, up[last], 0.9*allowed[last])
	t.Logf("%.0f of %.0f nodes are up, and %d of %d calls were refused", up[last], allowed[last], s.refused, s.calls)
	if *update {
		require.NoError(t, os.WriteFile("../../../../docs/throttled.svg", []byte(plot(up, allowed)), 0o666))
	}
}

// plot draws two lines over a day.
func plot(up, allowed []float64) string {
	const width, height, left, top = 720, 300, 60, 20
	highest := allowed[len(allowed)-1]
	line := func(values []float64) string {
		var points []string
		for i, v := range values {
			points = append(points, fmt.Sprintf("%d,%.1f", left+i*width/(len(values)-1), top+height*(1-v/highest)))
		}
		return strings.Join(points, " ")
	}
	var b strings.Builder
	fmt.Fprintf(&b, `<svg xmlns="http://www.w3.org/2000/svg" viewBox="0 0 %d %d" font-family="sans-serif" font-size="13">
<rect width="100%%" height="100%%" fill="white"/>
`, left+width+20, top+height+40)
	for hour := 0; hour <= 24; hour += 4 {
		x := left + hour*width/24
		fmt.Fprintf(&b, `<path d="M%d %dv%d" stroke="#ddd"/><text x="%d" y="%d" text-anchor="middle">%d h</text>`+"\n", x, top, height, x, top+height+20, hour)
	}
	for n := 0.0; n <= highest; n += 5000 {
		y := top + height*(1-n/highest)
		fmt.Fprintf(&b, `<path d="M%d %.1fh%d" stroke="#ddd"/><text x="%d" y="%.1f" text-anchor="end">%.0f</text>`+"\n", left, y, width, left-6, y+4, n)
	}
	fmt.Fprintf(&b, `<polyline points="%s" fill="none" stroke="#999" stroke-width="2" stroke-dasharray="6 4"/>
<polyline points="%s" fill="none" stroke="#06c" stroke-width="2"/>
<text x="%d" y="%d" fill="#666">- - nodes that the provider's limit allows</text>
<text x="%d" y="%d" fill="#06c">— nodes that are up</text>
</svg>
`, line(allowed), line(up), left+20, top+20, left+20, top+40)
	return b.String()
}

// This file draws the plot of docs/capacity.md.

package capacity

import (
	"flag"
	"fmt"
	"os"
	"strings"
	"testing"
	"time"

	"github.com/stretchr/testify/require"
)

var update = flag.Bool("update", false, "write docs/capacity.svg")

// steps returns the path of the area under values, one for each two minutes and pixel.
func steps(values []float64, zero int, scale float64) string {
	path, last := fmt.Sprintf("M40 %d", zero), 0.0
	for i, v := range values {
		if v != last {
			path, last = path+fmt.Sprintf("H%dV%.0f", 40+i, float64(zero)-scale*v), v
		}
	}
	return path + fmt.Sprintf("H%dV%dZ", 40+len(values), zero)
}

func TestPlot(t *testing.T) {
	if !*update {
		t.Skip("run it with -update")
	}
	day := madeTrace(1)
	for i := range day.pools {
		day.pools[i] = day.pools[i][:24*time.Hour/day.step]
	}
	m := newMarket(day, usual)
	var stacked [4][]float64
	var spend []float64
	m.every(2*time.Minute, func() {
		for pool := range stacked {
			stacked[pool] = append(stacked[pool], float64(m.having(func(x *machine) bool { return x.pool <= pool })))
		}
		spot := float64(m.having(func(x *machine) bool { return x.pool != m.onDemand() }))
		spend = append(spend, float64(len(m.machines))-spot*(1-spotPrice))
	})
	alternatives(true)(m)

	var b strings.Builder
	line := func(format string, args ...any) { fmt.Fprintf(&b, format+"\n", args...) }
	line(`<svg xmlns="http://www.w3.org/2000/svg" viewBox="0 0 790 390" font-family="sans-serif" font-size="13"><path d="M0 0H790V390H0Z" fill="#fff"/>`)
	line(`<text x="40" y="20">Machines billed</text><text x="40" y="232">Spend per hour (a machine on demand costs 1)</text>`)
	for pool := len(stacked) - 1; pool >= 0; pool-- {
		name, color := []string{"spot a", "spot b", "spot c", "on demand"}[pool], []string{"#0072b2", "#56b4e9", "#009e73", "#e69f00"}[pool]
		line(`<path d="%sM%d 10h11v11h-11Z" fill="%s"/><text x="%d" y="20">%s</text>`, steps(stacked[pool], 200, 10), 430+80*pool, color, 446+80*pool, name)
	}
	line(`<path d="%s" fill="#888"/>`, steps(spend, 360, 10))
	for _, tick := range [][2]int{{200, 0}, {200, 8}, {200, 16}, {360, 0}, {360, 4}, {360, 8}} {
		y := tick[0] - 10*tick[1]
		line(`<path d="M40 %dH760" stroke="#000" opacity=".2"/><text x="34" y="%d" text-anchor="end">%d</text>`, y, y+4, tick[1])
	}
	for hour := 0; hour <= 24; hour += 6 {
		line(`<text x="%d" y="380" text-anchor="middle">%d:00</text>`, 40+30*hour, hour)
	}
	line(`</svg>`)
	require.NoError(t, os.WriteFile("../../../../docs/capacity.svg", []byte(b.String()), 0o666))
}

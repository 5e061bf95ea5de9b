// This file plans the stories of a gang. The gang itself needs a later API, and is in 85e4f813/outcomes.

package outcomes

import (
	"fmt"
	"math"
	"time"
)

// gangJobs is how many jobs a gang gets. Each needs all its ranks.
const gangJobs = 3

// planGang returns how long the story lasts. The jobs arrive when the trouble ends, so their wait counts from when they
// could run. Otherwise six hours of a refusal would hide that the gang starts an hour later.
func (w *world) planGang(g *group) time.Duration {
	s := w.story
	g.jobTime = between(s, minute, 3*minute, "job")
	var trouble time.Duration
	aftermath := 30 * minute // which leaves time for the next try and the jobs
	switch {
	case s.has(shortRefusal):
		g.withheld, trouble = 1, between(s, 5*minute, 15*minute, shortRefusal)
	case s.has(longRefusal):
		g.withheld, trouble, aftermath = 1, between(s, 5*hour, 7*hour, longRefusal), 80*minute
	case s.has(lateRank): // on both sides of the 10 minutes after which a rank that waits is ready, and of the 110 of a gang
		w.bootTimeout = time.Duration(float64(4*minute) * math.Pow(45, s.random(lateRank)))
		trouble = w.bootTimeout
	case s.has(headAway):
		head := w.addGroup(neighborGroup, fixedGroup)
		head.max, head.withheld, trouble = 1, 1, between(s, 30*minute, 3*hour, headAway)
	case s.has(badRank):
		w.after(10*minute, func() { g.deploy(version(badRank)) })
		trouble = 11 * minute // the good machines have gone by then
	}
	w.after(trouble, func() {
		for _, g := range w.groups {
			g.withheld = 0
		}
		for i := range gangJobs {
			g.arrive(&job{id: fmt.Sprint(g.id, i), number: i, length: g.jobTime})
		}
	})
	return trouble + aftermath
}

// isRefused reports whether the group has all the machines that the provider does not withhold.
func (g *group) isRefused() bool {
	has := 0
	for _, m := range g.w.billed {
		if m.group == g {
			has++
		}
	}
	return g.withheld > 0 && has >= g.max-g.withheld
}

func (m *machine) isFirstRank() bool { return string(m.key.Node) == string(mainGroup)+"-0" }

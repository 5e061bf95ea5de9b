//go:build proof

// This file draws the stories in which a job system says something that is false, and does not stop saying it:
// that an agent is idle or busy, or that a job waits for an agent. Each kind has a generator of its own, so a new
// kind changes no other story. Its incident meets all those of scalerStories.

package judge

import (
	"maps"
	"slices"
	"testing"

	"pgregory.net/rapid"
)

// A falseClaim is an incident, with the figures which show that it has hit.
type falseClaim struct {
	name        incident
	hit         func(*world, step) bool
	needsProbes bool
	figures     []incident
}

func (c falseClaim) stories() *rapid.Generator[story] {
	all := maps.Clone(scalerIncidents)
	all[c.name] = c.hit
	return rapid.Custom(func(t *rapid.T) story {
		s := scalerStories.Draw(t, "job system")
		s.incidents, s.scheduler.probes = all, s.scheduler.probes || c.needsProbes
		s.groups[0].Boot = s.scheduler.boot()
		s.drawSteps(t, c.name, "burst")
		// Other trouble excuses much, so the incident also comes once by itself.
		alone := step{incident: c.name, pick: rapid.IntRange(0, 239).Draw(t, "pick"), lasts: oneOf(t, longestCut, 2*longestCut, tolerance)}
		s.steps[0].wait += oneOf(t, 3*alone.lasts, alone.lasts, 0)
		s.steps = slices.Insert(s.steps, 0, alone)
		return s
	})
}

func (c falseClaim) judge(t *testing.T) {
	played := judge(t, c.stories(), length{full: 200, short: 3})
	played.hasCases(perStory(1), c.name)
	played.hasCases(moreThanOneIn(10), c.figures...)
}

// noteFalseClaims is called once a minute.
func (w *world) noteFalseClaims() {
	w.noteDeafAgents()
	w.noteBlock()
	w.verdict.seen[staleMinute] += w.groups[0].count(w.seemsBusy)
}

// This file turns a story into groups, jobs and events. Where the library has a default or a limit, the range
// of a number lies on both sides of it.

package outcomes

import (
	"fmt"
	"math"
	"time"

	p "github.com/swactor/provisioning"
)

const second, minute, hour = time.Second, time.Minute, time.Hour

const mainGroup, neighborGroup p.NodeGroupID = "a", "b"

// plan sets the world up, and returns how long the story lasts.
func (w *world) plan() time.Duration {
	s := w.story
	w.createTime = drawIf(s, slowCreate, 2*minute, 45*minute, between(s, second, 20*second, "create"))
	w.bootTime = between(s, 20*second, 2*minute, "boot")
	if s.has(slowBoot) { // from 3 to 45 minutes, and more often short than long
		w.bootTime = time.Duration(float64(3*minute) * math.Pow(15, s.random(slowBoot)))
	}

	main := w.addGroup(mainGroup, s.family[0])
	if main.kind == gangGroup {
		return w.planGang(main)
	}
	arrivals := w.planJobs(main)
	for _, kind := range kinds {
		if s.has("beside-" + kind) {
			w.planJobs(w.addGroup(neighborGroup, kind))
		}
	}
	w.machineLimit = max(len(w.groups), main.max*len(w.groups)*between(s, 40, 100, "limit")/100)
	w.planEvents(main, arrivals)
	arrivals = max(arrivals, w.planFutility(main, arrivals))

	// The end leaves time to replace a machine, to finish the jobs and to give idle machines back.
	return arrivals + 2*(w.createTime+w.bootTime) + main.handOverTime + 75*minute
}

func (w *world) addGroup(id p.NodeGroupID, kind trait) *group {
	s := w.story
	g := &group{
		w: w, id: id, kind: kind, version: firstVersion,
		max:       drawIf(s, tiny, 1, 2, drawIf(s, large, 12, 50, between(s, 3, 8, "max"))),
		places:    drawIf(s, places, 2, 4, 1),
		singleUse: s.has(singleUse) && kind != fixedGroup,
		jobTime:   drawIf(s, shortJobs, 20*second, 2*minute, drawIf(s, longJobs, 30*minute, 90*minute, between(s, 4*minute, 15*minute, "job"))),
	}
	g.warm = min(drawIf(s, warm, 1, 3, 0), g.max)
	g.maxJobTime = max(hour, 3*g.jobTime)
	if kind == fixedGroup {
		g.handOverTime = drawIf(s, longDrain, 5*minute, 2*hour, 0)
	}
	w.groups = append(w.groups, g)
	return g
}

// planJobs lets about 60 jobs arrive, or those of three hours, and returns for how long they do.
func (w *world) planJobs(g *group) time.Duration {
	s, room := w.story, g.max*g.places
	batch, gap := 1, g.jobTime*2/time.Duration(room) // half of the places are in use
	switch {
	case s.has(sparse):
		gap = g.jobTime + w.bootTime + between(s, 10*minute, 40*minute, "gap")
	case s.has(bursts):
		batch = between(s, (room+1)/2, room*3/2, "burst")
		gap = 2*g.jobTime + w.bootTime + between(s, 15*minute, 45*minute, "gap")
	case s.has(backlog):
		gap = g.jobTime * 3 / 4 / time.Duration(room)
	}
	batches := max(3, min(int(3*hour/gap), 60/batch))
	for i := range batches * batch {
		j := &job{id: fmt.Sprint(g.id, i), number: i, length: between(s, g.jobTime/2, g.jobTime*3/2, "length", g.id, i)}
		at := gap*time.Duration(i/batch) + between(s, 0, gap/2, "arrival", g.id, i/batch)
		w.after(at+time.Duration(i)*time.Millisecond, func() { g.arrive(j) })
	}
	return gap * time.Duration(batches)
}

// planEvents spreads deploys, restarts and trouble over the time in which jobs arrive.
func (w *world) planEvents(main *group, arrivals time.Duration) {
	s := w.story
	sometimes := func(t trait, most int, event func(i int)) {
		n := drawIf(s, t, 1, most, 0)
		for i := range n {
			at := arrivals / time.Duration(100*n) * time.Duration(100*i+between(s, 25, 90, t, i))
			w.after(w.createTime+w.bootTime+at+between(s, 0, second, "offset", t), func() { event(i) })
		}
	}
	sometimes(deploys, 3, func(i int) { main.deploy(version(fmt.Sprint("v", i+2))) })
	for _, flaw := range versionFlaws {
		sometimes(flaw, 1, func(int) { main.deploy(version(flaw)) })
	}
	sometimes(restarts, 4, func(int) { w.stopProcess() })
	sometimes(crashes, 4, func(int) { main.spoil(0, crashed) })
	sometimes(hangs, 2, func(i int) { main.spoil(s.random("share", i), hung) })
	for _, outage := range []trait{networkCut, apiDown, soldOut, systemDown} {
		sometimes(outage, 2, func(i int) {
			w.tell("%s begins", outage)
			w.outages[outage]++
			w.after(between(s, minute, 40*minute, "lasts", i), func() {
				w.tell("%s ends", outage)
				w.outages[outage]--
			})
		})
	}
}

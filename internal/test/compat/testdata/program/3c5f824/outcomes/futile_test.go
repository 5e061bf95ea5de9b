// This file lets the machines of a scaler do no job for some time, so that the scaler trades waiting against money.

package outcomes

import (
	"fmt"
	"math"
	"slices"
	"time"
)

// planFutility returns when that trouble ends, or 0 if the story has none. Its length lies on both sides of the hour
// for which blocked jobs keep their machines, and of the 200 minutes after which the pauses stop growing.
func (w *world) planFutility(g *group, arrivals time.Duration) (end time.Duration) {
	s := w.story
	troubles := map[trait]func() (end func()){agentsFail: g.failAgents, blockedJobs: g.blockJobs, unfitJobs: g.blockJobs, poisonJob: g.poison}
	i := slices.IndexFunc(s.family, func(t trait) bool { return troubles[t] != nil })
	if i < 0 || g.kind != scalerGroup {
		return 0
	}
	t := s.family[i]
	from := w.createTime + w.bootTime + between(s, arrivals/4, arrivals*9/10, "futile from")
	lasts := time.Duration(float64(10*minute) * math.Pow(24, s.random("futile for"))) // more often short than long
	w.after(from, func() {
		w.tell("%s begins", t)
		end := troubles[t]()
		w.after(lasts, func() {
			w.tell("%s ends", t)
			end()
			g.dispatch()
		})
	})
	return from + lasts
}

func (g *group) failAgents() (end func()) {
	g.failsAgents = true
	return func() { g.failsAgents = false }
}

// blockJobs shows jobs in the queue that arrive only at the end. So their wait counts from when they could run.
func (g *group) blockJobs() (end func()) {
	g.blocked = between(g.w.story, 1, g.max, "blocked")
	return func() {
		for i := range g.blocked {
			g.arrive(&job{id: fmt.Sprint("blocked", i), length: g.jobTime + time.Duration(i)*second})
		}
		g.blocked = 0
	}
}

// poison queues a job that counts in no measure. The jobs that share a machine with it count as broken.
func (g *group) poison() (end func()) {
	j := &job{id: "poison", length: between(g.w.story, 10*second, 4*minute, "poison"), isPoison: true}
	g.enqueue(j)
	g.dispatch()
	return func() {
		j.isDone, g.queue = true, remove(g.queue, j) // a try that is under way still ends its agent
	}
}

// This file records the counts and the queue over time, for the chart.

package status

import (
	"slices"
	"time"

	"github.com/swactor/provisioning"
	"github.com/swactor/provisioning/internal/core"
	"github.com/swactor/provisioning/pool"
)

const (
	maxPoints = 300 // in each list of a chart
	// queueInterval is the time between two samples while no pass causes one. The queue of a full
	// group grows without any pass.
	queueInterval = 10 * time.Second
)

// counts are the slots that are desired, billed, up with any spec, and ready.
type counts [4]int64

func countsOf(s provisioning.Status) counts {
	return counts{int64(s.Desired), int64(s.Billed), int64(s.Up), int64(s.Ready)}
}

// point has a time in milliseconds since 1970 and the counts from then on.
type point [1 + len(counts{})]int64

// queuePoint has such a time and the length of all queues from then on.
type queuePoint [2]int64

// gap has two such times, between which the process had no controller.
type gap [2]int64

// chart is what the page draws over time. Each list has the oldest entry first.
type chart struct {
	History []point      `json:"history"`
	Queue   []queuePoint `json:"queue,omitempty"` // empty if no group has had a queue
	Gaps    []gap        `json:"gaps,omitempty"`
}

func (c *chart) clone() chart {
	return chart{append([]point{}, c.History...), slices.Clone(c.Queue), slices.Clone(c.Gaps)}
}

// add adds a point if the counts have changed.
func (c *chart) add(now time.Time, n counts) {
	if last := len(c.History) - 1; last >= 0 && counts(c.History[last][1:]) == n {
		return
	}
	c.History = append(lastDay(c.History, now), point{now.UnixMilli(), n[0], n[1], n[2], n[3]})
	if len(c.History) > maxPoints {
		i := mostCrowded(c.History)
		c.History = slices.Delete(c.History, i, i+1)
	}
}

// addQueue adds a point if the length of the queues has changed. It adds none while no queue is
// known, because that would look as if the jobs had all got a machine.
func (c *chart) addQueue(now time.Time, pools []pool.Stats) {
	var waiting int64
	for _, p := range pools {
		waiting += int64(p.Waiting)
	}
	unknown := len(pools) > 0 && !slices.ContainsFunc(pools, func(p pool.Stats) bool { return p.Serving && !p.QueueUnknown })
	if last := len(c.Queue) - 1; unknown || last < 0 && len(pools) == 0 || last >= 0 && c.Queue[last][1] == waiting {
		return
	}
	c.Queue = append(lastDay(c.Queue, now), queuePoint{now.UnixMilli(), waiting})
	if len(c.Queue) > maxPoints {
		i := mostCrowded(c.Queue)
		c.Queue[i-1][1] = max(c.Queue[i-1][1], c.Queue[i][1]) // a peak stays visible
		c.Queue = slices.Delete(c.Queue, i, i+1)
	}
}

func (c *chart) addGap(from, to time.Time) {
	c.Gaps = append(lastDay(c.Gaps, to), gap{from.UnixMilli(), to.UnixMilli()})
	c.Gaps = c.Gaps[max(0, len(c.Gaps)-maxPoints):]
}

// lastDay drops the entries before the last 24 hours, except for the one that says how they began.
func lastDay[E point | queuePoint | gap](entries []E, now time.Time) []E {
	for len(entries) > 1 && now.UnixMilli()-entries[1][0] > day.Milliseconds() {
		entries = entries[1:]
	}
	return entries
}

// mostCrowded returns the index of the point whose neighbors are closest in time. Dropping it
// spreads the points evenly, so the chart of a busy day still shows its morning.
func mostCrowded[P point | queuePoint](points []P) int {
	best := 1
	for i := 2; i < len(points)-1; i++ {
		if points[i+1][0]-points[i-1][0] < points[best+1][0]-points[best-1][0] {
			best = i
		}
	}
	return best
}

// queueSample has the counts read within a second, unless that is queued already. So
// the last counts of a busy time are never missed.
func (r *recorder) queueSample() {
	r.mu.Lock()
	defer r.mu.Unlock()
	if !r.queued {
		r.queued = true
		time.AfterFunc(time.Second, r.sample)
	}
}

func (r *recorder) sample() {
	r.mu.Lock()
	r.queued = false // before the counts are read, so that a later pass queues another sample
	c := r.controller
	r.mu.Unlock()
	if c == nil {
		return
	}
	for _, keeper := range core.Supervisors(c) { // a command fails and recovers without any pass
		keeper.WatchAilments(r, r.queueSample)
	}
	s := core.WorkingStatus(c)
	if s.Driver.Passes == 0 && s.Billed > 0 { // restored nodes are not counted as up yet, which would look like an outage
		return
	}
	r.logs.collect(c, s)
	counted := countsOf(s)
	var pools []pool.Stats
	if s.Running { // the tenants of a controller that does not run know no jobs
		pools = poolsOf(c, s)
	}
	r.mu.Lock()
	defer r.mu.Unlock()
	if r.controller != c {
		return
	}
	r.chart.add(s.Now, counted)
	if s.Running {
		r.chart.addQueue(s.Now, pools)
	}
	switch {
	case len(pools) == 0: // so the samples end when the controller stops
	case r.idle == nil:
		r.idle = time.AfterFunc(queueInterval, r.queueSample)
	default:
		r.idle.Reset(queueInterval)
	}
}

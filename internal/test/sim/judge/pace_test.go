//go:build proof

// This file keeps a queue in front of single-use machines, and counts the jobs that they finish
// against those that their boots allow. Four slots whose machines boot in two minutes and work for
// one allow 40 jobs in half an hour. A library that keeps each machine a minute longer finishes 30.

package judge

import (
	"testing"
	"time"

	"pgregory.net/rapid"

	"github.com/swactor/provisioning"
	"github.com/swactor/provisioning/pool"
)

const (
	pacePeriod      = 30 * time.Minute
	longestShortJob = 3 * time.Minute
	// longestCycle is enough for a machine to boot, do a short job and go.
	longestCycle = 10 * time.Minute
)

// A phase says what a group does in a period. Its figures are counted in verdict.seen.
type phase = incident

const (
	atRest    phase = "at rest"
	inRollout phase = "in a rollout"
	inHalt    phase = "in a halt"

	finishedIn incident = "thousandths of jobs finished "
	allowedIn  incident = "thousandths of jobs allowed "
)

func TestProp_FullQueue(t *testing.T) {
	played := judge(t, fullStories, length{full: 100, short: 3})
	for _, p := range []phase{atRest, inRollout, inHalt} {
		played.atLeast("percent of the allowed jobs that are finished "+string(p), 100*played.seen[finishedIn+p]/max(1, played.seen[allowedIn+p]), always(90))
	}
}

// fullStories roll out a good image and a bad one, in either order. Nothing else goes wrong.
var fullStories = rapid.Custom(func(t *rapid.T) story {
	s := drawSingleUse(t)
	s.paced = true
	bad := oneOf[incident](t, "image that never joins", "invalid image")
	s.steps = oneOf(t,
		[]step{{incident: "full queue"}, {wait: pacePeriod, incident: "good image"}, {wait: 2 * pacePeriod, incident: bad}},
		[]step{{incident: "full queue"}, {wait: pacePeriod, incident: bad}, {wait: 2 * pacePeriod, incident: "good image"}})
	return s
})

// drawSingleUse draws a pool or a scaler with single-use machines and short jobs, and no steps.
func drawSingleUse(t *rapid.T) story {
	s := story{setting: setting{seed: rapid.Uint64().Draw(t, "seed"), checks: true, saysAlive: true, abrupt: true},
		incidents: withCommonIncidents(incidents{"full queue": (*world).fillQueue})}
	s.pool = &poolSetting{
		Config: pool.Config{Group: "w", Max: oneOf(t, 4, 3, 6), JobsPerMachine: 1, MaxUses: 1, MaxJobTime: time.Hour, IdleTime: 10 * time.Minute},
		retry:  provisioning.RetryPolicy{BootstrapTimeout: 5 * time.Minute, MaxRestartDelay: time.Hour},
		jobGap: 15 * time.Minute, shortJobs: true,
	}
	g := provisioning.NodeGroupSpec{GroupID: "w", Count: s.pool.Max, Boot: provisioning.BootSpec{StartSwactorCommand: "agent"},
		Rollout: oneOf(t, provisioning.Rollout{Surge: 1}, provisioning.Rollout{MaxUnavailable: 1}, provisioning.Rollout{Surge: 2, MaxUnavailable: 1}),
		Health:  provisioning.Health{ToleranceSeconds: int(tolerance.Seconds())}}
	g.Rollout.HaltAfter = haltAfter
	switch oneOf(t, "pool", "scaler", "pool", "pool over phonehome") {
	case "pool over phonehome":
		s.phonesHome, s.pool.agentsExit = true, true
	case "scaler":
		s.phonesHome, s.scheduler = true, &schedulerSetting{drain: oneOf(t, deletes, onlyLooks), probes: oneOf(t, true, false)}
		g.Boot = s.scheduler.boot()
	}
	s.groups = []provisioning.NodeGroupSpec{g}
	return s
}

// fillQueue keeps more jobs waiting than the group can start, for as long as jobs arrive.
func (w *world) fillQueue(s step) bool {
	if w.jobs.stopped {
		return false
	}
	for w.waitingJobs() < 2*w.pool.Max {
		w.submit()
	}
	w.after(time.Minute, func() { w.fillQueue(s) })
	return true
}

// countPace waits for the outcome of the last step, and then counts the jobs of each period since the queue was filled.
func (w *world) countPace() {
	end := w.now + 2*pacePeriod
	w.run(end + longestCycle - w.now)
	for from := warmUp; from < end; from += pacePeriod {
		finished, allowed, p := w.paceOf(from, from+pacePeriod)
		w.verdict.seen[finishedIn+p] += int(1000 * finished)
		w.verdict.seen[allowedIn+p] += int(1000 * allowed)
	}
}

// paceOf counts the jobs of a period. One whose boot and run lie partly in it counts in part. The time
// that a slot spends on a machine with a bad image allows no job.
func (w *world) paceOf(from, to time.Duration) (finished, allowed float64, p phase) {
	within := func(begin, end time.Duration) time.Duration { return max(0, min(end, to)-max(begin, from)) }
	var useful, spoiled time.Duration
	triesBadImage := false
	for _, m := range w.groups[0].rented {
		if m.usefulFor > 0 {
			part := within(m.createdAt, m.createdAt+m.usefulFor)
			useful, finished = useful+part, finished+part.Seconds()/m.usefulFor.Seconds()
		}
		if m.image.flaw == sound {
			continue
		}
		part := within(m.createdAt, to)
		if !m.isBilled() {
			part = within(m.createdAt, m.goneAt)
		}
		if triesBadImage = triesBadImage || part > 0; m.index < w.pool.Max {
			spoiled += part
		}
	}
	if useful > 0 {
		allowed = finished * (time.Duration(w.pool.Max)*(to-from) - spoiled).Seconds() / useful.Seconds()
	}
	switch desired := w.imageAt(from); {
	case triesBadImage, desired.setAt == from:
		return finished, allowed, inRollout
	case desired.flaw != sound:
		return finished, allowed, inHalt
	}
	return finished, allowed, atRest
}

// imageAt returns the image that was desired at an instant.
func (w *world) imageAt(at time.Duration) (desired *image) {
	for _, image := range w.images {
		if image.setAt <= at && (desired == nil || image.setAt > desired.setAt) {
			desired = image
		}
	}
	return desired
}

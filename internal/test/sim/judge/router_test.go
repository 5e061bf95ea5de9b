//go:build proof

// This file serves the job system with three groups behind a router. Their labels overlap, so a plain
// job fits two of them, and one group at a time is sold out.

package judge

import (
	"context"
	"log/slog"
	"maps"
	"slices"
	"testing"
	"time"

	"github.com/stretchr/testify/require"
	"pgregory.net/rapid"

	"github.com/swactor/provisioning"
	"github.com/swactor/provisioning/agents"
	"github.com/swactor/provisioning/agents/ci"
)

// These are counted in verdict.seen.
const (
	overflowAtMax   incident = "rent for a plain job while its first group is full"
	overflowSoldOut incident = "rent for a plain job while its first group is sold out"
)

func TestProp_SeveralGroups(t *testing.T) {
	played := judge(t, routedStories, length{full: 300, short: 4})
	played.hasIncidents(oneIn(100), routedIncidents)
	played.atLeast("jobs", played.seen["job"], perStory(30))
	played.hasCases(oneIn(4), overflowAtMax, overflowSoldOut)
}

// A jobKind is the label that a job has besides "linux". The zero value fits every machine.
type jobKind string

const (
	plainJob   jobKind = ""
	largeJob   jobKind = "large"
	gpuJob     jobKind = "gpu"
	unknownJob jobKind = "typo"
)

// routedGroups are in the order of world.groups.
var routedGroups = []ci.Group{
	{ID: "w", Labels: []string{"linux"}},
	{ID: "large", Labels: []string{"linux", "large"}},
	{ID: "gpu", Labels: []string{"linux", "gpu"}, Requires: []string{"gpu"}},
}

// fits is the rule of the job system, which knows nothing of Requires.
func (k jobKind) fits(m *machine) bool {
	return k == plainJob || string(k) == string(m.group.spec.GroupID)
}

// routerSetting describes a service with several groups.
type routerSetting struct {
	wakes bool // each job sends a webhook
	// calm says that no machine fails or is replaced.
	calm bool
}

// routedLedger is what the verdict needs to know about such a service.
type routedLedger struct {
	soldOutUntil map[provisioning.NodeGroupID]time.Duration
}

var routedStories = rapid.Custom(func(t *rapid.T) story {
	s := scalerStories.Draw(t, "job system")
	s.router, s.incidents = &routerSetting{wakes: oneOf(t, true, false), calm: oneOf(t, true, false)}, routedIncidents
	p, first := s.pool, s.groups[0]
	p.Max, p.Warm, p.JobsPerMachine, p.spendCap = min(p.Max, 4), 0, 1, 0
	first.Count, first.Capacity = p.Max, provisioning.Capacity{}
	if s.router.calm {
		s.incidents, s.scheduler.lags, first.Health.MaxAgeSeconds = calmIncidents, false, 0
	}
	s.groups = nil
	for _, g := range routedGroups {
		first.GroupID = g.ID
		s.groups = append(s.groups, first)
	}
	s.drawSteps(t, "one group is sold out", "burst", "one group is sold out", "burst")
	return s
})

var calmIncidents = someOf(routedIncidents, "one group is sold out", "sold out", "quota", "burst", "lull", "cancel all",
	"deploy", "kill", "job system is down", "job system throttles")

var routedIncidents = func() incidents {
	all := maps.Clone(scalerIncidents)
	delete(all, "silent zone") // the groups have no alternatives
	all["one group is sold out"] = (*world).sellOutGroup
	return all
}()

func someOf(all incidents, names ...incident) incidents {
	some := incidents{}
	for _, name := range names {
		some[name] = all[name]
	}
	return some
}

func (w *world) sellOutGroup(s step) bool {
	id := routedGroups[[]int{0, 0, 1, 2}[s.pick%4]].ID
	w.logf("%s is sold out", id)
	w.routed.soldOutUntil = map[provisioning.NodeGroupID]time.Duration{id: w.now + s.lasts}
	return true
}

func (w *world) isSoldOut(id provisioning.NodeGroupID) bool { return w.now < w.routed.soldOutUntil[id] }

// labelJob draws the kind of a new job, and sends its webhook.
func (w *world) labelJob(j *job) {
	if w.router == nil {
		return
	}
	j.kind = []jobKind{plainJob, plainJob, plainJob, plainJob, plainJob, largeJob, largeJob, gpuJob, gpuJob, unknownJob}[w.jobs.random.IntN(10)]
	if p := w.process; p != nil && w.router.wakes {
		w.after(0, func() { spawn(p.router.Wake) })
	}
}

// systemOf returns the System for the scaler of a group.
func (p *process) systemOf(id provisioning.NodeGroupID) agents.System {
	client := systemClient{world: p.world, caller: p, group: id}
	if p.world.namesAgents() {
		return &namerClient{systemClient: client, nameRange: p.world.rangeOf(id)}
	}
	if p.world.needsHead() {
		return headClient{client}
	}
	if p.world.router == nil {
		return client
	}
	if p.router == nil {
		var err error
		p.router, err = ci.New(ci.Config{Server: serverClient{client}, Groups: routedGroups, Log: slog.New(slog.DiscardHandler)})
		require.NoError(p.world.t, err)
	}
	return p.router.System(id)
}

// serverClient is the ci.Server of a process.
type serverClient struct{ systemClient }

func (serverClient) Label(typed string) (string, error) { return typed, nil }

// Survey has the queue of the instant at which the agents were read, or a later one if those are stale.
func (c serverClient) Survey(ctx context.Context) (ci.Survey, error) {
	var queue []ci.Job
	client := c.systemClient
	client.onSurvey = func() {
		for _, j := range c.jobs.open {
			if j.on == nil && !j.over {
				queue = append(queue, ci.Job{ID: j.id, Labels: slices.DeleteFunc([]string{"linux", string(j.kind)}, func(s string) bool { return s == "" })})
			}
		}
	}
	survey, err := client.Survey(ctx)
	return ci.Survey{Agents: survey.Agents, Waiting: queue}, err
}

func (c serverClient) Enroll(ctx context.Context, name string, _ []string) (map[string]string, error) {
	return c.systemClient.Enroll(ctx, name)
}

// lacksRoomOnlyForPlainJobs reports whether a plain job waits for which no machine is left, and no large one does.
func (w *world) lacksRoomOnlyForPlainJobs() bool {
	waiting, room := map[jobKind]int{}, map[provisioning.NodeGroupID]int{}
	for _, j := range w.jobs.open {
		if j.on == nil && !j.over {
			waiting[j.kind]++
		}
	}
	for _, m := range w.machines {
		room[m.group.spec.GroupID] += w.room(m)
	}
	spareLarge := room["large"] - waiting[largeJob]
	return spareLarge >= 0 && waiting[plainJob] > room["w"]+spareLarge
}

func (w *world) heldBy(g *group) int {
	return len(slices.DeleteFunc(slices.Clone(w.held), func(m *machine) bool { return m.group != g }))
}

// noteOverflow counts a new machine of the second group that is meant for a plain job.
func (w *world) noteOverflow(m *machine) {
	switch {
	case m.group != w.groups[1] || !w.lacksRoomOnlyForPlainJobs():
	case w.isSoldOut("w"):
		w.verdict.seen[overflowSoldOut]++
	case w.heldBy(w.groups[0]) >= w.pool.Max:
		w.verdict.seen[overflowAtMax]++
	}
}

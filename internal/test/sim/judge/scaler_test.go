//go:build proof

// This file draws the stories of package agents. They are those of a job service, but a job
// system assigns the jobs, and has trouble of its own.

package judge

import (
	"cmp"
	"maps"
	"slices"
	"testing"
	"time"

	"github.com/stretchr/testify/require"
	"pgregory.net/rapid"

	"github.com/swactor/provisioning"
	"github.com/swactor/provisioning/agents"
)

func TestProp_JobSystem(t *testing.T) {
	played := judge(t, scalerStories, length{full: 250, short: 6})
	played.hasIncidents(oneIn(50), scalerIncidents)
	played.atLeast("jobs", played.seen["job"], perStory(30))
	played.hasCases(oneIn(20), "stale survey", "lost answer of the job system", "lost variables", "drain of a busy agent",
		"job on a machine that leaves", "job on a silent machine", "shared machine", "agent that exits", "turn of a busy agent")
}

func TestProp_FailingAgents(t *testing.T) {
	played := judge(t, agentStories, length{full: 1000, short: 5})
	played.hasIncidents(oneIn(100), agentIncidents)
	played.atLeast("jobs", played.seen["job"], perStory(30))
	played.hasCases(oneIn(20), "slow call", "slow probe", "survey of a former leader", "job in a group that is removed",
		mostlyOffline, waitForBadBoot)
}

// The queue is full for six hours, and a new image arrives in the second.
func TestSingleUseMachinesRunAtTheSpeedOfTheirBoot(t *testing.T) {
	const slots, hours = 4, 6
	var s story
	s.setting = setting{seed: 1, phonesHome: true, checks: true, abrupt: true, scheduler: &schedulerSetting{drain: deletes, probes: true},
		pool: &poolSetting{jobGap: time.Hour, retry: provisioning.RetryPolicy{MaxRestartDelay: time.Hour}}}
	s.pool.Group, s.pool.Max, s.pool.MaxJobTime, s.pool.IdleTime, s.pool.JobsPerMachine, s.pool.MaxUses = "w", slots, time.Hour, 10*time.Minute, 1, 1
	s.groups = []provisioning.NodeGroupSpec{{GroupID: "w", Count: slots, Boot: s.scheduler.boot(),
		Rollout: provisioning.Rollout{Surge: 1, HaltAfter: haltAfter}, Health: provisioning.Health{ToleranceSeconds: int(tolerance.Seconds())}}}
	var useful time.Duration // that the machines have spent on their boot and their job
	s.incidents = withCommonIncidents(incidents{
		"full queue": func(w *world, _ step) bool {
			for w.waitingJobs() < 60 {
				w.submit()
			}
			return true
		},
		"count": func(w *world, _ step) bool {
			for _, m := range w.groups[0].rented {
				if m.createdAt >= warmUp && m.index < slots {
					useful += m.usefulFor
				}
			}
			return w.cancelAll(step{})
		},
	})
	s.steps = []step{{incident: "full queue"}, {wait: time.Hour, incident: "good image"}, {incident: "full queue"}}
	for range hours - 1 {
		s.steps = append(s.steps, step{wait: time.Hour, incident: "full queue"})
	}
	s.steps = append(s.steps, step{incident: "count"})
	require.Empty(t, play(t, s, nil).first)
	played := sample{t: t, length: length{full: 1, short: 1}, runs: 1}
	played.atLeast("percent of the slots' time that boots and jobs take", int(100*useful/(slots*hours*time.Hour)), always(90))
}

// scalerStories have one group behind phonehome, which a scaler sizes. The poolSetting has its limits.
var scalerStories = rapid.Custom(func(t *rapid.T) story {
	s := poolStories.Draw(t, "job service")
	s.incidents, s.phonesHome, s.checks = scalerIncidents, true, true
	s.scheduler = &schedulerSetting{drain: oneOf(t, closes, deletes, onlyLooks), probes: oneOf(t, false, true), lags: oneOf(t, true, false)}
	p, g := s.pool, &s.groups[0]
	p.MaxUses, p.ZeroAfter, p.BilledPer, p.agentsExit = 0, 0, 0, false
	if s.scheduler.drain != closes {
		p.MaxUses, p.JobsPerMachine, g.Rollout.MinReadySeconds = 1, 1, 0
	}
	p.Warm, g.Boot = min(p.Warm, p.Max*p.places()), s.scheduler.boot()
	s.drawSteps(t, "good image", "burst")
	return s
})

var scalerIncidents = func() incidents {
	all := maps.Clone(poolIncidents)
	delete(all, "resize")
	maps.Copy(all, incidents{
		"job system is down":       trouble(systemDown),
		"job system throttles":     trouble(systemThrottles),
		"job system loses answers": trouble(systemLosesAnswers),
		"job system lists offline": trouble(listsAllOffline),
		"job system lists nobody":  trouble(listsNobody),

		"hung agent":                       onMachine((*world).hangAgent),
		"image whose agent never connects": rollOut(neverConnects),
		"image whose agent does nothing":   rollOut(doesNothing),
	})
	return all
}()

// agentStories add failing agents, former leaders and removed groups to the stories of a scaler. They
// have a generator of their own, because another list of incidents gives each number another story.
var agentStories = rapid.Custom(func(t *rapid.T) story {
	s := scalerStories.Draw(t, "job system")
	s.incidents = agentIncidents
	if s.pool.defaultBoot = oneOf(t, true, false); s.pool.defaultBoot {
		s.pool.retry.BootstrapTimeout = provisioning.DefaultBootstrapTimeout
	}
	own := slices.Sorted(maps.Keys(ownAgentIncidents))
	some := []incident{"good image", "burst"}
	for i := range 3 { // rapid prefers small numbers, so the seed spreads them
		some = append(some, own[(rapid.IntRange(0, len(own)).Draw(t, "incident")+int(s.seed%1009)*(i+1))%len(own)])
	}
	if p := s.pool; slices.Contains(some, "most agents offline") && oneOf(t, true, true, false) { // that takes a fleet
		p.Max = max(p.Max, 4)
		p.Warm, p.jobGap, s.groups[0].Count = p.Max*p.places(), 30*time.Minute, p.Max
	}
	s.drawSteps(t, some...)
	return s
})

var ownAgentIncidents = incidents{
	"jobs that outlive their agent": (*world).leaveJobs,
	"most agents offline":           (*world).disconnectMost,
	"agents that linger":            (*world).pushAgain,
	"machine that never boots":      (*world).spoilNextBoot,
	"image whose agents hang":       rollOut(agentsHang),

	"slow calls":    begin(slowCalls),
	"slow probes":   begin(slowProbes),
	"former leader": (*world).freezeLeader,

	"removed group": (*world).removeGroup,
	"renamed group": (*world).renameGroup,
}

var agentIncidents = func() incidents {
	all := maps.Clone(scalerIncidents)
	maps.Copy(all, ownAgentIncidents)
	return all
}()

// The machines of these images get ready, and their agents never reach the job system.
const (
	neverConnects flaw = "unconnected" // the agent keeps running
	doesNothing   flaw = "idle"        // the agent exits with 0 at once, which looks like a very short job
)

func (f flaw) connects() bool { return f != neverConnects && f != doesNothing }

// schedulerSetting describes a job system.
type schedulerSetting struct {
	drain  drainKind
	probes bool          // the machines have a probe
	lags   bool          // its surveys are 20 seconds old
	names  *namesSetting // nil unless it names its agents
	queue  *queueSetting // nil unless only SIGTERM closes its agents
	head   *headSetting  // nil unless it lives on machines of the same run
}

// drainKind says what Drain does with an idle agent.
type drainKind string

const (
	closes    drainKind = "closes"     // as Slurm does; agents are reused, and SIGTERM ends their jobs
	deletes   drainKind = "deletes"    // as GitHub does; agents have one job, which SIGTERM ends
	onlyLooks drainKind = "only looks" // as Gitea does; agents have one job, and finish it at SIGTERM
)

const offlineTime = 5 * time.Minute

func (s *schedulerSetting) boot() provisioning.BootSpec {
	boot := agents.Boot("agent")
	if s.probes {
		boot.Env = map[string]string{agents.ProbeVariable: "probe"}
	}
	return boot
}

// withScalers makes the scalers of a process, and returns the configuration for its controller.
func (p *process) withScalers(config provisioning.ControllerConfig) provisioning.ControllerConfig {
	s := p.world.pool
	config.Retry = s.offeredRetry()
	head := cmp.Or(p.world.scheduler.head, &headSetting{})
	for _, id := range p.world.scaledGroups() {
		scaler, err := agents.New(agents.Config{Group: id, System: p.systemOf(id), Max: s.Max, Warm: s.Warm, Reserve: s.Reserve,
			JobsPerMachine: s.JobsPerMachine, SingleUse: s.MaxUses == 1, MaxJobTime: s.MaxJobTime, IdleTime: s.IdleTime,
			OfflineTime: offlineTime, Interval: home.Interval, MaxExits: head.maxExits, TryDeploys: head.triesDeploys})
		require.NoError(p.world.t, err)
		p.scalers, config = append(p.scalers, scaler), scaler.Configure(config)
		config.Tenants[id] = tenant{config.Tenants[id], id, p}
	}
	return config
}

//go:build proof

// This file draws groups whose machines need each other, and gives a process a keeper for them.

package judge

import (
	"cmp"
	"context"
	"maps"
	"net/http"
	"slices"
	"testing"
	"time"

	"github.com/stretchr/testify/require"
	"pgregory.net/rapid"

	"github.com/swactor/provisioning"
	"github.com/swactor/provisioning/internal/conditions/assess"
	"github.com/swactor/provisioning/members"
)

func TestProp_Clusters(t *testing.T) {
	if *onlyStory == 0 && *storyCount == 0 {
		t.Run("drills", func(t *testing.T) { playDrills(t, quorumDrills) })
	}
	t.Run("drawn", func(t *testing.T) {
		played := judge(t, clusterStories, length{full: 1000, short: 7})
		played.hasIncidents(oneIn(100), clusterIncidents)
		played.noteCases(slices.Sorted(maps.Keys(diskIncidents))...)
		played.hasCases(oneIn(5), foundedDatabase, memberTurn, gangRound, destroyedDisk, returnedDisk, newsReport, earlyAnswer)
		played.hasCases(func(runs int) int { return runs / 20 * 4 }, workerRestart)
		played.hasCases(oneIn(50), sickTurn, lostMajority, gangGivenBack, memberRestart, goodHandOver, failedHandOver, crashedHandOver,
			calledToSwitchOn, calledToGiveUp, singleDatabase)
		played.noteCases(blindTurn, curedCommand)
	})
}

// A machine keeps its script until it reboots, so a service has to work with that of an earlier release too.
func TestProp_MembersWithAnEarlierScript(t *testing.T) {
	played := judge(t, earlierScriptStories, length{full: 300, short: 2})
	played.hasCases(oneIn(5), earlierReport, foundedDatabase, memberTurn, gangRound)
}

var earlierScriptStories = rapid.Custom(func(t *rapid.T) story {
	s := oneOf(t, clusterStories, founderStories, clusterStories).Draw(t, "cluster")
	s.cluster.earlierScript = true
	return s
})

// Founders vote for some seconds before they are ready, and few other stories have trouble just then.
func TestProp_Founders(t *testing.T) {
	played := judge(t, founderStories, length{full: 500, short: 10})
	played.hasCases(oneIn(2), foundedDatabase)
}

var founderStories = rapid.Custom(func(t *rapid.T) story {
	s := drawCluster(t, []role{quorumRole})
	s.cluster.warmUp = time.Duration(rapid.IntRange(10, 25).Draw(t, "warm-up")) * 5 * time.Second
	s.steps = s.steps[:4]
	for i := range s.steps {
		s.steps[i].wait = min(s.steps[i].wait, 10*time.Second)
	}
	return s
})

// A defect takes one safeguard away, to show that the judge notices.
type defect string

const (
	takesNoTurns   defect = "drains bypass the keeper"
	alwaysFounds   defect = "each machine is a founder"
	stopsWhenAlone defect = "the script stops its command without an answer"
)

func TestClusterOffencesAreNoticed(t *testing.T) {
	for _, c := range []struct {
		defect   defect
		layout   []role
		incident incident
		want     offence
	}{
		{takesNoTurns, []role{quorumRole}, "drain of a group", brokenQuorum},
		{alwaysFounds, []role{headRole, workerRole}, "drain of a group", foundedTwice},
		{stopsWhenAlone, []role{headRole, workerRole}, "deploy", stoppedCommand},
	} {
		t.Run(string(c.defect), func(t *testing.T) {
			var counts []int
			for _, r := range c.layout {
				counts = append(counts, r.counts()[0])
			}
			s := clusterOf(clusterSetting{roles: c.layout}, counts...)
			s.steps = []step{{incident: c.incident, lasts: 45 * time.Minute}}
			require.Empty(t, play(t, s, nil).first)
			s.cluster.defect = c.defect
			require.Positive(t, play(t, s, nil).counts[c.want], c.want)
		})
	}
}

// A role says what the command of a group does. It is also the name of the group.
type role string

const (
	quorumRole role = "quorum" // keeps a database that needs a majority, as etcd does
	headRole   role = "head"   // keeps a database on one machine, and its successor restores that
	workerRole role = "worker" // is healthy while it reaches the quorum or the head
	gangRole   role = "gang"
)

// clusterSetting describes the software on the machines.
type clusterSetting struct {
	roles            []role        // of the groups; the later ones need the first if that keeps a database
	warmUp           time.Duration // some stories begin before the founders do
	checksMajority   bool          // a member of a quorum fails its check while there is no majority
	workersReload    bool          // they have a change command
	ranksExit        bool          // when another rank is gone, as those of MPI do
	passesEarly      bool          // a new member passes its check for some seconds, until it learns what it has to copy
	handsOver        bool          // each member of a quorum has data of its own, and a leave command
	switchesOver     bool          // the quorum is a primary with standbys, and has Switchover
	earlierScript    bool          // the machines run the script of an earlier release until they reboot
	addressesChange  bool          // of a machine with data, at each boot
	keepsBackup      bool          // from the middle of the warm-up
	restoresPrograms bool          // a backup has the programs too
	stopsSlowly      bool          // a working command takes flushTime to stop for a deploy
	reloads          bool          // a deploy keeps the process, whose next controller succeeds the last
	readsConditions  bool          // they are judged, and the operator follows their remedies
	isManaged        bool          // a clusters.Manager runs it, beside the clusters of other customers
	programs         programOrigin
	defect           defect       // or empty
	task             *taskSetting // nil unless the last group is a task
}

var clusterStories = rapid.Custom(func(t *rapid.T) story {
	return drawCluster(t, oneOf(t, []role{quorumRole}, []role{gangRole}, []role{headRole, workerRole}, []role{quorumRole, workerRole},
		[]role{quorumRole}, []role{gangRole, gangRole}, []role{headRole, gangRole}, []role{headRole, quorumRole}))
})

// drawCluster draws short stories, because a keeper looks at its groups every second.
func drawCluster(t *rapid.T, roles []role) story {
	s := story{setting: drawSetting(t), incidents: clusterIncidents}
	s.phonesHome, s.checks = true, true
	s.cluster = &clusterSetting{roles: roles, warmUp: oneOf[time.Duration](t, 10, 0, 40) * time.Minute,
		checksMajority: oneOf(t, true, false), workersReload: oneOf(t, false, true, false), ranksExit: oneOf(t, true, false),
		passesEarly: oneOf(t, false, true), handsOver: oneOf(t, false, true, false)}
	for i, r := range roles {
		g := s.cluster.specOf(r)
		g.Count, g.Rollout.MinReadySeconds = oneOf(t, r.counts()...), oneOf(t, 0, 0, 120)
		if slices.Contains(roles[:i], r) {
			g.GroupID += "2"
		}
		if r == quorumRole && oneOf(t, false, false, false, true, false) {
			g.Count = 1
		}
		if r == gangRole && oneOf(t, false, true) {
			withAlternatives(&g, false)
		}
		s.groups = append(s.groups, g)
	}
	s.drawSteps(t, s.cluster.drawOwnIncidents(t)...)
	s.steps = s.steps[:12]
	for i := range s.steps {
		s.steps[i].wait /= 3
		s.steps[i].lasts = min(s.steps[i].lasts, longestCut)
	}
	return s
}

// hasChangeCommand is false for a quorum that needs another group, so that its members have to restart when that moves.
func (c *clusterSetting) hasChangeCommand(r role) bool {
	return r == quorumRole && c.roles[0] != headRole || r == workerRole && c.workersReload
}

func (c *clusterSetting) commandsOf(r role) members.Commands {
	commands := members.Commands{Command: []string{string(r)}, Health: []string{"check"}}
	if c.hasChangeCommand(r) {
		commands.Change = []string{"change"}
	}
	return commands
}

// specOf returns the group of a role, without its count.
func (c *clusterSetting) specOf(r role) provisioning.NodeGroupSpec {
	g := provisioning.NodeGroupSpec{GroupID: provisioning.NodeGroupID(r), Boot: members.Boot(c.commandsOf(r)),
		Rollout: provisioning.Rollout{HaltAfter: haltAfter}, Health: provisioning.Health{ToleranceSeconds: int(tolerance.Seconds())}}
	switch {
	case r == workerRole:
		g.Rollout.Surge = 1
	case r == headRole && slices.Contains(c.roles, quorumRole):
		g.Rollout.MaxUnavailable = 1 // the keeper fills that in only while it has the group that needs the head
	}
	return g
}

// drawOwnIncidents returns the incidents that a story has in any case, because they concern its software.
func (c *clusterSetting) drawOwnIncidents(t *rapid.T) []incident {
	own := []incident{oneOf(t, slices.Sorted(maps.Keys(powerIncidents))...), "drain of a group", "failure beside a drain"}
	if !slices.Contains(c.roles, quorumRole) {
		return own
	}
	if c.handsOver {
		own = append(own, oneOf[incident](t, "failing hand-overs", "crashing hand-overs"))
	}
	if oneOf(t, false, true) {
		own = append(own, oneOf[incident](t, "shape without the quorum", "program without the quorum"))
	}
	return own
}

// counts returns the sizes that a group may have.
func (r role) counts() []int {
	switch r {
	case quorumRole:
		return []int{3, 5, 3, 4}
	case headRole:
		return []int{1}
	}
	return []int{3, 2, 4}
}

func (r role) keepsData() bool { return r == quorumRole || r == headRole }

// openCluster gives the groups their roles.
func (w *world) openCluster() {
	w.cut.uptime = -time.Hour // a cut may hit the founders
	if w.cluster.readsConditions {
		w.after(assess.Interval, w.watchConditions)
	}
	if w.isManaged() {
		w.openCustomers()
	}
	if w.switchesOver() {
		w.after(writeInterval, w.write)
	}
	if w.cluster.keepsBackup {
		w.after(w.cluster.warmUp/2, func() { w.operator.restoreOld = w.backUp() })
	}
	for i, g := range w.groups {
		if g.role = w.cluster.roles[i]; i > 0 && w.groups[0].role.keepsData() {
			g.needs = w.groups[0]
		}
		if g.role == scaledRole {
			g.needs = w.head()
		}
		g.openBuilds()
		g.handsOver = g.role == quorumRole && w.cluster.handsOver
		if g.role == quorumRole && g.size() == 1 {
			w.verdict.seen[singleDatabase]++
		}
	}
}

// isPlain reports whether the keeper runs the commands of a group without turns or rounds.
func (g *group) isPlain() bool {
	return g.role == headRole || g.role == workerRole || g.omission == lacksMembership
}

func (w *world) newKeeper() *members.Keeper {
	var groups []members.Group
	for _, g := range w.groups {
		if g.omission != omittedWithKeeper {
			groups = append(groups, w.keptGroup(g))
		}
	}
	keeper, err := members.New(groups...)
	require.NoError(w.t, err)
	return keeper
}

func (w *world) keptGroup(g *group) members.Group {
	kept := members.Group{ID: g.spec.GroupID, Sidecar: w.isSidecar(g), Program: w.programOf(g)}
	switch {
	case g.isPlain():
	case g.role == quorumRole:
		kept.Membership, kept.Switchover = members.Quorum, w.cluster.switchesOver
		if g.handsOver {
			kept.Leave = []string{"hand-over"}
		}
	case g.role == gangRole:
		kept.Membership, kept.Count = members.Gang, g.spec.Count
	case g.role == taskRole:
		w.keepTask(&kept)
	}
	if g.needs != nil {
		kept.Needs = []provisioning.NodeGroupID{g.needs.spec.GroupID}
	}
	return kept
}

// writtenShape returns the operator's shape with its slips.
func (w *world) writtenShape() provisioning.ClusterShape {
	shape := w.asOffered(w.operator.shape)
	shape.Groups = slices.DeleteFunc(shape.Groups, func(spec provisioning.NodeGroupSpec) bool {
		how := w.group(spec.GroupID).omission
		return how == omittedFromShape || how == omittedWithKeeper
	})
	if g := w.quorum(); g != nil && g.omission == lacksCount {
		shape.Group(g.spec.GroupID).Count = 0
	} else if g != nil && g.omission == lacksMembership {
		shape.Group(g.spec.GroupID).Rollout.MaxUnavailable = 1 // or the shape would be refused
	}
	return shape
}

// keptShape returns the operator's shape with the settings that a keeper fills in.
func (w *world) keptShape() provisioning.ClusterShape {
	return w.newKeeper().Configure(provisioning.ControllerConfig{Shape: w.writtenShape()}).Shape
}

// keeping is the part of a process that serves a cluster.
type keeping struct {
	members    http.Handler
	lacks      map[*group]bool // its keeper does not know these
	gangSizes  map[*group]int  // in its configuration
	observer   assess.Observer
	conditions assess.Report // of its last look
	taskClient
	waitWatch
}

// withKeeper makes the keeper of a process, and returns the configuration for its controller.
func (p *process) withKeeper(config provisioning.ControllerConfig) provisioning.ControllerConfig {
	w, keeper := p.world, p.world.newKeeper()
	p.keeping = keeping{members: keeper.Handler(p.home.Authenticate), lacks: map[*group]bool{}, gangSizes: map[*group]int{}}
	scaler, isScaled := config.Tenants[provisioning.NodeGroupID(scaledRole)].(tenant)
	if isScaled { // the keeper has to see the scaler itself, and the shape comes by setGroup
		config.Tenants[scaler.group] = scaler.Tenant
	} else {
		config.Shape = w.writtenShape()
	}
	if w.hasTask() {
		config.GroupRetry = map[provisioning.NodeGroupID]provisioning.RetryPolicy{w.taskGroup().spec.GroupID: w.taskPolicy()}
	}
	config = keeper.Configure(config)
	for _, g := range w.groups {
		p.gangSizes[g], p.lacks[g] = g.spec.Count, g.omission == omittedWithKeeper
		if g.role == scaledRole {
			config.Tenants[scaler.group] = scaler
		} else if kept, ok := config.Tenants[g.spec.GroupID]; ok {
			config.Tenants[g.spec.GroupID] = keeperTenant{tenant{kept, g.spec.GroupID, p}}
		}
	}
	return config
}

// keeperTenant is the keeper of one group, as the controller sees it.
type keeperTenant struct{ tenant }

func (t keeperTenant) Unwrap() provisioning.Tenant { return t.Tenant }

// DrainNode notes nothing, because a machine leaves only once the call has gone on to the backend.
func (t keeperTenant) DrainNode(ctx context.Context, req provisioning.DrainNodeRequest) error {
	w := t.caller.world
	if w.cluster.defect == takesNoTurns {
		return nil
	}
	defer w.takeTurn(req.Key.Token())
	ctx, cancel := context.WithCancel(ctx)
	defer cancel()
	defer context.AfterFunc(t.caller.ctx, cancel)() // nobody closes the controller of a killed process
	return t.Tenant.DrainNode(ctx, req)
}

// clusterIncidents hit groups whose machines need each other.
var clusterIncidents = withCommonIncidents(joined(diskIncidents, incidents{
	"takeover":   (*world).freezeLeader,
	"restore":    (*world).restore,
	"lost store": (*world).loseStore,

	"count":            (*world).resizeCluster,
	"count of 0":       func(w *world, s step) bool { return w.erase(cmp.Or(w.quorum(), w.groups[0])) },
	"drain of a group": (*world).retireGroup,
	"shortage":         (*world).beginShortage,

	"image whose command exits": rollOut(quits),
	"command that exits":        onMachine(func(w *world, m *machine, _ step) bool { return w.crashCommand(m) }),
	"command that hangs":        onMachine((*world).hangCommand),
	"failure beside a drain":    onMachine((*world).failBesideDrain),
	"failing change command":    begin(failingChanges),
	"short cut":                 func(w *world, s step) bool { return w.cutFor(s, 20*time.Second+s.lasts/30) },
}))

// diskIncidents put the disks of a quorum at risk.
var diskIncidents = joined(powerIncidents, incidents{
	"failing hand-overs":         troubleHandOvers(failingHandOvers),
	"crashing hand-overs":        troubleHandOvers(crashingHandOvers),
	"shape without the quorum":   omitQuorum(omittedFromShape),
	"program without the quorum": omitQuorum(omittedWithKeeper),
	"member that is given up":    onMachine((*world).giveUp),
})

// loseStore starts the service again with an empty store.
func (w *world) loseStore(step) bool {
	if w.process == nil || w.during(quorumOmitted) && !w.holdsStrays() {
		return false
	}
	w.process.die(restoreTime)
	w.records, w.operator.restored, w.operator.backups = map[string][]byte{}, true, nil
	w.predecessor = nil
	w.noteRestore(0)
	return true
}

// resizeCluster sets another count. That of a gang is in the configuration of the keeper.
func (w *world) resizeCluster(s step) bool {
	g := w.groups[s.pick%len(w.groups)]
	others := slices.DeleteFunc(g.role.counts(), func(n int) bool { return n == g.spec.Count })
	if g.spec.Count <= 1 {
		return false
	}
	if g.role == gangRole {
		w.reconfigure(10 * time.Second)
	}
	g.spec.Count = others[s.pick/2%len(others)]
	w.reshaped(g)
	return true
}

func (w *world) retireGroup(s step) bool { return w.retireAll(w.pickGroup(s), s) }

func (w *world) retireAll(g *group, s step) (retired bool) {
	for _, m := range g.rented {
		if m.health == running && w.retire(m, s) {
			retired = true
		}
	}
	return retired
}

// retireAgain repeats those drains of a group that a kill or a restore may have lost.
func (w *world) retireAgain(g *group) {
	for _, m := range g.rented {
		if m.retired && !m.retireIsStored && m.health == running && !m.draining {
			w.retire(m, step{})
		}
	}
}

// failBesideDrain hangs the command of a machine, and drains another one of its group up to a minute later.
func (w *world) failBesideDrain(m *machine, s step) bool {
	i := slices.IndexFunc(w.machines, func(other *machine) bool { return other != m && other.group == m.group })
	if i < 0 || !w.hangCommand(m, s) {
		return false
	}
	other := w.machines[i]
	w.after(time.Duration(s.pick*7%60)*time.Second, func() {
		if other.health == running && !w.operator.tearsDown {
			w.retire(other, s)
		}
	})
	return true
}

// beginShortage takes the newest machine away, and lowers the quota so that it gets no successor.
func (w *world) beginShortage(s step) bool {
	if len(w.machines) == 0 {
		return false
	}
	w.fail(w.machines[len(w.machines)-1], gone)
	w.quota = len(w.machines)
	return begin(atQuota)(w, s)
}

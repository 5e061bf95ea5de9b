//go:build proof

// This file draws clusters whose operator changes their programs, makes mistakes with that, and corrects them.

package judge

import (
	"errors"
	"maps"
	"slices"
	"strings"
	"testing"
	"time"

	"pgregory.net/rapid"

	"github.com/swactor/provisioning"
	"github.com/swactor/provisioning/members"
)

func TestProp_ProgramsChangeInPlace(t *testing.T) {
	played := judge(t, deployStories, length{full: 1000, short: 8})
	played.hasIncidents(oneIn(1000), clusterIncidents)
	played.hasCases(oneIn(200), slices.Concat(slices.Sorted(maps.Keys(changes)), []incident{failedFetch, refusedCheck, confirmedProgram, olderProgram, killedMachine, slowStop, proxiedStop})...)
	played.hasCases(oneIn(2), deployedProgram, correction, restartInPlace)
	played.noteCases(lostMajority, proxiedLeave)
}

// Each of these reaches a safeguard that matters in few drawn stories. A pick of 1 takes a bad program back, and 4 corrects it.
func TestChangesOfAProgram(t *testing.T) {
	quorum := clusterSetting{roles: []role{quorumRole}, checksMajority: true, programs: bareBoots, restoresPrograms: true}
	head := clusterSetting{roles: []role{headRole, workerRole}, programs: bareBoots, restoresPrograms: true}
	playDrills(t, []drill{
		{
			name: "a restore forgets that a bad program was taken back", story: clusterOf(quorum, 3), shows: []incident{olderProgram},
			steps: []step{{incident: "program that exits at once", pick: 1, lasts: 2 * time.Minute},
				{wait: time.Minute, incident: "restore", lasts: 3 * time.Minute}},
		},
		{
			name: "a restore forgets a bad program", story: clusterOf(head, 1, 1), shows: []incident{confirmedProgram},
			steps: []step{{incident: "restore", lasts: 2 * time.Minute}, {incident: "program that exits at once", pick: 4, lasts: 12 * time.Minute}},
		},
		{
			name: "a correction needs a majority that has the bad program", story: clusterOf(quorum, 3), shows: []incident{correction},
			steps: []step{{incident: "program that never serves", pick: 4, lasts: 6 * time.Minute},
				{wait: time.Minute, incident: "restart together"}, {wait: 2 * time.Minute, incident: "reboot of all"}},
		},
		{
			name: "a restart meets a check that has stopped working and a member that is off", story: clusterOf(quorum, 3), shows: []incident{restartInPlace},
			steps: []step{{incident: "one that is off", lasts: 4 * time.Minute}, {incident: "check that stops working", lasts: 4 * time.Minute}, {incident: "restart"}},
		},
		{
			name: "a bad program meets a check that has stopped working", story: clusterOf(quorum, 3), shows: []incident{correction},
			steps: []step{{incident: "check that stops working", lasts: time.Minute}, {incident: "program that exits at once", pick: 4, lasts: 10 * time.Minute}},
		},
	})
}

// These are counted in verdict.seen.
const (
	deployedProgram  incident = "deploy of a program"
	correction       incident = "correction of a bad program"
	olderProgram     incident = "restore that brings an earlier program back"
	confirmedProgram incident = "program that the operator has to confirm"
)

// A programOrigin says how the groups of a story have come to their programs. It is empty if they have none.
type programOrigin string

const (
	bareBoots     programOrigin = "bare"  // they have had one from the start
	equalBoots    programOrigin = "equal" // the BootSpec has the commands too
	laterPrograms programOrigin = "later" // only the BootSpec has them until the first change
)

func (w *world) hasPrograms() bool { return w.cluster != nil && w.cluster.programs != "" }

// changes concern the program of one group. Each mistake is corrected when its step is over.
var changes = incidents{
	"good program":                     shipCode(noBug),
	"program that exits at once":       shipCode(exitsAtOnce),
	"program that exits after minutes": shipCode(exitsLater),
	"program that never serves":        shipCode(neverServes),
	"program whose setup fails":        shipCode(failsSetup),
	"program that breaks its clients":  shipCode(breaksClients),
	"good hooks":                       shipHooks(hooks{}),
	"broken check":                     shipHooks(hooks{failsCheck: true}),
	"broken change command":            shipHooks(hooks{failsChange: true}),
	"check that stops working":         (*world).spoilCheck,
	"programs for all groups":          (*world).shipToAll,
	"image with a program":             (*world).shipWithImage,
	"restart":                          func(w *world, s step) bool { return w.restartGroup(w.pickGroup(s), false) },
	"restart together":                 func(w *world, s step) bool { return w.restartGroup(w.pickGroup(s), true) },
	"program that cannot be fetched":   func(w *world, s step) bool { return begin(failingFetches)(w, s) && shipCode(noBug)(w, s) },
	"backup from before a program":     func(w *world, s step) bool { return w.restore(s) && shipCode(noBug)(w, s) },
}

var changeIncidents = joined(changes, maps.Clone(clusterIncidents))

// changeStories have few steps that follow each other closely, so that the other trouble meets a change or its correction.
var changeStories = rapid.Custom(func(t *rapid.T) story {
	s := drawCluster(t, oneOf(t, []role{quorumRole}, []role{headRole, workerRole}, []role{gangRole}, []role{quorumRole, workerRole},
		[]role{quorumRole}, []role{headRole, quorumRole}, []role{headRole, gangRole}))
	random := s.generator(1087 + uint64(s.steps[0].pick)<<32 + uint64(s.steps[1].pick)<<40) // rapid prefers the first values of a list
	s.usePrograms(anyOf(random, bareBoots, bareBoots, equalBoots, laterPrograms))
	s.cluster.warmUp = anyOf[time.Duration](random, 1, 4, 4, 6) * time.Minute
	s.cluster.restoresPrograms, s.cluster.addressesChange = random.IntN(3) > 0, random.IntN(4) == 0
	if i := slices.Index(s.cluster.roles, workerRole); i >= 0 {
		s.groups[i].Rollout.MaxUnavailable = anyOf[provisioning.Share](random, 0, 2)
	}

	s.steps = s.steps[:6]
	for i := range s.steps {
		s.steps[i].wait, s.steps[i].lasts = min(s.steps[i].wait, 5*time.Minute), min(s.steps[i].lasts, 15*time.Minute)
	}
	order := random.Perm(len(s.steps))
	for i, some := range []incidents{changes, changes, changeIncidents, clusterIncidents} {
		step := &s.steps[order[i]]
		step.incident, step.pick = anyOf(random, slices.Sorted(maps.Keys(some))...), random.IntN(240)
	}
	s.steps[order[0]].lasts = anyOf[time.Duration](random, 2, 15, 25, 45) * time.Minute // the last outlasts a boot and a trial
	return s
})

func (s *story) usePrograms(origin programOrigin) {
	s.incidents, s.abrupt = changeIncidents, false
	s.cluster.programs = origin
	for i := range s.groups {
		if origin == bareBoots {
			s.groups[i].Boot = members.Boot(members.Commands{})
		}
	}
}

func (g *group) openBuilds() {
	first := build{&code{wantedUntil: forever}, &hooks{}}
	g.builds = builds{codes: []*code{first.code}, hooks: []*hooks{first.hooks}, wanted: first, deployed: first}
}

func (w *world) pickGroup(s step) *group { return w.groups[s.pick%len(w.groups)] }

// ship gives the service another program.
func (w *world) ship(g *group, b build) {
	w.logf("%s is to run %v", g.spec.GroupID, b)
	w.verdict.seen[deployedProgram]++
	if b.code != g.wanted.code {
		g.wanted.code.wantedUntil, b.code.wantedFrom, b.code.wantedUntil = w.now, w.now, forever
	}
	g.wanted, g.deployed = b, b
	w.reconfigure(time.Second)
}

// try ships a build. If it is bad and still wanted at the end of the step, the operator takes it back or corrects it.
func (w *world) try(g *group, b build, s step) bool {
	before := g.wanted
	w.ship(g, b)
	if !b.isSound() {
		w.correctLater(g, before, s)
	}
	return true
}

func (w *world) correctLater(g *group, before build, s step) {
	bad := g.wanted
	begin(badProgram)(w, s)
	w.after(s.lasts, func() {
		switch {
		case g.wanted != bad, w.operator.tearsDown:
		case s.pick/4%2 == 0 && before.isSound():
			w.verdict.seen[correction]++
			w.ship(g, before)
		default:
			w.correct(g)
		}
	})
}

// correct replaces the parts of the wanted program that are bad, and ships it unless the service has it.
func (w *world) correct(g *group) {
	b := g.wanted
	if b.code.bug != noBug {
		b.code = g.newCode(code{hasSetup: b.code.hasSetup})
	}
	if !b.hooks.areSound() {
		b.hooks = g.newHooks(hooks{})
	}
	if b != g.wanted {
		w.verdict.seen[correction]++
	}
	if b != g.deployed {
		w.ship(g, b)
	}
}

func shipCode(b bug) func(*world, step) bool {
	return func(w *world, s step) bool {
		g := w.pickGroup(s)
		if b == breaksClients {
			g = w.groups[0]
		}
		return w.try(g, build{g.newCode(code{bug: b, hasSetup: b == failsSetup || s.pick%3 == 0}), g.wanted.hooks}, s)
	}
}

func shipHooks(h hooks) func(*world, step) bool {
	return func(w *world, s step) bool {
		g := w.pickGroup(s)
		return w.try(g, build{g.wanted.code, g.newHooks(h)}, s)
	}
}

// spoilCheck makes the check of a quorum fail on members that work, as when its certificate expires.
func (w *world) spoilCheck(s step) bool {
	g := w.quorum()
	if g == nil || !slices.ContainsFunc(g.databases, func(db *database) bool { return db.hasPassed }) {
		return false
	}
	g.wanted.hooks.failsCheck, g.wanted.hooks.hasExpired = true, true
	w.correctLater(g, g.wanted, s)
	return true
}

// shipToAll changes all groups in one deploy. The program of the first may be bad.
func (w *world) shipToAll(s step) bool {
	b := []bug{noBug, exitsAtOnce}[s.pick%2]
	for _, g := range w.groups {
		w.try(g, build{g.newCode(code{bug: b}), g.newHooks(hooks{})}, s)
		b = noBug
	}
	return true
}

// shipWithImage changes both at once. The program needs the new image, unless the story changes only the hardware.
func (w *world) shipWithImage(s step) bool {
	g := w.pickGroup(s)
	c := code{bug: []bug{noBug, noBug, exitsAtOnce}[s.pick%3]}
	if w.newImage(g, sound); w.field.isSoftware() {
		c.leastImage = g.image.number
	}
	return w.try(g, build{g.newCode(c), g.wanted.hooks}, s)
}

// restartGroup asks for a restart. The service refuses that while it waits for a confirmation.
func (w *world) restartGroup(g *group, together bool) bool {
	p, restart, askedAt := w.process, members.Restart, w.now
	if !w.serves() || p.lacks[g] || w.programOf(g) == nil {
		return false
	}
	if g.restarts++; together {
		restart, g.together = members.RestartTogether, append(g.together, g.deployed.code)
	}
	p.request(func() error {
		err := restart(p.ctx, p.controller, g.spec.GroupID)
		if err == nil && p.leads() {
			g.restartedAt = max(g.restartedAt, askedAt)
		} else if errors.Is(err, provisioning.ErrInvalidConfig) && w.operator.restored {
			return nil
		}
		return err
	})
	return true
}

// backUpPrograms returns a function that gives the service its present programs again. provisiond takes the files of a
// program from its store, so a restore brings the old ones back.
func (w *world) backUpPrograms() (restore func()) {
	var deployed []build
	for _, g := range w.groups {
		deployed = append(deployed, g.deployed)
	}
	return func() {
		for i, g := range w.groups {
			if w.hasPrograms() && w.cluster.restoresPrograms && g.deployed != deployed[i] {
				w.logf("the service has %v for %s again", deployed[i], g.spec.GroupID)
				w.verdict.seen[olderProgram]++
				g.deployed = deployed[i]
			}
		}
	}
}

// tendProgram makes sure that the service has the right program, and then does only what a call for a person names.
func (w *world) tendProgram(g *group) (hasActed bool) {
	if w.correct(g); w.process == nil {
		return false
	}
	p, id := w.process, g.spec.GroupID
	for _, c := range members.Concerns(p.controller, id) {
		switch w.logf("the operator reads: %s", c.Text); {
		case !c.NeedsPerson:
			continue
		case strings.Contains(c.Text, `confirm it with "provisiond reload `) && w.operator.restored:
			w.verdict.seen[confirmedProgram]++
			p.request(func() error { return members.ConfirmProgram(p.ctx, p.controller, id) })
		case strings.Contains(c.Text, `try again with "provisiond restart `):
			w.restartGroup(g, false)
		case strings.Contains(c.Text, `go on with "provisiond retry `):
			p.request(func() error { return members.Retry(p.ctx, p.controller, id) })
		case strings.Contains(c.Text, "drain this one if it is at fault"):
			w.drainFaulty(g, c.Text)
			w.backport(g)
		default:
			continue
		}
		hasActed = true
	}
	return hasActed
}

// backport corrects a program that needs a new image, once the service has called for that. A member cannot get
// that image if it is the only one, or if the majority or its hand-over needs its command.
func (w *world) backport(g *group) {
	lacksImage := func(m *machine) bool {
		return m.hasDisk() && m.disk.installed == g.wanted.code && m.image.number < g.wanted.code.leastImage
	}
	if g.role == quorumRole && g.count(lacksImage) > 0 {
		w.verdict.seen[correction]++
		c := g.newCode(code{})
		c.leastImage = 0
		w.ship(g, build{c, g.wanted.hooks})
	}
}

// drainFaulty drains the machine that a call names, if no program could work there: its image is bad, or its disk has a
// database of its own beside the one that serves.
func (w *world) drainFaulty(g *group, call string) {
	for _, m := range g.rented {
		isAstray := m.database != nil && !m.database.hasServed && slices.ContainsFunc(g.databases, w.hasMajority)
		isNamed := w.loops(m) && strings.Contains(call, string(m.key.Node))
		if isNamed && (m.image.flaw != sound || isAstray) {
			w.retire(m, step{})
		}
	}
}

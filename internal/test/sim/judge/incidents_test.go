//go:build proof

// This file lists what operators, providers and networks do to a cluster.

package judge

import (
	"maps"
	"slices"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/swactor/provisioning"
	"github.com/swactor/provisioning/pool"
)

type incident string

// incidents are what a story can draw. Each one reports whether it took place.
type incidents map[incident]func(*world, step) bool

// groupIncidents hit groups whose count the operator sets.
var groupIncidents = withCommonIncidents(incidents{
	"restore": (*world).restore,
	"count":   (*world).resize,
	"release": onMachine((*world).release),
})

// poolIncidents hit a job service. Only coincidence_test.go adds a restore, because the pool has to notice it.
var poolIncidents = withCommonIncidents(incidents{
	"image whose agent dies": rollOut(quits),

	"burst":        (*world).burst,
	"resize":       (*world).resizePool,
	"lull":         beginLong(lull),
	"cancel all":   (*world).cancelAll,
	"quota":        (*world).lowerQuota,
	"silent zone":  (*world).silenceZone,
	"short cut":    func(w *world, s step) bool { return w.cutFor(s, 20*time.Second+s.lasts/30) },
	"cut of hours": func(w *world, s step) bool { return w.cutFor(s, time.Hour+2*s.lasts) },
})

func withCommonIncidents(own incidents) incidents { return joined(commonIncidents, own) }

// joined adds the shared incidents to a list of own ones, and returns that list.
func joined(shared, own incidents) incidents {
	maps.Copy(own, shared)
	return own
}

var commonIncidents = incidents{
	"deploy": (*world).deploy,
	"kill":   (*world).kill,

	"good image":             rollOut(sound),
	"invalid image":          rollOut(invalid),
	"refused image":          rollOut(refused),
	"image that never joins": rollOut(neverJoins),
	"image that crashes":     rollOut(crashes),
	"image that freezes":     rollOut(freezes),

	"retire":    onMachine((*world).retire),
	"pause":     begin(paused),
	"pause all": begin(pausedAll),

	"sold out":            begin(soldOut),
	"throttling":          begin(throttling),
	"expired credentials": begin(lockedOut),
	"lost answers":        begin(losingAnswers),
	"store failure":       begin(storeFailing),
	"network cut":         func(w *world, s step) bool { return w.cutFor(s, min(s.lasts, longestCut)) },

	"notice":      onMachine((*world).notice),
	"silent loss": onMachine((*world).loseSilently),
	"dead agent":  onMachine((*world).killAgent),
	"hang":        onMachine(func(w *world, m *machine, _ step) bool { return w.fail(m, hung) }),
}

// A spell is a condition that ends by itself.
type spell int

const (
	paused spell = iota
	pausedAll
	soldOut
	throttling
	lockedOut
	losingAnswers
	storeFailing
	networkCut
	atQuota
	silentZone // creates in zone "a" get no answer
	lull       // no jobs arrive
	slowCalls  // of the job system
	slowProbes
	groupRemoved
	refusingStops
	refusingStarts
	zoneWithoutStarts
	lateSwitches // stops and starts
	losingSwitchAnswers
	failingArms
	failingWakes
	failingChanges // the change commands of a cluster
	failingHandOvers
	crashingHandOvers
	idleHandOvers // the leave command of a primary exits with 0 at once
	quorumOmitted
	failingFetches
	badProgram     // the operator has yet to correct it
	withoutService // no service runs
	outsideOutage  // the commands of workers exit, because something that they use is down
	coincidence    // the last part of a coincidence is still to come
	lateAddresses  // a new machine first pulls its image
	failingEnsure  // each call of Ensure fails, hangs or panics; the next three are for the other hooks
	failingFinalize
	failingDrain
	failingCheck
	lateCreates // those of Ensure
	spells
)

func (w *world) during(s spell) bool { return w.now < w.until[s] }

func begin(what spell) func(*world, step) bool {
	return func(w *world, s step) bool {
		w.until[what] = max(w.until[what], w.now+s.lasts)
		return true
	}
}

// beginLong begins a spell that lasts up to five hours.
func beginLong(what spell) func(*world, step) bool {
	return func(w *world, s step) bool {
		s.lasts *= 3
		return begin(what)(w, s)
	}
}

// onMachine lets an incident hit a machine that runs. Low picks are the most common
// ones, and choose the newest machines.
func onMachine(hit func(*world, *machine, step) bool) func(*world, step) bool {
	return func(w *world, s step) bool {
		if len(w.machines) == 0 {
			return false
		}
		m := w.machines[len(w.machines)-1-s.pick%len(w.machines)]
		return m.health == running && hit(w, m, s)
	}
}

func (w *world) deploy(s step) bool {
	p := w.process
	if p == nil {
		return false
	}
	if w.cluster != nil && w.cluster.reloads {
		p.handOver(min(s.lasts, 8*time.Second))
	} else {
		p.close(s.lasts)
	}
	return true
}

// kill ends the process within its next few records and calls.
func (w *world) kill(s step) bool {
	if w.process == nil {
		return false
	}
	w.process.fuse, w.process.downtime = 1+s.pick%24, s.lasts
	return true
}

// restore takes a backup, and later starts the service from it. That voids the backups
// in between, because their keys may be used again; see docs/promises.md.
func (w *world) restore(s step) bool {
	w.operator.restoredBy = max(w.operator.restoredBy, w.now+s.lasts+time.Second)
	w.after(s.lasts, w.backUp())
	return true
}

// backUp takes a backup, and returns a function that starts the service from it.
func (w *world) backUp() (restore func()) {
	backup, takenAt, restorePrograms := maps.Clone(w.records), w.now, w.backUpPrograms()
	mark, isMarked := w.backupMark, w.marksBackup
	unknown := w.machinesThat(lacking(isOnRecord)) // their slots may take them back before the restore
	w.operator.backups = append(w.operator.backups, takenAt)
	return func() {
		i := slices.Index(w.operator.backups, takenAt)
		if i < 0 || w.operator.tearsDown {
			return
		}
		w.operator.backups = w.operator.backups[:i+1]
		w.logf("the store is back at %v", takenAt)
		if w.process != nil {
			w.process.die(restoreTime)
		}
		w.records, w.operator.restored, w.predecessor = backup, true, nil
		w.backupMark = mark
		restorePrograms()
		for _, m := range unknown {
			m.forgotten = true
		}
		w.noteRestore(takenAt)
		w.isMarkedRestore = isMarked
		w.noteManagerRestore(takenAt)
		w.noteHookRestore()
	}
}

func rollOut(f flaw) func(*world, step) bool {
	return func(w *world, s step) bool {
		g := w.groups[s.pick%len(w.groups)]
		if f != sound && g.lacksFallback {
			return false
		}
		w.newImage(g, f)
		return true
	}
}

func (w *world) resize(s step) bool {
	g := w.groups[s.pick%len(w.groups)]
	g.spec.Count, g.spec.Except = 1+s.pick/2%maxCount, nil
	w.reshaped(g)
	return true
}

func (w *world) release(m *machine, _ step) bool {
	if !m.desired() || m.group.size() == 1 || m.group.successor != nil {
		return false
	}
	require.NoError(w.t, w.operator.shape.Release(m.key.Node))
	w.reshaped(m.group)
	return true
}

func (w *world) retire(m *machine, _ step) bool {
	p := w.process
	if p == nil || m.forgotten || w.during(storeFailing) {
		return false
	}
	m.dismissed, m.retired = true, true
	p.request(func() error {
		err := p.controller.Retire(p.ctx, m.key, "used up")
		m.retireIsStored = m.retireIsStored || err == nil && w.process == p
		return err
	})
	return true
}

// burst submits up to twice as many jobs as the pool has places.
func (w *world) burst(s step) bool {
	for range 2 + s.pick%(2*w.pool.Max*w.pool.places()) {
		w.submit()
	}
	return true
}

// cancelAll cancels the jobs that wait, and sometimes those that run.
func (w *world) cancelAll(s step) (canceled bool) {
	for _, j := range slices.Clone(w.jobs.open) {
		if j.on == nil || s.pick%2 == 0 {
			w.cancel(j)
			canceled = true
		}
	}
	return canceled
}

// resizePool changes Max and Warm. A process that starts later has them in its configuration.
func (w *world) resizePool(s step) bool {
	size := pool.Size{Max: 1 + s.pick%maxCount}
	if size.Max > w.groups[0].spec.Count && (!w.serves() || !w.process.hasClaims) || w.now == w.sizeSetAt {
		return false // the pool might miss it, and then its surge slots would not be where the verdict expects them
	}
	size.Warm = min(s.pick/maxCount%5, size.Max*w.pool.places())
	size.Reserve = min(w.pool.Reserve, size.Max)
	w.logf("the pool is to have %+v", size)
	w.noteResize(size)
	w.pool.Max, w.pool.Warm, w.pool.Reserve = size.Max, size.Warm, size.Reserve
	if p := w.process; p != nil {
		p.resize(size)
	}
	return true
}

func (p *process) resize(size pool.Size) {
	if p.pool != nil {
		p.request(func() error { return p.pool.Resize(size) })
	}
	for _, scaler := range p.scalers {
		p.request(func() error { return scaler.Resize(size) })
	}
}

func (w *world) lowerQuota(s step) bool {
	w.quota = s.pick % w.pool.Max
	return beginLong(atQuota)(w, s)
}

func (w *world) silenceZone(s step) bool {
	return len(w.groups[0].spec.Capacity.Alternatives) > 0 && beginLong(silentZone)(w, s)
}

// cutFor cuts the service off from all nodes or from every second one. Two cuts
// count as one unless the service has run for a while between them.
func (w *world) cutFor(s step, lasts time.Duration) bool {
	if w.during(networkCut) || w.uptime-w.cut.uptime < 10*time.Minute {
		return false
	}
	w.until[networkCut], w.cut.stride = w.now+lasts, 1+s.pick%3/2
	w.cut.beganAt = w.now
	w.cut.beganInUptime = w.uptime
	w.cut.lacksWitness = false
	for _, m := range w.machines {
		if !w.reachable(m) {
			w.noteSilence(m)
		}
	}
	return true
}

// notice announces the end of a machine. The provider repeats it until then.
func (w *world) notice(m *machine, s step) bool {
	if m.endsAt != 0 {
		return false
	}
	m.endsAt, m.dismissed = w.now+s.lasts, true
	w.announce(m)
	w.after(s.lasts, func() { w.fail(m, gone) })
	return true
}

func (w *world) announce(m *machine) {
	if w.phonesHome {
		w.phone(m)
		return
	}
	if w.report(m, provisioning.Observation{Kind: provisioning.LeaseEnds, At: epoch.Add(m.endsAt)}) && m.joined {
		m.announced = true
	}
}

// killAgent ends an agent on a machine that still answers.
func (w *world) killAgent(m *machine, _ step) bool {
	if m.readyAt == 0 {
		return false
	}
	w.noteBadLuck(m)
	w.exit(m, 137)
	return true
}

// loseSilently ends a machine in a way that only the provider's answers show.
func (w *world) loseSilently(m *machine, s step) bool {
	m.unwatched = true
	return w.fail(m, []health{gone, dead}[s.pick/2%2])
}

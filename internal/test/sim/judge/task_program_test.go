//go:build proof

// This file simulates the program of a task. The ranks of a gang wait for each other, work together, and then each has
// some work of its own, such as saving its output. A share works alone.

package judge

import (
	"math/rand/v2"
	"slices"
	"time"
)

// An ending is what a program does when nothing disturbs it.
type ending string

const (
	succeeds        ending = "succeeds"
	failsEverywhere ending = "fails everywhere"
	failsInOneSlot  ending = "fails in one slot"
	failsAtTheEnd   ending = "fails in one slot when the others are done"
	hangsInOneSlot  ending = "hangs in one slot"
	rebootsOneSlot  ending = "crashes the machine of one slot"
	crashesItsHead  ending = "crashes its head"
)

// Each cause of an exit has its own status, so that a result shows which one it has taken.
const (
	statusLostPeer   = 2
	statusBug        = 3
	statusNoHead     = 69
	statusBadMachine = 134
	statusKilled     = 137

	// A result has these without such an exit.
	statusOther    = 1
	statusTimedOut = 124
	statusCanceled = 130
)

const (
	programTick = 2 * time.Second // in which a program notices what has happened to its peers
	forever     = 1000 * time.Hour
)

type program struct {
	ending ending
	slot   int           // that the ending hits, modulo the count
	length time.Duration // of the work; a bug shows after a third of it
	// checkpoints says that all ranks save their state and exit with 0 as soon as one of them gets SIGTERM.
	checkpoints bool
	// blocks says that a rank fails its checks while it waits for a peer that hangs or is lost, and does not see SIGTERM then.
	blocks bool
	// outlivesLeader says that the other ranks only serve their leader, and never exit. Otherwise they fail once it is done.
	outlivesLeader bool
	exitsAlone     bool // when its head is away; otherwise it waits
}

func drawProgram(random *rand.Rand) program {
	p := program{ending: succeeds, slot: random.IntN(12), length: anyOf[time.Duration](random, 20, 180, 360, 360, 720) * time.Second,
		checkpoints: random.IntN(2) == 0, blocks: random.IntN(3) == 0, outlivesLeader: random.IntN(2) == 0, exitsAlone: random.IntN(2) == 0}
	if random.IntN(20) == 0 { // which proves its image, so that a halt of the next version has a fallback
		p.length = 35 * time.Minute
	}
	if random.IntN(3) == 0 {
		p.ending = anyOf(random, failsEverywhere, failsEverywhere, failsInOneSlot, failsAtTheEnd, hangsInOneSlot, rebootsOneSlot)
	}
	return p
}

func anyOf[T any](random *rand.Rand, values ...T) T { return values[random.IntN(len(values))] }

// A taskTry is one round of a gang, or one start of a share.
type taskTry struct {
	run       *taskRun
	round     string
	parts     []*part // in the order of their starts
	isThrough bool    // the ranks no longer need each other
}

// A part is what one command does in a try.
type part struct {
	try     *taskTry
	machine *machine
	command *command

	worked    time.Duration
	needs     time.Duration // the joint work and its own
	isBlocked bool
	signalled bool // by SIGTERM
	isDone    bool // it has done all its work, and has exited with 0
	partStanding
}

// taskSoftware is what a machine of a task has besides its command.
type taskSoftware struct {
	part  *part // the last one, or nil
	isBad bool  // each command crashes on it
}

func (w *world) spoilMachine(m *machine, _ step) bool {
	m.isBad = m.group.role == taskRole
	return m.isBad
}

// deafenSidecar lets the command of a sidecar ignore SIGTERM.
func (w *world) deafenSidecar(step) bool {
	i := slices.IndexFunc(w.machines, func(m *machine) bool { return w.isSidecar(m.group) && m.command != nil })
	if i >= 0 {
		w.machines[i].command.isDeaf = true
	}
	return i >= 0
}

// startProgram is called for each command of a task.
func (w *world) startProgram(m *machine) {
	run := w.runOf(m.image)
	w.judgeTaskStart(m, run)
	p := &part{try: w.joinTry(m, run), machine: m, command: m.command, needs: run.program.length + m.between(0, 90*time.Second)}
	p.try.parts, m.part = append(p.try.parts, p), p
	p.headStops = stopsOf(p.command.servers)
	var tick func()
	tick = func() {
		if w.partRuns(p) && !w.over {
			w.attendPart(p)
			w.after(programTick, tick)
		}
	}
	w.after(time.Duration(m.random.IntN(2000))*time.Millisecond, tick)
}

// joinTry returns the try in which the other ranks wait for a machine, or a new one.
func (w *world) joinTry(m *machine, run *taskRun) *taskTry {
	for _, t := range run.tries {
		if w.cluster.task.isGang && t.round == string(m.model.Round) && t.partOf(m.index) == nil {
			return t
		}
	}
	run.tries = append(run.tries, &taskTry{run: run, round: string(m.model.Round)})
	return run.tries[len(run.tries)-1]
}

func (t *taskTry) partOf(slot int) *part {
	if i := slices.IndexFunc(t.parts, func(p *part) bool { return p.machine.index == slot }); i >= 0 {
		return t.parts[i]
	}
	return nil
}

func (t *taskTry) has(is func(*part) bool) bool { return slices.ContainsFunc(t.parts, is) }

func (w *world) partRuns(p *part) bool {
	return p.machine.command == p.command && w.commandExists(p.machine)
}

// attendPart lets a program do its next step.
func (w *world) attendPart(p *part) {
	m, t, program := p.machine, p.try, p.try.run.program
	isHit := m.index == program.slot%t.run.count
	showsBug := w.now-p.command.startedAt >= program.length/3
	lacksHead := m.group.needs != nil && !slices.ContainsFunc(p.command.servers, w.passesCheck)
	switch p.isBlocked = false; {
	case !w.commandRuns(m):
	case m.isBad && w.now-p.command.startedAt >= 10*time.Second:
		w.exitCommand(m, statusBadMachine)
	case showsBug && (program.ending == failsEverywhere || program.ending == failsInOneSlot && isHit):
		w.exitCommand(m, statusBug)
	case showsBug && program.ending == hangsInOneSlot && isHit:
		w.hangCommand(m, step{lasts: forever})
	case showsBug && program.ending == rebootsOneSlot && isHit:
		w.reboot(m, step{})
	case showsBug && program.ending == crashesItsHead && isHit:
		if slices.ContainsFunc(p.command.servers, w.crashCommand) {
			w.verdict.seen[crashedHead]++
		}
		w.exitCommand(m, statusBug)
	case lacksHead && program.exitsAlone:
		w.exitCommand(m, statusNoHead)
	case w.cluster.task.isGang && !t.isThrough:
		w.workTogether(p, lacksHead)
	case w.cluster.task.isGang && w.cluster.task.hasLeader && m.index > 0:
		if !program.outlivesLeader && !w.partRuns(t.partOf(0)) {
			w.exitCommand(m, statusLostPeer)
		}
	case lacksHead:
	case p.worked < p.needs:
		p.worked += programTick
	case program.ending == failsAtTheEnd && isHit:
		w.exitCommand(m, statusBug)
	default:
		p.isDone = true
		w.exitCommand(m, 0)
	}
}

// workTogether is the step of a rank that needs all the others.
func (w *world) workTogether(p *part, lacksHead bool) {
	t, program := p.try, p.try.run.program
	isSaving := func(peer *part) bool { return peer.signalled || peer.command.hasExited && peer.command.status == 0 }
	isLost := t.has(func(peer *part) bool { return !w.partRuns(peer) })
	hangs := t.has(func(peer *part) bool { return w.now < peer.command.hungUntil || peer.machine.failsToJoin })
	canSave := !hangs && !t.has(func(peer *part) bool { return !w.partRuns(peer) && !isSaving(peer) })
	switch {
	case program.checkpoints && t.has(isSaving) && canSave:
		w.verdict.seen[checkpointExit]++
		w.exitCommand(p.machine, 0)
	case isLost && w.cluster.ranksExit:
		w.exitCommand(p.machine, statusLostPeer)
	case isLost, hangs:
		p.isBlocked = program.blocks
	case len(t.parts) == t.run.count && !lacksHead:
		p.worked += programTick
		t.isThrough = !t.has(func(peer *part) bool { return peer.worked < program.length })
	}
}

// isBlocked reports whether the command of a machine waits for a peer, and answers nothing meanwhile.
func (m *machine) isBlocked() bool {
	return m.part != nil && m.part.command == m.command && m.part.isBlocked
}

// This file finds the rank whose fault has ended a round (M15). When one rank crashes, its peers fail a moment later, so the
// fact that a rank has failed says little. What counts is which one failed first, or differently from the others.
//
// NoteFault records the fault of each rank as its reports arrive. Once no rank runs, JudgeRound collects those faults
// (faultyIn), picks a suspect (suspectOf), and counts the failure against it (blame.go).

package gang

import (
	"cmp"
	"slices"
	"time"

	"github.com/swactor/provisioning/members/internal/group"
	"github.com/swactor/provisioning/members/internal/machine"
)

const (
	// Two faults that are this close count as simultaneous.
	timedTie   = 50 * time.Millisecond                // if both machines have said when their commands exited
	untimedTie = machine.ReportInterval + time.Second // if only their reports are known

	// Faults count as the program's once more than one rank in so many has been blamed; see limitSuspects.
	ranksPerSuspect          = 2
	ranksPerSuspectIfAllFail = 8

	// wornTime is how long the rounds may fail before all machines go. Their disks may be full.
	wornTime = 6 * time.Hour
)

// NoteFault records the exit or the hang that the last report of a rank shows, if any.
func (g *Gang) NoteFault(m *machine.Machine) {
	m.Tries.NoteReport(&m.Report, false, g.job.HasExcuse(m), g.Now)
	if m.Fault().Kind == machine.NoFault {
		g.noteHang(m)
	}
}

// noteHang notes a rank that has failed its checks for too long, or until its round has ended for another reason.
//
// The controller alone would not end a hang. The other ranks wait for the rank that hangs, and so fail their checks
// too, which the controller takes for an outage.
func (g *Gang) noteHang(m *machine.Machine) {
	if !m.Tries.Failing().Runs || !m.Health.IsFailing() || m.Command.Stops() {
		return
	}
	kind := machine.FaultHang
	limit := g.Tolerance
	if m.Tries.PassedIn() != m.Report.Round {
		// The rank has passed no check in this round. It gets as long as its boot had, or a program that loads for long
		// could never begin.
		kind = machine.FaultStall
		limit = max(limit, g.BootTimeout, group.LeastCatchUpTime)
	}
	hasLimit := m.Report.Served && (kind == machine.FaultHang || g.BootTimeout >= 0)
	overdue := hasLimit && m.Tries.Failing().HasRun(limit, g.Now)
	if overdue || !g.RoundLives() {
		m.Tries.NoteFault(machine.Fault{Kind: kind, Round: m.Report.Round, At: m.Tries.Failing().StartAt, SeenAt: g.Now, Overdue: overdue})
		m.Tries.ForgiveIf(g.job.HasExcuse(m))
	}
}

// JudgeRound gives the last round its verdict, once all ranks have reported that they no longer run. m is one of them.
//
// The peers of a machine that is taken away exit with errors too. But that machine never reports so, and its successor
// changes the layout, so no fault belongs to the last round by then.
func (g *Gang) JudgeRound(m *machine.Machine) {
	if m.Command.Runs() {
		return
	}
	last, lives := g.LastRound()
	mayRun := func(rank *machine.Machine) bool {
		return rank.Command.Runs() || rank.Report.Unsent || rank.Command.HasOffer()
	}
	isOver := !lives && !slices.ContainsFunc(g.Machines, mayRun) && g.WhyIncomplete() == ""
	if !isOver || last == g.streak.judged || g.job.AwaitsVerdict(m) {
		return
	}
	g.streak.judged = last
	g.streak.unexplained = false
	faulty := g.faultyIn(last)
	if len(faulty) == 0 {
		isExcused := func(rank *machine.Machine) bool {
			return rank.Fault().Round == last && rank.Fault().IsForgiven() && rank.Fault().IsFailure()
		}
		if i := slices.IndexFunc(g.Machines, isExcused); i >= 0 {
			g.job.CountExcused(g.Machines[i])
		}
		return
	}
	suspect := suspectOf(faulty)
	first := cmp.Or(suspect, faulty[0])
	g.CountFault(first) // This may begin a new streak, so it comes before any change to the faults.
	for _, rank := range g.Machines {
		if rank.Report.Round != last { // the round has failed without it
			delete(g.streak.faults, rank)
		}
	}
	if suspect != nil && g.job.MayBeBlamed(suspect, len(faulty)) {
		g.limitSuspects(suspect, len(faulty))
		g.CountAgainst(suspect)
	}
	g.job.CountFailure(first) // This comes last, because blameProgram has to see whether the suspect is being replaced.
}

// faultyIn returns the ranks that may have made a round fail, in the order of their faults. There are none if a reboot or
// a needed group explains the end of the round, or if it was stopped while some checks happened to fail.
func (g *Gang) faultyIn(r machine.Round) (faulty []*machine.Machine) {
	var hasCause, stalled bool
	for _, m := range g.Machines {
		f := m.Fault()
		switch {
		case m.Report.Cause == machine.CauseReboot && m.Report.Round == r, f.Round == r && f.IsForgiven():
			return nil
		case f.Round != r, f.Kind == machine.NoFault, g.IsFinite && !f.IsFailure():
			continue
		}
		faulty = append(faulty, m)
		hasCause = hasCause || f.Kind == machine.FaultExit || f.Overdue
		stalled = stalled || f.Kind == machine.FaultStall && f.Overdue
	}
	if !hasCause {
		return nil
	}
	if !stalled { // ranks that were still starting have failed their checks for longest, and are innocent
		faulty = slices.DeleteFunc(faulty, func(m *machine.Machine) bool { return m.Fault().Kind == machine.FaultStall })
	}
	slices.SortStableFunc(faulty, func(a, b *machine.Machine) int { return cmp.Compare(a.Fault().At, b.Fault().At) })
	return faulty
}

// suspectOf returns the rank whose fault has caused the others, or nil if none stands out. faulty must be in the order of the
// faults, and must not be empty.
func suspectOf(faulty []*machine.Machine) *machine.Machine {
	first := faulty[0]
	tie := timedTie
	if slices.ContainsFunc(faulty, func(m *machine.Machine) bool { return !m.Fault().Timed }) {
		tie = untimedTie
	}
	isLater := func(m *machine.Machine) bool { return m.Fault().At.Since(first.Fault().At) > tie }
	early := slices.DeleteFunc(slices.Clone(faulty), isLater)
	odd := oddOneOf(faulty)
	switch {
	case first.Fault().Kind == machine.FaultStall && len(faulty) > 1: // it has merely started first
		return nil
	case len(early) == 1:
		return first
	case slices.Contains(early, odd):
		return odd
	case first.Fault().Kind == machine.FaultExit && !first.Fault().Timed: // a guess, which the next rounds test
		return first
	}
	return nil
}

// oddOneOf returns the one rank that has failed differently from all others, or nil. For example, a rank is killed with
// status 137, and its three peers exit with 1.
func oddOneOf(faulty []*machine.Machine) *machine.Machine {
	type symptom struct {
		kind   machine.FaultKind
		status int
	}
	ranks := make(map[symptom]int)
	for _, m := range faulty {
		ranks[symptom{m.Fault().Kind, m.Fault().Status}]++
	}
	for _, m := range faulty {
		if len(faulty) > 2 && len(ranks) == 2 && ranks[symptom{m.Fault().Kind, m.Fault().Status}] == 1 {
			return m
		}
	}
	return nil
}

// limitSuspects forgets the faults of all other ranks once too many have been blamed. Bad machines are rare, so faults that wander
// from rank to rank are the program's. That is likelier still if all ranks fail, and only their order sets one apart.
func (g *Gang) limitSuspects(suspect *machine.Machine, faulty int) {
	limit := max(1, g.Count/ranksPerSuspect)
	if faulty == g.Count {
		limit = max(1, g.Count/ranksPerSuspectIfAllFail)
	}
	isSuspectOrUnblamed := func(m *machine.Machine) bool { return m == suspect || g.streak.faults[m] == 0 }
	others := slices.DeleteFunc(slices.Clone(g.Machines), isSuspectOrUnblamed)
	if len(others) >= limit {
		for _, m := range others {
			delete(g.streak.faults, m)
		}
	}
}

// startsLater reports whether a rank that has been blamed still has to let the others begin a round. A program that fails
// everywhere after the same time then fails first on another machine, while a bad machine stays the first.
func (g *Gang) startsLater(m *machine.Machine, next machine.Round) bool {
	s := &g.streak
	goesFirst := func(other *machine.Machine) bool {
		return other.Scripted && s.faults[other] == 0 && other.Report.Round != next
	}
	isSuspect := s.faults[m] > 0 && g.Now.Since(s.lastAt) <= machine.ExitWindow
	return isSuspect && m.Report.Round != next && slices.ContainsFunc(g.Machines, goesFirst)
}

// blameProgram puts a failed round of a gang that is no task down to its program, unless a machine stands out. The machines
// then stay, with two exceptions:
//
//   - Those whose rollout can still halt go after MaxExits failures or one hang, because only failed machines halt the
//     rollout of a bad image.
//   - All go after wornTime, because new machines cure full disks.
func (g *Gang) blameProgram(first *machine.Machine) {
	s := &g.streak
	if slices.ContainsFunc(g.Machines, (*machine.Machine).MustBeReplaced) || s.faults[first] > 1 && !s.hasReplaced(first) {
		return
	}
	s.unexplained = s.failures > machine.MaxExits && first.Fault().IsFailure()
	isBadSpec := s.failures >= machine.MaxExits || first.Fault().Overdue
	isWorn := s.unexplained && g.Now.Since(s.beganAt) >= wornTime
	for _, m := range g.Machines {
		if isBadSpec && m.NewSpec || isWorn {
			g.orderReplacement(m, "the rounds of its gang fail again and again; last, "+s.cause)
		}
	}
	if isWorn {
		s.end()
	}
}

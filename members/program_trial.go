// This file judges whether a program works (M20). It is pure.
//
// A command that fails after a change would fail on a new machine too. So a change puts its group on trial, together with
// the groups that need it. Exits and failed checks then call a person, and cost no machine.

package members

import (
	"maps"
	"slices"
	"time"

	programs "github.com/swactor/provisioning/internal/program"
)

// trackRecord is how a machine has fared with its present program, as far as this process has seen.
type trackRecord struct {
	crashes   int       // the exits since it first passed a check with its release, or else since it got that
	hasPassed bool      // a check, with its release
	changedAt instant   // when it last got another release or check
	unwell    stopwatch // it reports, and its command runs without a good check
	oldCheck  stopwatch // it is healthy and has the wanted program, whose own check has not passed yet
}

// noteTrack follows a report. before is the report that it has replaced, and wasSilent says that this is too old to count.
func (v *view) noteTrack(m *machine, before *report, wasSilent bool) {
	if m.release != before.release {
		m.trackRecord = trackRecord{}
	}
	if m.release != before.release || m.checkOf != before.checkOf {
		m.changedAt = v.now
	}
	switch passes := m.passes(v.now); {
	case passes && (!m.hasPassed || m.wellAt.since(m.wellSince) >= patience):
		m.crashes, m.hasPassed = 0, true
	case m.exits <= before.exits, v.needIsDown:
	case before.started:
		m.crashes++
	case !m.running: // a new process cannot tell how old these exits are, so one more has to follow before a verdict
		m.crashes = min(m.exits, maxExits-1)
	}
	if !m.lingers {
		m.wasUnwell = !m.passes(v.now)
	}
	if wasSilent || m.setsUp != before.setsUp {
		m.unwell = stopwatch{}
	}
	shouldPass := m.running && !m.lingers && !v.needIsDown
	m.unwell.set(shouldPass && !m.passes(v.now), v.now)
}

// hasTrial reports whether the group is on trial. A task has M14 and M15 instead, and a program in the spec has the halt of its rollout.
func (v *view) hasTrial() bool {
	return v.Task == nil && (v.triesUsers() || v.changesInPlace() && v.program.Trial == programs.FirstTrial)
}

func (v *view) changesInPlace() bool { return v.own != nil && !v.Program.ReplacesMachines }

// triesUsers reports whether the groups that need this one are on trial. A store that has forgotten a program has also
// forgotten its trial.
func (v *view) triesUsers() bool {
	hasChanged := v.program.Trial == programs.ChangedTrial || v.hasUnknownProgram()
	return v.needIsTried || v.changesInPlace() && hasChanged
}

// isOnTrial leaves out a machine that does not come up with a new image, because only failed machines halt a rollout.
func (v *view) isOnTrial(m *machine) bool {
	if !v.hasTrial() || !m.started || !m.reports(v.now) {
		return false
	}
	hasNewImage := len(v.program.Good) > 0 && v.program.Good[m.platform] == ""
	return m.served || !hasNewImage
}

// isExcusedByTrial lets a single failed check pass as at any other time, since an excuse takes a machine out of the lists.
func (v *view) isExcusedByTrial(m *machine) bool {
	isUp := m.wasReady && !m.unproven && !m.isFailing()
	return !isUp && m.health != passed && v.isOnTrial(m)
}

// hasFailed reports whether a machine would be replaced by now, but for the trial.
func (v *view) hasFailed(m *machine) bool {
	if !v.isOnTrial(m) {
		return false
	}
	return m.crashes >= maxExits || m.unwell.hasRun(v.patienceWith(m), v.now) && !v.mayCure(m)
}

// mostHaveWorked reports whether most machines have been healthy for as long as M5 counts exits. The faults of the others
// are then their own, and do not prolong the trial of a needed group.
func (v *view) mostHaveWorked() bool {
	working := 0
	for _, m := range v.machines {
		if m.passes(v.now) && m.wellAt.since(m.wellSince) >= exitWindow {
			working++
		}
	}
	return working > len(v.machines)/2
}

// patienceWith gives a first start and a setup as much time as a boot has.
func (v *view) patienceWith(m *machine) time.Duration {
	switch {
	case m.served && !m.setsUp:
		return v.tolerance
	case v.bootTimeout > 0:
		return v.bootTimeout
	}
	return leastCatchUpTime
}

// mayCure reports whether a machine still has the restart of [Group.RestartUnhealthy]. A worker often needs it after its head has restarted.
func (v *view) mayCure(m *machine) bool {
	return v.RestartUnhealthy && m.served && m.remedy != remedySpent
}

// programCount counts the machines that a change in place is for, except for those that have yet to start.
type programCount struct {
	all     int
	lagging int // they have another release or other hooks
	failed  int // with the wanted release

	// These have all of the wanted program, and are healthy: now, for steadyAfter, and for exitWindow.
	passing, steady, proven int
}

func (v *view) countPrograms() (c programCount) {
	for _, m := range v.machines {
		mayHaveStarted := !m.isNew() || !m.heard && m.wasReady
		if !v.rolls(m) || !mayHaveStarted {
			continue
		}
		c.all++
		hasWanted, passes := v.hasWanted(m), m.passes(v.now)
		lacksOnlyCheck := hasWanted && !v.lacksProgram(m) && !v.hasWantedHooks(m)
		m.oldCheck.set(passes && lacksOnlyCheck, v.now)
		switch {
		case !m.heard:
		case hasWanted && !v.lacksProgram(m) && v.hasFailed(m):
			c.failed++
		case !hasWanted, m.served && !v.hasWantedHooks(m):
			c.lagging++
		case passes:
			c.passing++
			if v.whyUnsteady(m, false) == "" {
				c.steady++
			}
			if m.wellAt.since(max(m.wellSince, m.changedAt)) >= exitWindow {
				c.proven++
			}
		}
	}
	return c
}

// judgeProgram notes in the memo whether the wanted program has worked or failed, and ends its trial.
func (v *view) judgeProgram() {
	p, c := &v.program, v.countPrograms()
	if v.lags = c.lagging > 0; v.lags && p.Trial != programs.ChangedTrial { // the machines have run before the group had a program
		v.beginChange()
	}
	isForgiven := c.steady > 0 || c.all == 0
	p.Failed = c.failed > 0 || p.Failed && !isForgiven
	isEverywhere := c.steady == c.all && c.all > 0
	if isEverywhere || p.Trial == programs.FirstTrial && c.passing > 0 {
		v.noteGood()
	}
	if isEverywhere || len(v.machines) == 0 {
		p.Rolling, p.Together = false, false
	}
	// If most machines work for as long as M5 counts exits, the faults of the others are their own.
	isProven := c.proven > c.all/2 && !v.lags && !v.userFails
	if isProven || p.Trial == programs.FirstTrial && c.steady > 0 {
		p.Trial = programs.NoTrial
	}
}

func (v *view) noteGood() {
	if v.program.Good == nil {
		v.program.Good = make(map[programs.Platform]string)
	}
	for _, platform := range v.platforms {
		v.program.Good[platform] = v.own.digest
	}
}

// hasOnlyWanted reports whether all machines have the desired spec and the wanted program, so that none can report another.
func (v *view) hasOnlyWanted() bool {
	differs := func(m *machine) bool { return !m.fits || !v.hasWanted(m) || v.lacksProgram(m) }
	return len(v.machines) > 0 && len(v.orphans)+len(v.unlocated) == 0 && !slices.ContainsFunc(v.machines, differs)
}

// forgetPrograms lets go of all that no machine can get any more. mayFallBack says that a halt may still bring an earlier spec back.
func (v *view) forgetPrograms(mayFallBack bool) {
	p := &v.program
	maps.DeleteFunc(p.Good, func(on programs.Platform, _ string) bool { return !mayFallBack && !slices.Contains(v.platforms, on) })
	p.Known = slices.DeleteFunc(p.Known, func(digest string) bool {
		for _, good := range p.Good {
			if kept := v.programs[good]; kept != nil && (digest == good || digest == kept.runDigest) {
				return false
			}
		}
		return !v.isOwn(digest)
	})
}

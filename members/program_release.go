// This file says which program a machine runs, and which it gets (M20). It is pure, like program_roll.go and
// program_trial.go: program_tenant.go feeds them, and stores their memo.

package members

import (
	"cmp"
	"fmt"
	"slices"
	"strconv"
	"strings"

	programs "github.com/swactor/provisioning/internal/program"
)

// release is what a command is started as. A machine restarts whenever it is to have another one.
type release struct {
	runDigest string
	number    int64 // of the last Restart, or the time at which the run of a task began
}

func (r release) String() string {
	if r.runDigest == "" {
		return ""
	}
	return fmt.Sprintf("%s.%d", r.runDigest, r.number)
}

// word returns a release as a machine gets and reports it, with the [programs.Memo.Revision] under which it was given out.
func (r release) word(revision int64) string {
	if revision == 0 {
		return r.String()
	}
	return fmt.Sprintf("%v.%d", r, revision)
}

// parseRelease reads the result of word.
func parseRelease(text string) (r release, revision int64, err error) {
	if text == "" {
		return release{}, 0, nil
	}
	digest, numbers, _ := strings.Cut(text, ".")
	first, second, _ := strings.Cut(numbers, ".")
	n, errFirst := strconv.ParseUint(first, 10, 53)
	m, errSecond := strconv.ParseUint(cmp.Or(second, "0"), 10, 53)
	return release{digest, int64(n)}, int64(m), cmp.Or(errFirst, errSecond)
}

// programFacts is what this process knows about the programs of a group.
type programFacts struct {
	program programs.Memo
	// storedProgram is the memo that the store is known to have. A machine gets only a release of this one.
	storedProgram  programs.Memo
	programs       map[string]*packed  // that machines may fetch, by their digests
	platforms      []programs.Platform // of the desired spec
	resumesRollout bool                // an earlier keeper has begun a change
	budget         int                 // how many machines may be down at once

	// These are from the last look.
	forgotten     []string // the tokens of the machines that no slot remembers
	holdUp        string   // why no batch begins
	lags          bool     // a machine lacks the wanted command or hooks
	oldRuns       bool     // a machine of the batch still runs its last release
	bootWorks     bool     // a machine is healthy with the command of its BootSpec
	hasWitness    bool     // a machine has had the chance to report a program that the store does not know
	someFail      bool     // see hasFailed
	drainsWorkers bool     // the next batch waits for the workers of scalers (M19)
	neighbors
}

// neighbors is what the programs of other groups mean for this one.
type neighbors struct {
	changingNeed string // why a needed group is not steady on its wanted program, or ""
	needIsTried  bool   // a needed group is in the trial of a change
	userFails    bool   // a machine of a group that needs this one has failed in that trial
}

// footing is what the spec of a machine means for its program.
type footing struct {
	platform programs.Platform
	pinned   string // the program that its spec names; see Program.ReplacesMachines
	bare     bool   // its BootSpec has no command
	bootRuns bool   // its BootSpec has the wanted command
	bootIs   bool   // and the wanted hooks
	fits     bool   // the desired spec has its platform
}

// awaitsProgram reports whether the store has yet to get the program of this keeper.
func (v *view) awaitsProgram() bool { return v.own != nil && v.storedProgram.Wanted != v.own.digest }

// hasUnknownProgram reports whether a machine has reported a program that may be later than all that the store has.
func (v *view) hasUnknownProgram() bool { return len(v.program.Unknown) > 0 }

// deliversProgram reports whether machines may get a program now.
func (v *view) deliversProgram() bool {
	return v.own != nil && !v.awaitsProgram() && !v.hasUnknownProgram()
}

// isChanging reports whether the group has yet to be steady on its wanted program.
func (v *view) isChanging() bool {
	return v.own != nil && (!v.deliversProgram() || v.program.Rolling || v.lags)
}

func (v *view) releaseOf(p *packed) release {
	if v.Task != nil {
		return release{p.runDigest, v.task.Began.UnixMilli()}
	}
	return release{p.runDigest, v.storedProgram.Restarts}
}

// startedWith returns the release of the last start. It is zero for the command of a BootSpec, unless that is the wanted command.
func (v *view) startedWith(m *machine) release {
	if m.runsBoot() && m.bootRuns {
		return release{runDigest: v.own.runDigest}
	}
	return m.report.release
}

func (m *machine) runsBoot() bool { return m.started && !m.bare && m.release == release{} }

// isNew reports whether a machine has nothing that it could start again.
func (m *machine) isNew() bool { return m.release == release{} && !m.runsBoot() }

func (v *view) hasWanted(m *machine) bool { return v.startedWith(m) == v.releaseOf(v.own) }

// hasWantedHooks also needs the wanted health check to have passed on the machine.
func (v *view) hasWantedHooks(m *machine) bool {
	keepsThoseOfBoot := m.bootIs && m.checkOf == "" && (m.hooksOf == "" || m.hooksOf == v.own.digest)
	return keepsThoseOfBoot || m.hooksOf == v.own.digest && m.checkOf == v.own.digest
}

// applyHooks lets the hooks of a program count in place of those in the BootSpec.
func (v *view) applyHooks(m *machine) {
	if p := v.programs[m.hooksOf]; m.hooksOf != "" {
		m.changes = p != nil && len(p.Change) > 0
	}
	if p := cmp.Or(v.programs[m.checkOf], v.own); p != nil {
		m.repeatsNoCheck = len(p.Health) == 0 || p.CheckOnce
	}
}

// rolls reports whether a change in place is for a machine. A machine with an old image keeps its command until it is
// replaced, because the new program may need the new image.
func (v *view) rolls(m *machine) bool {
	return m.scripted && m.fits && (!m.leaves() || v.isHeld(&m.node))
}

// isBehind reports whether a machine has yet to restart. That of a task does so only for a new run.
func (v *view) isBehind(m *machine) bool {
	if v.Task != nil {
		return v.isOfLastRun(m)
	}
	return (v.rolls(m) || v.needsRescue(m)) && !m.isNew() && !v.hasWanted(m)
}

// needsRescue reports whether a member of a quorum is down with a program that has never been good on its image. It gets the
// correction even if that image is old, because it may have to vote or to hand over before it can be replaced.
func (v *view) needsRescue(m *machine) bool {
	if v.Membership != Quorum || m.pinned != "" || m.leaves() && !v.isHeld(&m.node) {
		return false
	}
	isDown := v.isSick(m) || m.crashes > 1 || m.isUnderWay()
	return isDown && m.served && v.hasDoubtfulCommand(m)
}

// programFor returns the program whose hooks a machine is to have, or nil if it does without. A new machine also starts with
// that program. So it gets the last good one if the wanted one has failed, and a bad program never hinders a repair.
func (v *view) programFor(m *machine) *packed {
	needsGood := m.isNew() && (!m.fits || v.storedProgram.Failed && !v.hasRounds())
	switch good := v.programs[v.storedProgram.Good[m.platform]]; {
	case m.pinned != "":
		return v.programs[m.pinned]
	case needsGood && good != nil:
		return good
	case m.bare:
	case needsGood && v.bootWorks, !m.fits && v.Membership != Quorum:
		return nil
	}
	return v.own
}

// awaitsFirstProgram reports whether a machine could not start even if it were allowed to.
func (v *view) awaitsFirstProgram(m *machine) bool {
	hasNone := m.takesPrograms && m.isNew() && m.hooksOf == ""
	return hasNone && v.own != nil && v.programFor(m) != nil
}

// orderProgram adds the program to a decision, and stops or holds a command for it.
func (v *view) orderProgram(m *machine, d *decision) {
	if v.own == nil || !m.takesPrograms {
		return
	}
	switches := m.isNew() || v.isOfLastRun(m) || v.mayRestartNow(m)
	if why := v.whyNoProgram(m); why != "" {
		if switches && !m.running {
			d.hold(why)
		}
		return
	}
	p := v.programFor(m)
	if p == nil {
		return
	}
	switch d.program, d.revision = p.digest, v.storedProgram.Revision; {
	case !switches:
	case m.hooksOf != p.digest && m.bare && m.isNew(): // it cannot start, and the time of its boot has to run
	case m.hooksOf != p.digest:
		d.hold("")
	case m.running:
		d.order, d.release = orderStop, v.releaseOf(p)
		d.why = "the command starts again with the program " + d.release.String()
	default:
		d.release = v.releaseOf(p)
		if v.oldRuns && v.restartsTogether() {
			d.hold("the other commands of the group have to stop first")
		}
	}
}

// whyNoProgram says why a machine gets no program now, or returns "".
func (v *view) whyNoProgram(m *machine) string {
	switch {
	case v.hasUnknownProgram():
		return "a machine of its group has a program that the store does not know"
	case v.awaitsProgram(), v.Task != nil && !v.isTaskStored():
		return "its program is being stored"
	case m.isNew() && !v.hasWitness:
		return notListened
	}
	return ""
}

// maxUnknown keeps the memo small, whatever the machines report.
const maxUnknown = 16

// notePrograms takes a report of any machine of the group, also of a machine that the store has forgotten.
func (v *view) notePrograms(r *report) {
	if v.own == nil {
		return
	}
	p := &v.program
	if r.revision > p.Revision { // the store may know its program, but only as one that was to be replaced
		p.Revision = r.revision
		p.Known = slices.DeleteFunc(p.Known, func(digest string) bool { return digest == r.release.runDigest && !v.isOwn(digest) })
	}
	for _, digest := range [...]string{r.release.runDigest, r.hooksOf} {
		isNoted := v.isOwn(digest) || slices.Contains(p.Known, digest) || slices.Contains(p.Unknown, digest)
		if digest != "" && !isNoted && len(p.Unknown) < maxUnknown {
			p.Unknown = append(p.Unknown, digest)
		}
	}
	if v.Task == nil { // a restored store lacks the last restarts, and must not repeat them
		p.Restarts = max(p.Restarts, r.release.number)
	}
}

func (v *view) isOwn(digest string) bool { return digest == v.own.digest || digest == v.own.runDigest }

// takeProgram makes the program of this keeper the wanted one.
func (v *view) takeProgram() {
	p := &v.program
	switch p.Wanted {
	case v.own.digest:
		return
	case "":
		p.Trial = programs.FirstTrial
	default:
		if v.beginChange(); v.Task == nil {
			p.Revision++
		}
	}
	p.Wanted, p.Unknown = v.own.digest, slices.DeleteFunc(p.Unknown, v.isOwn)
	p.Known = append(slices.DeleteFunc(p.Known, v.isOwn), v.own.digest, v.own.runDigest)
}

func (v *view) beginChange() {
	p := &v.program
	p.Trial, p.Rolling, p.Failed, p.Together = programs.ChangedTrial, v.Task == nil, false, false
}

func (v *view) restart(together bool) error {
	switch {
	case v.Task != nil:
		return invalid(v.ID, "Task", "cannot be restarted; retry it once it is over")
	case v.hasUnknownProgram():
		return invalid(v.ID, "Program", "has to be confirmed first, because a machine has a program that the store does not know")
	}
	v.beginChange()
	v.program.Restarts, v.program.Together = v.program.Restarts+1, together
	return nil
}

func (v *view) confirmProgram() {
	if p := &v.program; v.hasUnknownProgram() {
		v.beginChange()
		p.Known, p.Unknown = append(p.Known, p.Unknown...), nil
		p.Good = nil // they may be older than the data
	}
}

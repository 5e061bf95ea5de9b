// This file makes a gang a [group.Kind]. Its methods are the entry points that the keeper calls for each report and at each
// look. They pass the work on to the rounds (round.go), the blame (verdict.go, blame.go) and the renter (supply.go).

package gang

import (
	"errors"
	"fmt"
	"slices"

	"github.com/swactor/provisioning"
	"github.com/swactor/provisioning/condition"
	"github.com/swactor/provisioning/internal/core"
	"github.com/swactor/provisioning/internal/core/wait"
	"github.com/swactor/provisioning/members/internal/group"
	"github.com/swactor/provisioning/members/internal/machine"
)

// Gang is the [group.Kind] of a group that works only when it is complete.
type Gang struct {
	*Blame
	Renter Renter

	isAskedToWake bool // see EndRestSoon
	specs         specDigest
}

// New makes a group a gang that runs for ever.
func New(view *group.View) *Gang {
	g := new(Gang)
	g.Blame = NewBlame(view, endless{g}, machine.MaxExits)
	view.SetKind(g, group.Traits{IsCoupled: true, HasRounds: true, StartsTogether: true})
	return g
}

// Reset forgets the failures so far, and all about the renting that is not in the memo.
func (g *Gang) Reset() {
	g.Blame.Reset()
	g.Renter = Renter{RentMemo: g.Memo.Rent}
}

// SucceedKind takes over the state of the gang that g replaces. If the size has changed, the renter keeps only its memo, so
// that the new size gets its own time to find machines.
func (g *Gang) SucceedKind(last group.Kind) {
	was := last.(*Gang)
	g.Blame.Succeed(was.Blame)
	g.isAskedToWake = was.isAskedToWake
	g.Renter = was.Renter
	if g.Count != was.Count {
		g.Renter = Renter{RentMemo: g.Memo.Rent}
	}
}

// AfterReport notes the fault that a report shows, if any, and judges the round if that is over.
func (g *Gang) AfterReport(m *machine.Machine, _ machine.Report, _ bool) {
	g.NoteFault(m) // This comes first, because the verdict has to include the fault of m.
	g.JudgeRound(m)
}

// GiveOrder tells a rank whether to run, wait or stop, and in which round.
func (g *Gang) GiveOrder(m *machine.Machine, d *machine.Decision) {
	d.Order, d.Round, d.Why = g.OrderRank(m)
	g.HoldIfReplaced(m, d)
	g.AwaitNeeds(d)
}

// TakeVerdicts reports the ranks that are to blame, that do not stop in time, or that are missing.
func (g *Gang) TakeVerdicts() []group.Verdict {
	return slices.Concat(g.DueReplacements(), g.TakeHung(false), g.MissingRanks())
}

// MissingRanks gives up the ranks that have vanished, and has the controller ask the provider about the silent ones.
func (g *Gang) MissingRanks() []group.Verdict {
	return append(g.VanishedRanks(), group.VerdictsOn(g.TakeMissed(), core.Missed, "")...)
}

// JudgesSpecOf is always true, because blameProgram needs NewSpec for every rank.
func (g *Gang) JudgesSpecOf(*machine.Machine) bool { return true }

// Misfits retires the ranks that cannot share a round with the others; see OddRanks. It retires none during a pause.
func (g *Gang) Misfits() []group.Verdict {
	if g.Paused {
		return nil
	}
	odd := g.OddRanks(group.StandsStill(g.Records.StatusOf(g.ID)))
	return group.VerdictsOn(odd, provisioning.RetireRequested, "other ranks have another image, which goes with another program")
}

// WorkOf returns a text that changes with the program and with the size, because all ranks start again for either. It returns
// "" for a gang without a Program.
func (g *Gang) WorkOf(*provisioning.NodeGroupSpec) string {
	if g.Own == nil {
		return ""
	}
	return fmt.Sprint(g.Count, "-", g.Own.RunDigest)
}

// IsIdle reports whether a look would find nothing to do. That is not so while the gang rests, waits for its turn to rent, or
// has the error that its rounds keep failing, because time alone can end each of these.
func (g *Gang) IsIdle() bool {
	isRenting := g.Renter.Rests() || g.Renter.queued.Runs || g.isAskedToWake
	return g.Plain.IsIdle() && !isRenting && g.describeStreak() == ""
}

func (g *Gang) ConcernsOfGroup() []group.Concern {
	return append(g.Plain.ConcernsOfGroup(), g.RankConcerns()...)
}

// RankConcerns says which rank the gang lacks. Once a rank of a task is done, the round goes on even if that rank loses its machine.
func (g *Gang) RankConcerns() []group.Concern {
	why := g.WhyIncomplete()
	if why == "" || g.Count == 0 || g.HasDoneRanks() {
		return nil
	}
	c := group.Concern{Wait: wait.OtherMembers}
	if rest := g.Memo.Rent.Rest; rest != (group.Rest{}) {
		why += ". " + describeRest(rest, g.Wall, g.Reader)
		c.Wait, c.Until = waitOfRest(rest, g.Wall)
	}
	c.Text = fmt.Sprintf("The gang %s is not complete: %s", g.ID, why)
	c.Complaint = why
	return []group.Concern{c}
}

// Errors returns an error while the rounds keep failing and no machine is to blame.
func (g *Gang) Errors() []group.Error {
	why := g.describeStreak()
	if why == "" {
		return nil
	}
	e := group.ErrorFor(errors.New(why), condition.GangFails, "The gang %s does not work: %s. To try new machines, drain its slots", g.ID, why)
	if g.streak.lastAt.Since(g.streak.beganAt) < group.VerdictDelay { // a gang may need a few rounds to start
		e.NeedsPerson = false
		e.Wait = wait.Command
	}
	return []group.Error{e}
}

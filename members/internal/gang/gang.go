// This file says what a gang does with a report, and at a look.

package gang

import (
	"errors"
	"fmt"
	"slices"

	"github.com/swactor/provisioning"
	"github.com/swactor/provisioning/condition"
	"github.com/swactor/provisioning/internal/core"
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

func (g *Gang) Reset() {
	g.Blame.Reset()
	g.Renter = Renter{RentMemo: g.Memo.Rent}
}

// SucceedKind gives another size its own time to find machines.
func (g *Gang) SucceedKind(last group.Kind) {
	was := last.(*Gang)
	g.Blame.Succeed(was.Blame)
	g.isAskedToWake = was.isAskedToWake
	g.Renter = was.Renter
	if g.Count != was.Count {
		g.Renter = Renter{RentMemo: g.Memo.Rent}
	}
}

func (g *Gang) AfterReport(m *machine.Machine, _ *machine.Report, _ bool) {
	g.NoteFault(m)
	g.JudgeRound(m)
}

func (g *Gang) GiveOrder(m *machine.Machine, d *machine.Decision) {
	d.Order, d.Round, d.Why = g.OrderRank(m)
	g.HoldIfReplaced(m, d)
	g.AwaitNeeds(d)
}

func (g *Gang) TakeVerdicts() []group.Verdict {
	return slices.Concat(g.DueReplacements(), g.TakeHung(false), g.MissingRanks())
}

// MissingRanks gives up the ranks that have vanished, and has the controller ask the provider about the silent ones.
func (g *Gang) MissingRanks() []group.Verdict {
	return append(g.VanishedRanks(), group.VerdictsOn(g.TakeMissed(), core.Missed, "")...)
}

func (g *Gang) JudgesSpecOf(*machine.Machine) bool { return true }

func (g *Gang) Misfits() []group.Verdict {
	if g.Paused {
		return nil
	}
	odd := g.OddRanks(g.Records.StatusOf(g.ID).Halted > 0)
	return group.VerdictsOn(odd, provisioning.RetireRequested, "other ranks have another image, which goes with another program")
}

// WorkOf includes the size, because all ranks start again when that changes.
func (g *Gang) WorkOf(*provisioning.NodeGroupSpec) string {
	if g.Own == nil {
		return ""
	}
	return fmt.Sprint(g.Count, "-", g.Own.RunDigest)
}

// IsIdle is false while the gang rests, or waits for its turn to rent.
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
	if rest := describeRest(g.Memo.Rent.Rest, g.Wall, g.Reader); rest != "" {
		why += ". " + rest
	}
	return []group.Concern{{Text: fmt.Sprintf("The gang %s is not complete: %s", g.ID, why), Wait: why}}
}

func (g *Gang) Errors() []group.Error {
	why := g.describeStreak()
	if why == "" {
		return nil
	}
	hasLasted := g.streak.lastAt.Since(g.streak.beganAt) >= group.VerdictDelay // a gang may need a few rounds to start
	return []group.Error{group.ErrorFor(errors.New(why), condition.GangFails, hasLasted, "The gang %s does not work: %s. To try new machines, drain its slots", g.ID, why)}
}

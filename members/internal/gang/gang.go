// This file says what a gang does with a report, and at a look.

package gang

import (
	"errors"
	"fmt"
	"slices"

	"github.com/swactor/provisioning/condition"
	"github.com/swactor/provisioning/members/internal/group"
	"github.com/swactor/provisioning/members/internal/machine"
)

// Gang is the [group.Kind] of a group that works only when it is complete.
type Gang struct {
	*Blame
	Renter Renter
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

// Succeed follows [group.View.TakeOver]. Another size gets its own time to find machines.
func (g *Gang) Succeed(was *Gang) {
	g.Blame.Succeed(was.Blame)
	if g.Renter = was.Renter; g.Count != was.Count {
		g.Renter = Renter{RentMemo: g.Memo.Rent}
	}
}

func (g *Gang) AfterReport(m *machine.Machine, _ *machine.Report, _ bool) {
	g.NoteFault(m)
	g.JudgeRound(m)
}

func (g *Gang) GiveOrder(m *machine.Machine, d *machine.Decision) {
	d.Order, d.Round, d.Why = g.OrderRank(m)
	g.HoldDoomed(m, d)
	g.AwaitNeeds(d)
}

func (g *Gang) TakeVerdicts() []group.Verdict {
	return slices.Concat(g.TakeDoomed(), g.TakeHung(false), g.VanishedRanks())
}

// IsIdle is false while the gang rests, or waits for its turn to rent.
func (g *Gang) IsIdle() bool {
	isRenting := g.Renter.Rests() || g.Renter.queued.Runs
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

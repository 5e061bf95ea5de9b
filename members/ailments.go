// This file tells the status page and the metrics which commands do not work, and when each has failed or recovered.

package members

import (
	"fmt"
	"maps"
	"slices"
	"time"

	"github.com/swactor/provisioning"
	"github.com/swactor/provisioning/internal/core"
	"github.com/swactor/provisioning/internal/core/seam"
	"github.com/swactor/provisioning/members/internal/clock"
	"github.com/swactor/provisioning/members/internal/group"
	"github.com/swactor/provisioning/members/internal/machine"
)

// maxAilmentEvents is how many failures and recoveries a group keeps for the status page.
const maxAilmentEvents = 12

var _ core.Supervisor = (*tenant)(nil)

// ailments follows the commands of a group that do not work.
type ailments struct {
	*base
	deploys *deploys

	unfit         map[provisioning.ExternalKey]group.Fitness // at the last step
	announced     map[provisioning.ExternalKey]bool          // it has an event for its failure, and none yet for its recovery
	ailmentEvents []core.CommandEvent
	downtime      downtime
	lastIsExcuse  bool // the last of those events is one of announceExcuse
}

// keepEvents lets the events outlast a reload.
func (ai *ailments) keepEvents(was *ailments) {
	ai.announced = maps.Clone(was.announced)
	ai.ailmentEvents = slices.Clone(was.ailmentEvents)
	ai.downtime = was.downtime
}

// Events implements [core.Supervisor].
func (ai *ailments) Events() []core.CommandEvent {
	ai.keeper.mu.Lock()
	defer ai.keeper.mu.Unlock()
	return slices.Concat(ai.deploys.deployEvents, ai.ailmentEvents)
}

// WatchAilments implements [core.Supervisor].
func (ai *ailments) WatchAilments(watcher any, changed func()) {
	ai.keeper.mu.Lock()
	defer ai.keeper.mu.Unlock()
	if ai.keeper.ailmentWatchers == nil {
		ai.keeper.ailmentWatchers = make(map[any]func())
	}
	ai.keeper.ailmentWatchers[watcher] = changed
}

// Ailments implements [core.Supervisor].
func (ai *ailments) Ailments() seam.Ailments {
	ai.keeper.mu.Lock()
	defer ai.keeper.mu.Unlock()
	if !ai.IsServed {
		return nil
	}
	now := clock.Instant(ai.controller.ActiveTime())
	wall := time.Now()
	all := make(seam.Ailments)
	for _, m := range ai.Machines {
		a := seam.Ailment{Attempt: uint64(m.Attempt()), Lasted: now.Since(m.Health.WellAt())}
		switch fitness := ai.fitnessOf(m); {
		case fitness != group.Fit:
			a.Fails = fitness == group.Fails
			a.Text = ai.Describe(m)
		case m.State == machine.Up && !ai.IsFinite && hasUnnoticedSilence(m, now, wall):
			a.Fails = true
			a.Text = fmt.Sprintf("%s does not report", m.Key.Node)
		default:
			continue
		}
		all[string(m.Key.Node)] = a
	}
	return all
}

// fitnessOf keeps a machine that has failed as failing until it works, because each restart of its command would otherwise
// look like a start.
func (ai *ailments) fitnessOf(m *machine.Machine) group.Fitness {
	fitness := ai.FitnessOf(m)
	if fitness == group.Starts && ai.announced[m.Key] {
		return group.Fails
	}
	return fitness
}

// hasUnnoticedSilence reports whether the last report of a member seems recent only because the clock of the controller
// stands still, as it does while the store fails. The keeper decides nothing by that, but the member must not be said to work.
func hasUnnoticedSilence(m *machine.Machine, now clock.Instant, wall time.Time) bool {
	return m != nil && m.IsSilentAt(wall) && m.Reports(now)
}

// reviewAilments follows each look. It records the failures and recoveries since the last one, and tells the watchers.
func (ai *ailments) reviewAilments() {
	ai.reviewDowntime()
	unfit := make(map[provisioning.ExternalKey]group.Fitness)
	for _, m := range ai.Machines {
		fitness := ai.fitnessOf(m)
		if fitness != group.Fit {
			unfit[m.Key] = fitness
		}
		switch isAnnounced := ai.announced[m.Key]; {
		case fitness == group.Fails && !isAnnounced && m.Scripted: // The controller has the events of other machines.
			ai.announceFailure(m, m.WithoutOutput(ai.Describe(m)))
		case isAnnounced && m.Passes(ai.Now):
			delete(ai.announced, m.Key)
			ai.addAilmentEvent(m, fmt.Sprintf("%s works again", m.Key.Node), false)
		}
	}
	maps.DeleteFunc(ai.announced, func(key provisioning.ExternalKey, _ bool) bool { return ai.ByKey[key] == nil })
	if maps.Equal(unfit, ai.unfit) {
		return
	}
	ai.unfit = unfit
	for _, changed := range ai.keeper.ailmentWatchers {
		changed()
	}
}

// announceExit records an exit, after which the command may well run again before the next look. A task has its result instead.
func (ai *ailments) announceExit(m *machine.Machine) {
	if !ai.IsFinite && !m.Leaves() {
		ai.announceFailure(m, fmt.Sprintf("The %s of %s has exited with %s", m.Report.Exiter(), m.Key.Node, machine.DescribeStatus(m.Report.Status)))
	}
}

// announceExcuse follows the withdrawal of a suspicion against a machine whose command still fails. The controller reports only
// that the suspicion has ended, which would read as a recovery.
func (ai *ailments) announceExcuse(m *machine.Machine) {
	text := fmt.Sprintf("%s is still down, but no longer counts as lost, because a new machine may do no better", m.Key.Node)
	if ai.addEvent(core.CommandEvent{At: ai.Wall, Text: text, IsFailure: true, Node: m.Key.Node}, true) {
		ai.log().Warn("the command of a machine is still down, but the machine no longer counts as lost, because a new one may do no better",
			"node", m.Key.Node, "attempt", m.Key.Attempt, "run", m.Key.Run)
	}
}

func (ai *ailments) announceFailure(m *machine.Machine, text string) {
	if ai.announced == nil {
		ai.announced = make(map[provisioning.ExternalKey]bool)
	}
	ai.announced[m.Key] = true
	ai.addAilmentEvent(m, text, true)
}

func (ai *ailments) addAilmentEvent(m *machine.Machine, text string, isFailure bool) {
	ai.addEvent(core.CommandEvent{At: ai.Wall, Text: text, IsFailure: isFailure, Node: m.Key.Node}, false)
}

// addEvent counts like events within a minute in one line, because all machines of a large group may fail together. It reports
// whether the event has got a line of its own.
func (ai *ailments) addEvent(e core.CommandEvent, isExcuse bool) bool {
	if count := len(ai.ailmentEvents); count > 0 {
		last := &ai.ailmentEvents[count-1]
		if isAlike := last.IsFailure == e.IsFailure && ai.lastIsExcuse == isExcuse; isAlike && e.At.Sub(last.At) < time.Minute {
			last.Repeats++
			return false
		}
	}
	if len(ai.ailmentEvents) == maxAilmentEvents {
		ai.ailmentEvents = slices.Delete(ai.ailmentEvents, 0, 1)
	}
	ai.ailmentEvents = append(ai.ailmentEvents, e)
	ai.lastIsExcuse = isExcuse
	return true
}

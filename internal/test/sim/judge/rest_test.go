//go:build proof

// This file demands that a story comes to rest. Once its faults have stopped, all groups have to reach their desired state
// within restLimit. If the service names something that a person has to do, the operator does that, and the limit begins again.
//
// Besides that, the operator only ends the faults of the story, and repeats the orders that a kill or a restore may have lost.
// In a cluster, a bad image or program is such a fault. The spending cap and the maximum age are lifted too, because either
// can keep a group from ever coming to rest.

package judge

import (
	"slices"
	"time"

	conditions "github.com/swactor/provisioning/condition"
	"github.com/swactor/provisioning/internal/conditions/assess"
	"github.com/swactor/provisioning/internal/conditions/reasons"
)

const (
	// restLimit is twice the longest wait of the defaults. It also applies to a teardown.
	restLimit = 48 * time.Hour
	// mostAnswers is how often that limit begins again, so that a remedy which never helps fails its story.
	mostAnswers = 20
	// lookInterval is how often the operator looks at the service meanwhile.
	lookInterval = 5 * time.Minute
	// aftermath is how long the jobs go on after the last step of a story without a cluster.
	aftermath = 2 * time.Hour
	// quietTime is how long no machine may have come or gone in such a story.
	quietTime = time.Hour
)

// answeredLosses is counted in verdict.seen.
const answeredLosses incident = "alert about losses that the operator answers"

func (w *world) comeToRest() {
	w.endFaults()
	limit := w.now + restLimit
	for answers := 0; !w.rests() && w.verdict.counts[uselessRemedy] == 0; {
		if w.now >= limit {
			w.chargeUnrest()
			return
		}
		w.run(lookInterval)
		if !w.answerService() {
			continue
		}
		w.verdict.spent[calls]++
		if answers++; answers <= mostAnswers {
			limit = w.now + restLimit
		}
	}
	if w.hasTask() {
		w.judgeResultAfterRestart()
	}
}

func (w *world) endFaults() {
	lastFaultAt := max(slices.Max(w.until[:]), w.operator.restoredBy)
	if w.cluster == nil {
		lastFaultAt = max(lastFaultAt, w.now+aftermath)
	}
	w.run(lastFaultAt - w.now)
	w.calmSince = w.now
	switch {
	case w.cluster == nil:
		w.jobs.stopped, w.operator.shape.MaxSpendPerHour = true, 0
		for _, g := range w.groups {
			g.spec.Health.MaxAgeSeconds = 0
			w.reshaped(g)
		}
		w.submitLastJobs()
	case !w.hasTask() && !w.cluster.readsConditions:
		w.correctCluster()
	}
}

// submitLastJobs gives each group of a pool or a scaler one job that never gives up. All other jobs do after some hours, so
// a group that never rents again would seem to rest.
func (w *world) submitLastJobs() {
	if w.pool == nil {
		return
	}
	for _, kind := range []jobKind{plainJob, largeJob, gpuJob}[:len(w.groups)] {
		j := &job{id: "last" + string(kind), kind: kind, length: 20 * time.Second}
		w.jobs.open = append(w.jobs.open, j)
		w.attend(j)
	}
}

func (w *world) correctCluster() {
	for _, g := range w.groups {
		if g.image.flaw != sound {
			w.newImage(g, sound)
		}
		if w.hasPrograms() && !g.wanted.isSound() {
			w.correct(g)
		}
	}
}

func (w *world) rests() bool {
	if w.hasTask() {
		return w.taskRests()
	}
	return !slices.ContainsFunc(w.groups, w.isRestless)
}

func (w *world) isRestless(g *group) bool {
	switch {
	case w.hasTask():
		return !w.taskRests()
	case w.cluster != nil:
		return !w.hasSettled(g) || w.cluster.readsConditions && g.shown.State != conditions.Ready
	case w.pool != nil:
		return !w.poolRests(g)
	}
	return w.unrest(g) != ""
}

func (w *world) chargeUnrest() {
	report := w.readConditions()
	for _, g := range w.groups {
		if c := report.Groups[g.spec.GroupID].Condition; w.isRestless(g) {
			w.charge(w.offenceOfUnrest(g), "%s does not come to rest with %s, beside %v, and is %s (%s): %s",
				g.spec.GroupID, g.image.name, w.billed(), c.State, c.Reason, c.Message)
		}
	}
}

// offenceOfUnrest says what is wrong with a group that has not come to rest.
func (w *world) offenceOfUnrest(g *group) offence {
	isStranded := func(db *database) bool { return db.hasMostDisks() && !w.hasMajority(db) }
	switch {
	case w.cluster == nil && w.pool == nil:
		return w.unrest(g)
	case w.cluster == nil:
	case w.hasTask() && w.wantedRun().result.Ended:
		return outlasted
	case g.role == quorumRole && slices.ContainsFunc(g.databases, isStranded):
		return strandedDatabase
	case g.count(w.lacksChange) > 0:
		return lostChange
	}
	return notConverged
}

// readConditions returns an empty report while no process runs.
func (w *world) readConditions() assess.Report {
	switch p := w.process; {
	case p == nil:
		return assess.Report{}
	case w.cluster != nil && w.cluster.readsConditions:
		return p.conditions
	default:
		return p.observer.Look(p.controller, assess.IntentOf(p.controller))
	}
}

// answerService reports whether the operator has done something that the service has asked for.
func (w *world) answerService() (hasAnswered bool) {
	report := w.readConditions()
	for _, g := range w.groups {
		if w.process != nil && (w.answer(g, report.Groups[g.spec.GroupID].Condition) || w.answerLosses(g, report.Whole.Losses)) {
			hasAnswered = true
		}
	}
	return hasAnswered
}

// A lossWindow has the losses of a group at the beginning of the two hours that the alert ProvisioningLosesMachines looks at.
type lossWindow struct {
	beganAt time.Duration
	lost    uint64
}

// answerLosses replaces a bad image that has become the fallback if that alert fires. Such a group is ready again after each
// repair, so only the losses in the condition reveal it (docs/conditions.md).
func (w *world) answerLosses(g *group, all []conditions.Losses) bool {
	p := w.process
	i := slices.IndexFunc(all, func(l conditions.Losses) bool { return l.Group == g.spec.GroupID })
	if i < 0 || g.image.flaw == sound || w.hasGoodFallback() {
		return false
	}
	window, isOpen := p.alerts[g]
	if !isOpen || w.now-window.beganAt > 2*time.Hour {
		p.alerts[g] = lossWindow{w.now, all[i].Lost}
		return false
	}
	if int(all[i].Lost-window.lost) <= all[i].Desired+3 {
		return false
	}
	w.logf("the operator answers the losses of %s with a good image", g.spec.GroupID)
	w.verdict.seen[answeredLosses]++
	w.newImage(g, sound)
	return true
}

func (w *world) answer(g *group, c conditions.Condition) bool {
	switch {
	case w.cluster == nil || w.hasTask():
		return w.answerForImage(g, c)
	case w.cluster.readsConditions:
		return w.answerBlock(g)
	}
	hasTended := w.hasPrograms() && w.tendProgram(g)
	if w.process == nil || g.omission != notOmitted || w.hasSettled(g) {
		return hasTended
	}
	hasRepaired := g.role == quorumRole && w.answerCall(g)
	if g.role == quorumRole {
		w.retirePresumed(g)
	}
	if w.now%(30*time.Minute) < lookInterval {
		w.retireAgain(g)
	}
	return w.answerForImage(g, c) || hasTended || hasRepaired
}

// answerForImage ends the halt of a good image, and replaces a bad one, if the condition of its group says so. A group with a
// fallback has to get over a bad image by itself, so the operator first waits to see that. A task with a bound gets no help.
func (w *world) answerForImage(g *group, c conditions.Condition) bool {
	p, id := w.process, g.spec.GroupID
	if c.Group != id || w.hasTask() && w.isBounded() || !w.isRestless(g) {
		return false
	}
	advises := func(r conditions.Remedy) bool { return slices.Contains(c.Remedies, r) }
	hasNoWayBack := g.lacksFallback || !w.hasGoodFallback()
	blamesImage := advises(reasons.Correct) || advises(reasons.CheckAccount) || hasNoWayBack && reasons.BlamesMachines(c.Reason)
	switch {
	case g.image.flaw == sound && c.Reason == conditions.RolloutHalted:
		w.logf("the operator retries %s", id)
		p.request(func() error { return p.controller.Retry(id) })
	case g.image.flaw != sound && blamesImage && c.Reason != conditions.NoProgress && w.now-w.calmSince >= 2*quietTime:
		w.logf("the operator answers %s of %s with a good image", c.Reason, id)
		w.newImage(g, sound)
	default:
		return false
	}
	return true
}

//go:build proof

// This file keeps the facts about a job service from which its verdict is made.

package judge

import (
	"errors"
	"slices"
	"time"

	"github.com/swactor/provisioning"
	"github.com/swactor/provisioning/pool"
)

// ledger is what the verdict needs to know about a job service.
type ledger struct {
	held           []*machine                           // that the library has not destroyed, including those that have vanished
	doubts         map[provisioning.ExternalKey]float64 // creates whose result the library does not know, and their prices
	askedAt        time.Duration                        // the last create
	unansweredAt   time.Duration                        // the last one that was neither carried out nor refused, or 0
	needs          []need                               // the recent ones
	shortAt        time.Duration                        // when a job last waited, or a place was missing
	workedAt       time.Duration                        // when a job last waited or ran; its Done may take much longer if the store fails
	sizeSetAt      time.Duration                        // the last Resize
	warmedAt       time.Duration                        // when Warm was last raised
	resizedAt      time.Duration                        // in uptime; when Max was last lowered, or raised beyond all earlier values
	maxBefore      int                                  // the Max in force until then
	largestReserve int                                  // so far
	besideRoom     time.Duration                        // for so long, jobs have waited beside a free place
	withoutRent    shortfall                            // and for a machine that could be rented
}

// A need says how many rents the jobs justified at an instant of uptime.
type need struct {
	at     time.Duration
	places int // that were missing, plus those of all machines that had been rented until then
}

// poolStanding is what the verdict needs to know about a machine of a pool.
type poolStanding struct {
	waitStanding
	price         float64
	drained       bool // the library has asked for a drain, so it did not take it for lost
	retired       bool
	wasUnwanted   bool          // its group has been removed or renamed in its lifetime
	isLoneBadBoot bool          // it never boots, and the machine before it did
	idleInPause   bool          // it had no job at some time in PauseAll, which is not long over
	failed        bool          // it or its agent died before the library began to end it
	resized       bool          // it is from before ledger.resizedAt
	relieved      bool          // it had its turn with a job on it, so it gets a successor
	inOutage      bool          // it was silent together with another machine
	answeredAt    time.Duration // its last create, from which its billed periods count
	bootedAt      time.Duration // when the library saw its join
	leftAt        time.Duration // when the library began to end it
	closedAt      time.Duration // when it was relieved although it was fit, or 0
	goneAt        time.Duration // when it vanished, and then when the library destroyed it
	silentAt      time.Duration // since when the library may suspect it, or 0
	heardFor      time.Duration // since it was last silent
	spareAt       time.Duration // the last instant of uptime at which the pool could give it back, or 0
	heldJobsFor   time.Duration // jobs have waited for its boot, which will never end
	hungFor       time.Duration // its agent has hung
	uselessFor    time.Duration // it has been billed without a purpose
}

// trial is what the machines of a pool have shown about an image.
type trial struct {
	setAt    time.Duration
	failures int  // through its flaw, since one of its machines was given back in good health
	forgiven int  // the failures before that
	proven   bool // one has lasted, or outlived its last job late enough, to make the image the fallback
	cutOff   bool // a network cut has hit a new machine
	halted   bool
}

// withdrawalTime is how long a suspicion can outlast the silence. It takes a report and
// two good checks.
const withdrawalTime = 6 * time.Minute

// noteSilence is called once a minute, and when a cut begins.
func (w *world) noteSilence(m *machine) {
	switch {
	case m.errand != inService && !m.suspected: // nobody expects an answer
		m.silentAt = 0
	case !w.reachable(m) || m.stopped:
		m.fallSilent(w.now)
	case m.silentAt != 0 && w.serves():
		if m.heardFor += time.Minute; m.heardFor > withdrawalTime {
			if m.silentAt = 0; m.claims == 0 && m.readyAt != 0 && !m.leaving {
				w.verdict.seen["silence that a warm machine outlasted"]++
			}
		}
	}
}

func (m *machine) fallSilent(now time.Duration) {
	if m.heardFor = 0; m.silentAt == 0 {
		m.silentAt, m.uselessFor = now, min(m.uselessFor, 0)
	}
}

func (w *world) noteFailure(m *machine) {
	m.fallSilent(w.now)
	m.failed = m.failed || !m.leaving
}

// noteCreate records the answer to a create.
func (w *world) noteCreate(req provisioning.CreateLeaseRequest, err error) {
	if w.pool == nil {
		return
	}
	w.askedAt = w.now
	w.noteSupply(req, err)
	switch {
	case errors.Is(err, provisioning.ErrAmbiguous):
		w.doubts[req.Key], w.unansweredAt = priceOf(req.Spec.Shape), w.now
	case err == nil, errors.Is(err, provisioning.ErrRejected):
		delete(w.doubts, req.Key)
		for _, m := range w.machines {
			if m.key == req.Key {
				m.answeredAt = w.now
			}
		}
	default:
		w.unansweredAt = w.now
	}
}

// noteResize is called before Max and Warm change.
func (w *world) noteResize(size pool.Size) {
	g := w.groups[0]
	w.sizeSetAt = w.now
	if size.Warm > w.pool.Warm || size.Reserve > w.pool.Reserve { // ZeroAfter begins anew, but only in a process that serves
		w.warmedAt = w.now
	}
	if size.Max < w.pool.Max || size.Max > g.spec.Count {
		w.resizedAt, w.maxBefore = w.uptime, w.maxInForce()
		for _, m := range w.held {
			m.resized = true
		}
	}
	if size.Max > g.spec.Count { // the surge slots move
		g.spec.Count = size.Max
		g.shapes = append(g.shapes, pastShape{count: size.Max, from: w.uptime})
	}
}

// maxInForce returns the Max by which rents are judged. A lower one ends no job, so it holds
// only once the machines from before it are gone.
func (w *world) maxInForce() int {
	if w.recent(w.resizedAt) || slices.ContainsFunc(w.held, func(m *machine) bool { return m.resized }) {
		return max(w.pool.Max, w.maxBefore)
	}
	return w.pool.Max
}

// isPaid reports whether the period of a machine has so long to run that the pool keeps it.
func (w *world) isPaid(m *machine) bool {
	period := w.pool.BilledPer
	return period > 0 && period-(w.now-m.answeredAt)%period > 2*time.Minute
}

func (w *world) noteDestroy(key provisioning.ExternalKey) {
	delete(w.doubts, key)
	if i := slices.IndexFunc(w.held, func(m *machine) bool { return m.key == key }); i >= 0 {
		w.held[i].goneAt = w.now
		w.held = slices.Delete(w.held, i, i+1)
	}
}

// noteDemand records which rents and releases the jobs justify. A call may come minutes after
// its decision, but each decision is committed at once. So this is called at each commit.
func (w *world) noteDemand() {
	if len(w.jobs.open) > 0 {
		w.jobs.activeAt = w.now
	}
	if slices.ContainsFunc(w.jobs.open, func(j *job) bool { return !j.ending }) {
		w.workedAt = w.now
	}
	if w.during(storeFailing) { // no create is sent, so none is answered
		w.unansweredAt = w.now
	}
	if w.during(pausedAll) && w.recent(w.resizedAt) { // the machines above Max go after the pause
		w.resizedAt = w.uptime
	}
	w.noteReserves()
	w.needs = slices.DeleteFunc(w.needs, func(n need) bool { return !w.recent(n.at) })
	missing := w.missingPlaces()
	if missing > 0 || w.waitingJobs() > 0 {
		w.shortAt = w.now
	}
	if n := (need{w.uptime, missing + len(w.groups[0].rented)*w.pool.places()}); !slices.Contains(w.needs, n) {
		w.needs = append(w.needs, n)
	}
	wanted, _ := w.wanted()
	free := 0
	for _, m := range w.machines {
		if m.readyAt != 0 && !m.leaving {
			free += w.room(m) + m.ending
		}
	}
	for _, m := range w.machines {
		if m.claims == 0 && m.readyAt != 0 && w.now-m.idleAt >= w.pool.IdleTime && !w.isPaid(m) && free-w.room(m) >= wanted {
			m.spareAt = w.uptime
		}
	}
}

// missingPlaces returns for how many more places the pool may rent machines.
func (w *world) missingPlaces() int {
	g, places := w.groups[0], w.pool.places()
	counts := func(m *machine) bool { return !m.standIn && !w.due(m) && (w.fit(m) || w.boots(m) && m.silentAt == 0) }
	_, wanted := w.wanted()
	wanted += w.placesForReserve(wanted, counts)
	// Beside a create that gets no answer, the pool asks for one more machine for each other
	// alternative, and at least for one. All of them may arrive in the end.
	if w.unansweredAt != 0 && w.now-w.unansweredAt < 2*overdueTime {
		wanted = (wanted + places - 1) / places * places * max(2, len(g.spec.Capacity.Alternatives))
	}
	missing := wanted - w.roomOn(counts)
	for _, m := range w.held {
		if m.relieved { // the rollout waits for its successor, even if no job does
			missing = max(missing, 0) + places
		}
	}
	if g.floats() { // any machine may be a stand-in, and those come on top
		missing += g.surge() * places
	}
	return missing
}

// wanted returns how many places should be free. Near the end of ZeroAfter that is a range.
func (w *world) wanted() (least, most int) {
	least, most = w.untilZero(w.pool.Warm)
	return w.waitingJobs() + least, w.waitingJobs() + most
}

// untilZero returns what ZeroAfter leaves of Warm or Reserve.
func (w *world) untilZero(n int) (least, most int) {
	least, most = n, n
	if quiet := w.now - w.jobs.activeAt; w.pool.ZeroAfter > 0 {
		if quiet >= w.pool.ZeroAfter-time.Minute {
			least = 0
		}
		if min(quiet, w.now-w.warmedAt) >= w.pool.ZeroAfter+time.Minute {
			most = 0
		}
	}
	return least, most
}

// serves reports whether the service can act.
func (w *world) serves() bool { return w.process != nil && !w.during(storeFailing) }

// usedUp reports whether a machine takes no more jobs because of those that it had.
func (w *world) usedUp(m *machine) bool {
	return m.spent || w.pool.MaxUses > 0 && m.uses >= w.pool.MaxUses
}

// fit reports whether a machine is ready, and gives no reason to end it but those of due.
func (w *world) fit(m *machine) bool {
	return m.takesJobs() && m.errand == inService && m.readyAt != 0 && m.silentAt == 0 && m.endsAt == 0 && !m.retired && !w.usedUp(m) && !w.isUnwanted(m) &&
		!w.seemsBusy(m)
}

// due reports whether a machine may have its turn in the budget of a rollout.
func (w *world) due(m *machine) bool {
	return m.image != m.group.image || m.dear || m.endsAt != 0 || m.group.ages && w.now-m.createdAt >= maxAge*9/10
}

// boots reports whether a machine still has time to get ready.
func (w *world) boots(m *machine) bool {
	return m.readyAt == 0 && !m.leaving && w.now-m.createdAt < w.bootLimit(m)+w.timeInOutage(m)
}

// drainsAfterTurn reports whether a job keeps a machine that was closed by choice.
func (m *machine) drainsAfterTurn() bool {
	return m.closedAt != 0 && m.claims > 0 && m.health == running
}

// room returns how many more jobs fit on a machine, whatever its health.
func (w *world) room(m *machine) int {
	switch {
	case m.leaving, m.spent, m.errand != inService:
		return 0
	case w.pool.MaxUses > 0:
		return min(w.pool.JobsPerMachine-m.claims, w.pool.MaxUses-m.uses)
	}
	return w.pool.JobsPerMachine - m.claims
}

// roomOn adds up the room on some of the machines.
func (w *world) roomOn(is func(*machine) bool) (places int) {
	for _, m := range w.machines {
		if is(m) {
			places += w.room(m)
		}
	}
	return places
}

// moves reports whether a group may need a stand-in: a machine is to be replaced, a slot asks
// for one, or the cap may keep it from asking.
func (w *world) moves(g *group) bool {
	replaced := func(m *machine) bool { return w.due(m) || m.leaving || !w.fit(m) && !w.usedUp(m) && !m.isReserved() }
	asks := w.now-w.askedAt < rentTime || w.hasClosedAlternative(g)
	return g.surge() > 0 && (slices.ContainsFunc(w.machines, replaced) || asks || w.operator.shape.MaxSpendPerHour > 0)
}

// hasGoodFallback reports whether a halt surely brings back a good image.
func (w *world) hasGoodFallback() bool {
	for _, image := range w.images {
		if image.flaw != sound && image.proven {
			return false
		}
	}
	return true
}

func (g *group) surge() int { return int(g.spec.Rollout.Surge) }

// keepTime returns how long a failed machine may stay for inspection.
func (g *group) keepTime() time.Duration {
	return time.Duration(g.spec.Health.KeepFailedSeconds) * time.Second
}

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
	held           []*machine                        // that the library has not destroyed, including those that have vanished
	doubts         map[provisioning.ExternalKey]bool // creates whose result the library does not know
	sizeSetAt      time.Duration                     // the last Resize
	resizedAt      time.Duration                     // in uptime; when Max was last lowered, or raised beyond all earlier values
	maxBefore      int                               // the Max in force until then
	largestReserve int                               // so far
}

// poolStanding is what the verdict needs to know about a machine of a pool.
type poolStanding struct {
	price          float64
	drained        bool // the library has asked for a drain, so it did not take it for lost
	retired        bool
	retireIsStored bool          // Retire has returned nil, and neither a restore nor a retry has come since
	wasUnwanted    bool          // its group has been removed or renamed in its lifetime
	idleInPause    bool          // it had no job at some time in PauseAll, which is not long over
	failed         bool          // it or its agent died before the library began to end it
	resized        bool          // it is from before ledger.resizedAt
	answeredAt     time.Duration // its last create, from which its billed periods count
	bootedAt       time.Duration // when the library saw its join
	leftAt         time.Duration // when the library began to end it
	closedAt       time.Duration // when it was relieved although it was fit, or 0
	goneAt         time.Duration // when it vanished, and then when the library destroyed it
	silentAt       time.Duration // since when the library may suspect it, or 0
	heardFor       time.Duration // since it was last silent
	spareAt        time.Duration // the last instant of uptime at which the pool could give it back, or 0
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
		m.silentAt = now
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
	switch {
	case errors.Is(err, provisioning.ErrAmbiguous):
		w.doubts[req.Key] = true
	case err == nil, errors.Is(err, provisioning.ErrRejected):
		delete(w.doubts, req.Key)
		for _, m := range w.machines {
			if m.key == req.Key {
				m.answeredAt = w.now
			}
		}
	}
}

// noteResize is called before Max and Warm change.
func (w *world) noteResize(size pool.Size) {
	g := w.groups[0]
	w.sizeSetAt = w.now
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

// noteDemand records which releases the jobs justify. A call may come minutes after
// its decision, but each decision is committed at once. So this is called at each commit.
func (w *world) noteDemand() {
	if len(w.jobs.open) > 0 {
		w.jobs.activeAt = w.now
	}
	if w.during(pausedAll) && w.recent(w.resizedAt) { // the machines above Max go after the pause
		w.resizedAt = w.uptime
	}
	w.noteReserves()
	wanted := w.wanted()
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

// wanted returns how many places have to be free.
func (w *world) wanted() int { return w.waitingJobs() + w.untilZero(w.pool.Warm) }

// untilZero returns what ZeroAfter surely leaves of Warm or Reserve.
func (w *world) untilZero(n int) int {
	if w.pool.ZeroAfter > 0 && w.now-w.jobs.activeAt >= w.pool.ZeroAfter-time.Minute {
		return 0
	}
	return n
}

// notePoolMinute is called once a minute.
func (w *world) notePoolMinute() {
	w.noteDemand()
	if limit := w.operator.shape.MaxSpendPerHour; limit > 0 && w.waitingJobs() > 0 && w.spend()+spotPrice > limit {
		w.verdict.seen["minute at the cap"]++
	}
}

// spend returns the price of all machines that are billed, and that the store knows.
func (w *world) spend() (sum float64) {
	for _, m := range w.billed() {
		if !m.forgotten {
			sum += m.price
		}
	}
	return sum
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

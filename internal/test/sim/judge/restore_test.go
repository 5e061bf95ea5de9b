//go:build proof

// This file says what a service must not do after a restore that it can notice. It may use no attempt again, replace no machine
// that reports the desired spec, and end no job whose claim the backup lacks.

package judge

import (
	"slices"
	"time"

	"github.com/swactor/provisioning"
)

const reusedAttempt offence = "attempts that name a second machine"

// These are counted in verdict.seen.
const (
	takenBack        incident = "forgotten machine that its slot takes back"
	rentAfterRestore incident = "rent after a restore that has forgotten attempts"
	unclaimedJob     incident = "job whose claim a restore loses"
)

// restoreTime is how long the service is down for a restore.
const restoreTime = 3 * time.Minute

// lastRestore describes the last time that the store was put back or lost.
type lastRestore struct {
	restoredAt       time.Duration
	restoredRevision int // of the operator's shape at that time
	isMarkedRestore  bool

	// The backup does not know the attempts from lowestLost to highestLost. The first is 0 until a process has read it.
	lowestLost, highestLost provisioning.NodeAttemptID
}

// restoreStanding is what the verdict on a restore needs to know about a machine.
type restoreStanding struct {
	hasFetchedLoop bool
	badge          string // or empty
	hadJobs        []string
	unclaimedRuns  []*jobRun
}

func isOnRecord(_ *world, m *machine) bool { return !m.forgotten }

func (w *world) highestAttempt() (highest provisioning.NodeAttemptID) {
	for _, m := range w.leases {
		highest = max(highest, m.key.Attempt)
	}
	return highest
}

// noteRestoredCounter is called before a new process runs.
func (w *world) noteRestoredCounter() {
	if w.isMarkedRestore && w.lowestLost == 0 {
		w.lowestLost = w.process.controller.Snapshot().NextAttemptID
	}
}

// judgeAttempt is called for each new machine. Its credential follows from its key, so an earlier machine would have it too.
func (w *world) judgeAttempt(key provisioning.ExternalKey) {
	if w.lowestLost == 0 || w.lowestLost > w.highestLost {
		return
	}
	w.verdict.seen[rentAfterRestore]++
	for _, m := range w.leases {
		if m.key.Attempt == key.Attempt && key.Attempt >= w.lowestLost && m.createdAt < w.restoredAt {
			w.charge(reusedAttempt, "%s gets the attempt %d again", key.Node, key.Attempt)
		}
	}
}

// noteTakenBack is called when the service sees a machine join. noteReport does the same for the members of a cluster.
func (w *world) noteTakenBack(m *machine) {
	if m.forgotten && w.cluster == nil && w.pool == nil {
		w.logf("%v is on record again", m)
		w.verdict.seen[takenBack]++
		m.forgotten, m.readyAt = false, w.uptime
	}
}

// judgeForgottenLeaving demands that a slot takes back a forgotten machine with the desired spec. That needs its report before
// the store is resumed. A tenant that sizes its group takes no machine back, and a quorum chooses its members itself.
func (w *world) judgeForgottenLeaving(m *machine) {
	g := m.group
	isSized := g.role.hasRounds() || g.role == taskRole || w.isSidecar(g)
	isAsDesired := w.works(m) && m.desired() && m.image == g.image && !m.dismissed && !g.floats() && w.operator.revision == w.restoredRevision
	startedAt := w.restoredAt + restoreTime
	isEarlyRent := func(other *machine) bool {
		return other.createdAt > w.restoredAt && other.createdAt < startedAt+2*home.Interval
	}
	hasListened := w.isMarkedRestore || w.process != nil && w.process.startedAt == startedAt && g.count(isEarlyRent) == 0
	wasHeard := hasListened && m.badge != "" && w.until[networkCut] < w.restoredAt
	if m.forgotten && isAsDesired && wasHeard && !isSized && g.role != quorumRole {
		w.charge(needlessEnd, "%v has reported the desired spec, and is not taken back", m)
	}
}

// notePoolRestore lets the jobs run on whose claims the backup lacks. The service hears no more of them.
func (w *world) notePoolRestore(takenAt time.Duration) {
	for _, image := range w.images {
		image.failures, image.forgiven = 0, 0
	}
	for _, m := range w.machines {
		m.spent = m.spent || w.pool.MaxUses > 0
	}
	w.jobs.open = slices.DeleteFunc(w.jobs.open, func(j *job) bool {
		m, run := j.on, j.run
		if m == nil || j.heldAt < takenAt {
			return false
		}
		if run != nil && !run.ended {
			w.verdict.seen[unclaimedJob]++
			m.unclaimedRuns = append(m.unclaimedRuns, run)
			w.after(max(j.heldAt+w.pool.MaxJobTime-w.now, 0), func() {
				if !run.ended {
					w.endRun(run, m)
				}
			})
		}
		j.over, j.call = true, nil
		w.vacate(j)
		return true
	})
}

// hidesJob reports whether a machine has such a job. A backend that calls its machines cannot see it.
func (w *world) hidesJob(m *machine) bool {
	return w.busy(m) && slices.ContainsFunc(m.unclaimedRuns, func(run *jobRun) bool { return !run.ended })
}

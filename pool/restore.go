// This file protects the jobs whose claims a restored store lacks.
//
// A backup does not have the claims that were made after it, and the backend may be unable to see their jobs. So each machine
// from before the restore may be busy for another MaxJobTime, and may have had any number of uses.

package pool

import (
	"fmt"
	"time"

	"github.com/swactor/provisioning"
	"github.com/swactor/provisioning/internal/core/seam"
	"github.com/swactor/provisioning/internal/scaling/sizing"
)

var errUnknownJob = fmt.Errorf("%w: the store was restored, so it may have a job whose claim is lost", provisioning.ErrStillWorking)

// A restore is the last time that the store was found to be old. The zero value is none.
type restore struct {
	floor provisioning.NodeAttemptID // the lower attempts are from before

	// jobsEndAt is when their jobs have ended, by the clock of this host. It is zero in a teardown, which waits for no job that
	// nobody knows of.
	jobsEndAt time.Time
}

func restoreIn(r *sizing.Reading, maxJobTime time.Duration) restore {
	found := restore{floor: provisioning.NodeAttemptID(seam.AttemptAt(r.FoundOldAt))}
	if found.floor != 0 && r.View.Err != provisioning.ErrTeardown {
		found.jobsEndAt = r.FoundOldAt.Add(maxJobTime)
	}
	return found
}

func (r restore) mayHideJobOn(key provisioning.ExternalKey) bool {
	return key.Attempt < r.floor && time.Now().Before(r.jobsEndAt)
}

// noteRestore takes a restore that is news to the term into account.
func (t *term) noteRestore(r *sizing.Reading) {
	found := restoreIn(r, t.pool.config.MaxJobTime)
	if found == t.restore {
		return
	}
	t.restore = found
	for _, index := range t.group.Slots() {
		if m := t.bySlot[index]; m != nil {
			t.distrust(m, r.Now)
			t.reload(m)
		}
	}
}

// distrust keeps a machine from before the restore from counting as idle. With MaxUses, it also gets no further job.
func (t *term) distrust(m *machine, now time.Time) {
	if m.Key.Attempt >= t.restore.floor {
		return
	}
	m.Spent = m.Spent || t.pool.config.MaxUses > 0
	m.busyUntil = time.Time{}
	if !t.restore.jobsEndAt.IsZero() {
		m.busyUntil = now.Add(time.Until(t.restore.jobsEndAt))
	}
}

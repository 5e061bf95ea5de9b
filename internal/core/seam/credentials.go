// This file lets the clusters of a manager share their doubt about the credentials of a backend; see controller_account.go in
// the root package.

package seam

import (
	"sync"
	"time"
)

// doubtLife is how long a doubt counts. A cluster that has one lists every 30 seconds.
const doubtLife = 2 * time.Minute

// An Account has what the lists of several runs at one backend have shown. It is safe for concurrent use, and nil knows nothing.
type Account struct {
	mu        sync.Mutex
	doubtedAt time.Time // when a list was last not believed
	evidentAt time.Time // when machines have last spoken against one

	// isSplit is true if a list has had a machine during the present doubt. Each cluster may then have credentials of its own.
	isSplit bool
}

func isRecent(at, now time.Time) bool { return !at.IsZero() && now.Sub(at) < doubtLife }

// NoteDoubt records that a cluster does not believe a list that began at the time now.
func (a *Account) NoteDoubt(now time.Time, isEvident bool) {
	if a == nil {
		return
	}
	a.mu.Lock()
	defer a.mu.Unlock()
	a.isSplit = a.isSplit && isRecent(a.doubtedAt, now)
	a.doubtedAt = now
	if isEvident {
		a.evidentAt = now
	}
}

// NoteMachine records that a list which is believed has had a machine.
func (a *Account) NoteMachine() {
	if a == nil {
		return
	}
	a.mu.Lock()
	defer a.mu.Unlock()
	a.isSplit = true
}

// IsDoubted reports whether a cluster without a machine should doubt its list too, and whether machines are the reason.
func (a *Account) IsDoubted(now time.Time) (isDoubted, isEvident bool) {
	if a == nil {
		return false, false
	}
	a.mu.Lock()
	defer a.mu.Unlock()
	isDoubted = !a.isSplit && isRecent(a.doubtedAt, now)
	return isDoubted, isDoubted && isRecent(a.evidentAt, now)
}

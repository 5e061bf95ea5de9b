// This file keeps a new machine from getting the key, and so the credential, of an earlier one.
//
// The attempt is only a counter in the Store. After a restore or a move, another process may have counted
// further, and its machines may be gone, so that no list shows them. The counter therefore jumps to a number
// that no process can have reached; see seam.AttemptAt. It does so only just before the next rental, because
// until then the low counter is what gives the forgotten machines away.

package provisioning

import "github.com/swactor/provisioning/internal/core/seam"

// skippedAttempts are the attempt numbers in [from, to).
type skippedAttempts struct{ from, to NodeAttemptID }

func (r skippedAttempts) has(attempt NodeAttemptID) bool { return r.from <= attempt && attempt < r.to }

// An attemptFloor is the lowest number for the next machine.
type attemptFloor struct {
	lowest NodeAttemptID

	// skipped has the numbers that were left out for it. The Store does not know a machine with one of them.
	skipped skippedAttempts
}

func (f *attemptFloor) raise(lowest NodeAttemptID) { f.lowest = max(f.lowest, lowest) }

// lift returns the number that follows next.
func (f *attemptFloor) lift(next NodeAttemptID) NodeAttemptID {
	if next < f.lowest {
		f.skipped = skippedAttempts{next, f.lowest}
	}
	return max(next, f.lowest)
}

// recordFound records that a list has shown a machine with such a number, which is no news from now on.
func (f *attemptFloor) recordFound(attempt NodeAttemptID) {
	if f.skipped.has(attempt) {
		f.skipped.from = attempt + 1
	}
}

// skipUsedAttempts is called just before an attempt begins that will rent a machine. lacksList says that one
// of its providers has not been listed yet, and so may have machines that a restored Store has forgotten.
func (c *cluster) skipUsedAttempts(lacksList bool) {
	if lacksList {
		c.inventory.floor.raise(NodeAttemptID(seam.AttemptAt(c.inventory.firstListDeadline.AsTime())))
	}
	c.state.NextAttemptID = c.inventory.floor.lift(c.state.NextAttemptID)
}

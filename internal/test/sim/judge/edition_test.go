//go:build proof

// This file chooses the edition of a cluster, and says what its user may expect from that.

package judge

// editions says which members.Group.Edition the processes of a story have.
type editions struct {
	first     int
	alternate bool // each deploy goes from 2 to 3, or back
}

var edition3 = editions{first: 3}

// changedEdition is counted in verdict.seen.
const changedEdition incident = "deploy that changes the edition"

// drawEditions has its own generator, so it shifts no other draw.
func (s *story) drawEditions() {
	random := s.generator(1063 + uint64(s.steps[0].pick)<<32) // rapid often repeats a seed
	s.cluster.editions = editions{first: anyOf(random, 2, 3), alternate: random.IntN(3) == 0}
}

// deployEdition is called between two processes.
func (w *world) deployEdition() {
	if w.cluster == nil || !w.cluster.editions.alternate {
		return
	}
	w.edition = map[int]int{2: 3, 3: 2}[w.edition]
	w.logf("the next process has edition %d", w.edition)
	w.verdict.seen[changedEdition]++
}

// hasNewRules reports whether the present process has edition 3, or the next one if the service is down.
func (w *world) hasNewRules() bool { return w.edition >= 3 }

func (e editions) areAllNew() bool { return e.first >= 3 && !e.alternate }

func (e editions) areAllOld() bool { return e.first < 3 && !e.alternate }

// isRetained reports whether each process keeps a quorum that the shape lacks.
func (c *clusterSetting) isRetained() bool { return c.retainsQuorum || c.editions.areAllNew() }

// mayNotAwaitWork reports whether a head may go at once, although that ends the work of its users.
func (w *world) mayNotAwaitWork(head *machine) bool {
	isDown := head.health != running || head.stopped || head.wasOff
	hasFault := isDown || head.hasFailed || head.endsAt != 0
	return !w.hasNewRules() || hasFault || w.isNew(head) || head.forgotten
}

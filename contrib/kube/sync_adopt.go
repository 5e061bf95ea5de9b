// This file gives an object the machines of a run that the store lacks (O6).

package kube

import (
	"errors"
	"slices"
	"time"

	"github.com/swactor/provisioning"
	"github.com/swactor/provisioning/clusters"
)

// An adoption is a call of [clusters.Manager.Adopt]. It runs in the background, because it waits for the reports of machines.
// It is not modified once it has been stored.
type adoption struct {
	term *term
	run  provisioning.RunID

	isRunning bool
	endedAt   time.Time
	err       error // while it runs, that of the try before it
}

// forgottenRuns returns the runs whose machines report under the name of the object, although the store lacks them. Those with
// data come first.
func (s *syncer) forgottenRuns() []provisioning.RunID {
	var withData, others []provisioning.RunID
	for _, machine := range s.term.Forgotten() {
		switch {
		case machine.Cluster != s.tracked.cluster:
		case machine.HasData:
			withData = append(withData, machine.Key.Run)
		default:
			others = append(others, machine.Key.Run)
		}
	}
	return slices.Compact(append(withData, others...))
}

// isReporting reports whether a run is one of the forgottenRuns.
func (s *syncer) isReporting(run provisioning.RunID) bool {
	return slices.Contains(s.forgottenRuns(), run)
}

// adopt says how far the adoption of a run is. Once that has succeeded, the cluster is stored, and Sync no longer gets here.
func (s *syncer) adopt(run provisioning.RunID) *verdict {
	beginAgain := s.annotateRemedy("begin again with new machines and empty disks", RunAnnotation+"-")
	if !s.isOwner() && s.term.home == nil { // With phonehome, the reports of the machines are the proof.
		return blocked(Unproven, "the store lacks the run %.130q, and this object is a copy of the one that had it", run).
			offer(s.annotateRemedy("if no other operator has that run, take its machines", s.ownership())).
			offer(beginAgain)
	}

	switch err := s.tryToAdopt(run); {
	case err == nil:
		return progressing(Adopting, "the store lacks the run %.130q, so the operator looks for its machines", run)
	case errors.Is(err, clusters.ErrNotFound) && s.isReporting(run):
		return s.notAdoptable(run, err)
	case errors.Is(err, clusters.ErrNotFound):
		return blocked(MachinesGone, "the store lacks the run %.130q, and the provider lists none of its machines", run).
			offer(checkAccount).
			offer(beginAgain)
	case s.namedRun() == "":
		return s.notAdoptable(run, err)
	default:
		return s.notAdoptable(run, err).offer(beginAgain)
	}
}

func (s *syncer) notAdoptable(run provisioning.RunID, err error) *verdict {
	if errors.Is(err, clusters.ErrNotFound) {
		return blocked(NotAdoptable, "the store lacks the run %.130q, whose machines report to this operator, but: %v", run, err).offer(checkAccount)
	}
	v := blocked(NotAdoptable, "the store lacks the run %.130q, and cannot take it over: %v", run, err)
	if errors.Is(err, provisioning.ErrInvalidConfig) || errors.Is(err, provisioning.ErrGuard) {
		return v.offer(s.editRemedy("correct the spec"))
	}
	return v.offer(s.fleets.restoreRemedy("unless this object is a copy, restore the store and the identity of the operator, and then restart it"))
}

// runningAdoption returns nil unless an adoption is under way. The object is woken at its end.
func (s *syncer) runningAdoption() *adoption {
	last := s.tracked.adoption.Load()
	if last == nil || last.term != s.term || !last.isRunning {
		return nil
	}
	return last
}

// tryToAdopt begins an adoption if one is due. It returns the error of the last one, or nil if none has failed.
func (s *syncer) tryToAdopt(run provisioning.RunID) error {
	s.wake(recheckInterval)
	last := s.tracked.adoption.Load()
	if last == nil || last.term != s.term {
		last = new(adoption)
	}
	var lastErr error
	if last.run == run {
		lastErr = last.err
	}
	if last.isRunning || lastErr != nil && time.Since(last.endedAt) < recheckInterval {
		return lastErr
	}

	running := &adoption{term: s.term, run: run, isRunning: true, err: lastErr}
	s.tracked.adoption.Store(running)
	go func() { // It ends with the term.
		err := s.term.Adopt(s.term.life, s.tracked.cluster, run, s.spec)
		s.tracked.adoption.CompareAndSwap(running, &adoption{term: s.term, run: run, endedAt: time.Now(), err: err})
		s.wake(0)
	}()
	return lastErr
}

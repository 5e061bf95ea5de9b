// This file has the driver's part in a hold: it keeps the passes from acting, stores the origin of the
// run, and compares the records with the lists of machines. controller_origin.go decides when a hold
// begins and ends.

package provisioning

import (
	"context"
	"slices"
)

// setHold puts a hold in force from the next pass on, and has the next commit store the origin. The
// two change together, so that no call is made before the origin that allows it is stored. setHold
// reports whether either is new, in which case it has queued a pass.
func (d *ClusterDriver) setHold(hold Hold, origin storedOrigin) (changed bool) {
	d.inputMu.Lock()
	defer d.inputMu.Unlock()
	if hold == d.hold && origin.equal(&d.origin) {
		return false
	}
	d.hold = hold
	d.origin = origin
	d.schedule.trigger()
	return true
}

// storeSettings commits the pause and the origin, if they have changed.
func (d *ClusterDriver) storeSettings(ctx context.Context) error {
	if d.storage == nil {
		return nil
	}
	if err := d.lockCommits(ctx); err != nil {
		return err
	}
	defer d.unlockCommits()
	if d.closed.Load() {
		return ErrControllerClosed
	}
	return d.commit(ctx, nil)
}

// doubts implements core.Doubts.
func (d *ClusterDriver) doubts() (isHeld, isBehind bool) {
	d.inputMu.Lock()
	defer d.inputMu.Unlock()
	isPausedAndVolatile := d.pause.level != noPause && d.cluster.config.volatile
	return d.hold != "", d.pause.afterRollback || isPausedAndVolatile
}

// mayBeOld implements core.MayBeOld.
func (d *ClusterDriver) mayBeOld() bool {
	d.inputMu.Lock()
	defer d.inputMu.Unlock()
	return d.origin.Age != ageCurrent
}

// listedMachines says for each machine in the latest lists whether it is dead.
type listedMachines struct {
	byKey   map[ExternalKey]bool
	byLease map[ProviderLeaseID]bool // those whose provider does not know their key
}

func (l *listedMachines) find(n *node) (isListed, isDead bool) {
	if isDead, isListed = l.byKey[n.key()]; isListed {
		return true, isDead
	}
	isDead, isListed = l.byLease[n.lease]
	return isListed, isDead
}

// A machineSurvey compares the records of a run with the lists of its providers.
type machineSurvey struct {
	isListed      bool // each Lister has answered
	tearsDown     bool
	isConverged   bool
	lacksMachines bool // the cluster is paused for machines that the store does not know

	// recorded has the machines that the slots have rented. unrecorded has the tokens of the other
	// machines of the run.
	recorded   []surveyedMachine
	unrecorded []string
}

type surveyedMachine struct {
	token       string
	isInherited bool // this process has not rented it
	isListed    bool
	isDead      bool
	hasData     bool
	hasWorked   bool
	works       bool // it is ready, and neither seems lost nor leaves
}

func (d *ClusterDriver) survey(listed *listedMachines) (s machineSurvey) {
	d.stateMu.Lock()
	defer d.stateMu.Unlock()
	c := &d.cluster
	s.isListed = !c.inventory.hasUnlisted()
	for n := range c.state.inOrder() {
		isJustAdopted := n.adopted && n.readyAt == 0
		switch {
		case !n.isBilled():
		case n.orphan != nil, isJustAdopted:
			s.unrecorded = append(s.unrecorded, n.billedSlot().Key.Token())
		default:
			m := surveyedMachine{
				token:       n.key().Token(),
				isInherited: n.attempt < c.inventory.firstAttempt || n.adopted,
				hasData:     n.hasData(),
				hasWorked:   n.readyAt != 0 || n.hasData() && n.swactor != "",
				works:       n.ready && n.isLive() && !n.isLeaving() && n.loss.state == NoLoss,
			}
			m.isListed, m.isDead = listed.find(n)
			s.recorded = append(s.recorded, m)
		}
	}
	for _, m := range c.inventory.strangers {
		if m.hasKey() {
			s.unrecorded = append(s.unrecorded, m.Key.Token())
		}
	}
	slices.Sort(s.unrecorded)

	d.inputMu.Lock()
	defer d.inputMu.Unlock()
	s.tearsDown = d.latest.teardown
	s.isConverged = d.convergedLocked(d.latest.generation)
	s.lacksMachines = d.pause.afterRollback
	return s
}

// hasAny reports whether a machine on record matches, or there is one that is not on record.
func (s *machineSurvey) hasAny(matches func(surveyedMachine) bool) bool {
	return len(s.unrecorded) > 0 || slices.ContainsFunc(s.recorded, matches)
}

// isEmpty reports whether neither the records nor the lists have a machine.
func (s *machineSurvey) isEmpty() bool { return len(s.recorded)+len(s.unrecorded) == 0 }

// hasWorked reports whether some machine has been ready, or may have been.
func (s *machineSurvey) hasWorked() bool {
	return s.hasAny(func(m surveyedMachine) bool { return m.hasWorked })
}

// isAsStored reports whether the store describes the machines so well that there is nothing to do.
func (s *machineSurvey) isAsStored() bool {
	return s.isListed && s.isConverged && !s.hasAny(func(m surveyedMachine) bool { return !m.isListed || m.isDead })
}

// isAccountedFor reports whether no machine is left about which an old store could be wrong.
func (s *machineSurvey) isAccountedFor() bool {
	isUnclear := func(m surveyedMachine) bool { return m.isInherited && !(m.isListed && m.works) }
	return !s.hasAny(isUnclear)
}

// awaitsFirstLists reports whether some Lister has yet to answer.
func (d *ClusterDriver) awaitsFirstLists() bool {
	d.stateMu.Lock()
	defer d.stateMu.Unlock()
	return d.cluster.inventory.hasUnlisted()
}

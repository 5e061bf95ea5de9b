// This file asks the provider whether a run still has machines.

package kube

import (
	"context"
	"errors"
	"slices"
	"time"

	"github.com/swactor/provisioning"
	"github.com/swactor/provisioning/clusters"
)

// isListed reports whether the provider lists a machine of a run. The error is that of the list, or [provisioning.ErrNoLister].
func (s *syncer) isListed(ctx context.Context, run provisioning.RunID) (bool, error) {
	backend, _ := s.term.backends.Load(s.tracked.cluster)
	home := s.term.home
	if home != nil && backend == home.limited { // The limiter hides the method for lists.
		backend = home.backend
		if err := s.awaitLimiter(ctx); err != nil {
			return false, err
		}
	}
	lister, canList := backend.(provisioning.Lister)
	if !canList {
		return false, provisioning.ErrNoLister
	}
	for machine, err := range lister.ListMachines(ctx, run) {
		if err != nil {
			return false, err
		}
		if machine.Key.Run == run || machine.Key.Run == "" {
			return true, nil
		}
	}
	return false, context.Cause(ctx) // A list may stop early once ctx has ended.
}

func (s *syncer) awaitLimiter(ctx context.Context) error {
	limiter := s.fleets.config.Phonehome.Limiter
	if limiter == nil {
		return nil
	}
	return limiter.Wait(ctx)
}

// mayHaveVanished reports whether a cluster is held because its store is a backup, and has members of a quorum on record.
func mayHaveVanished(c clusters.Cluster) bool {
	hasMembers := func(id provisioning.NodeGroupID) bool { return len(billedIn(c.Controller, id)) > 0 }
	return !c.Deleting && holdOf(c) == provisioning.HeldOutdated && slices.ContainsFunc(quorumsOf(c.Spec), hasMembers)
}

// hasVanished reports whether no machine of such a cluster is left, as when it was deleted after the backup. New members would
// never found a database there, because they would wait for the old one. The error is errPostponed, or that of the list.
func (s *syncer) hasVanished(ctx context.Context, c clusters.Cluster) (bool, error) {
	if !mayHaveVanished(c) {
		return false, nil
	}
	isListed, err := s.isListed(ctx, c.RunID)
	switch {
	case isListed, errors.Is(err, provisioning.ErrNoLister):
		return false, nil
	case err != nil:
		return false, err
	}

	isHeard, isSure := s.term.reports.hears(c.RunID) // The list may be that of another account.
	if !isSure {
		return false, errPostponed
	}
	return !isHeard, nil
}

// A vanishing is a result of hasVanished. It spares a held cluster a list in each Sync.
type vanishing struct {
	run         provisioning.RunID
	checkedAt   time.Time
	hasVanished bool
}

// vanishedVerdict returns nil unless the cluster is known to have vanished.
func (s *syncer) vanishedVerdict(ctx context.Context, c clusters.Cluster) *verdict {
	last := &s.tracked.vanishing
	if !mayHaveVanished(c) {
		*last = vanishing{}
		return nil
	}
	if last.run != c.RunID || time.Since(last.checkedAt) >= stallAfter {
		ctx, cancel := context.WithTimeout(ctx, actionTimeout)
		defer cancel()
		hasVanished, err := s.hasVanished(ctx, c)
		if errors.Is(err, errPostponed) {
			return nil
		}
		if err != nil {
			s.fleets.log().Warn("the machines of a restored cluster cannot be listed", "cluster", s.tracked.cluster, "error", err)
		}
		*last = vanishing{run: c.RunID, checkedAt: time.Now(), hasVanished: hasVanished}
	}
	if !last.hasVanished {
		return nil
	}
	v := blocked(MachinesGone, "the store is a backup with the run %s, but the provider lists none of its machines", c.RunID)
	v.offer(checkAccount)
	if s.term.home == nil { // Without reports, only a person can say whose the run is.
		v.offer(s.actionRemedy("if no other operator has the run, claim it before you begin again", actionClaim, s.storeUID()))
	}
	return v.offer(s.actionRemedy("begin again with new machines and empty disks", actionDiscard, string(c.RunID)))
}

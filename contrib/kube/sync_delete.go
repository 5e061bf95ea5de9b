// This file decides what the deletion of an object does to its cluster.

package kube

import (
	"context"
	"errors"
	"fmt"
	"slices"
	"time"

	"k8s.io/apimachinery/pkg/api/meta"
	"sigs.k8s.io/controller-runtime/pkg/controller/controllerutil"

	"github.com/swactor/provisioning"
	"github.com/swactor/provisioning/clusters"
	"github.com/swactor/provisioning/condition"
	"github.com/swactor/provisioning/members"
)

// listTimeout is how long a Sync waits for the first list of a cluster's machines.
const listTimeout = 2 * time.Second

// deletionIsFinal ends each message about a deletion that is stored.
const deletionIsFinal = "; the deletion cannot be taken back"

// dropCopiedPolicy removes a policy Delete that came with a backup or an export, because it was given for another object, and
// may have been taken back since (O9). A manifest that names no owner keeps its policy.
func (s *syncer) dropCopiedPolicy(ctx context.Context) error {
	isCopy := s.annotation(OwnerAnnotation) != "" && !s.isOwner()
	if !isCopy || s.annotation(DeletionPolicyAnnotation) != policyDelete {
		return nil
	}
	err := s.patch(ctx, func() { removeAnnotation(s.object, DeletionPolicyAnnotation) })
	if err != nil {
		return err
	}
	s.warn("PolicyDropped", "the deletion policy "+policyDelete+" is removed, because this object is a copy of the one that had it")
	return nil
}

// finalize is for a deleted object that has the finalizer. c is the cluster of its name, if that is stored.
func (s *syncer) finalize(ctx context.Context, c clusters.Cluster, isStored bool) (*verdict, error) {
	run := s.namedRun()
	hasOtherRun := isStored && run != "" && run != c.RunID
	switch policy := s.annotation(DeletionPolicyAnnotation); {
	case c.Deleting && !hasOtherRun:
		return s.awaitDeletion(ctx, c)
	case policy == policyRetain, s.tracked.isOrphaned.Load():
		return nil, s.release(ctx)
	case policy == policyAbandon && !isStored && s.showsDeletion():
		return nil, s.release(ctx)
	case policy != "" && policy != policyDelete:
		return s.askForPolicy("the deletion policy %.100q is neither %s nor %s", policy, policyDelete, policyRetain), nil
	case !isStored:
		return s.finalizeMissing(ctx)
	case hasOtherRun && !s.isOwner() && !s.isReporting(run): // A copy has nothing of its own to delete.
		return s.releaseOnceHeard(ctx)
	case hasOtherRun:
		return s.otherRun(ctx, c)
	case !s.isOwner():
		return s.askForPolicy("the object is deleted, but has not become the owner of the cluster of its name, so the machines keep running"), nil
	}

	if err := s.runActions(ctx, specNotInForce); err != nil {
		return nil, err
	}
	return s.delete(ctx, c)
}

func (s *syncer) delete(ctx context.Context, c clusters.Cluster) (*verdict, error) {
	if s.annotation(DeletionPolicyAnnotation) != policyDelete && s.mayHaveData(ctx, c) {
		return s.askForPolicy("the object is deleted, but its quorum has data, so its machines keep running"), nil
	}

	// A deletion cannot be taken back. A copy must not store one, or a later claim would carry it out.
	if holdOf(c) == provisioning.HeldListening {
		s.wake(wakeDelay)
		return progressing(Listening, "the store may be a copy, so the deletion waits until the machines are listed and heard"), nil
	}
	// Without a controller, nothing hears the machines. Only a store that has never been restored is then known to be no copy.
	mayBeCopy := s.term.store.Place().BackupMark != "" && !s.isClaimed
	if c.Controller == nil && mayBeCopy {
		return s.unclaimed(c), nil
	}

	switch err := s.term.Delete(ctx, s.tracked.cluster); {
	case errors.Is(err, provisioning.ErrUnclaimed):
		return s.unclaimed(c), nil
	case err != nil:
		return nil, err
	}
	s.noteDeletion(c.RunID)
	s.wake(wakeDelay)
	return progressing(condition.Deleting, "the cluster is being deleted"+deletionIsFinal), nil
}

func (s *syncer) unclaimed(c clusters.Cluster) *verdict {
	v := blocked(Unclaimed, "the store is a copy or a backup, and the machines may be those of another operator")
	if c.Controller == nil {
		v.Message += fmt.Sprintf("; they cannot be heard until this is repaired: %v", c.Err)
	}
	v.offer(s.retainRemedy())
	if c.Controller == nil && s.term.home == nil { // Only a controller can store the claim that such a backup needs.
		return v
	}
	return v.offer(s.actionRemedy("if no other operator has the machines, claim them, which lets the deletion go on", actionClaim, s.storeUID()))
}

// awaitDeletion is for a cluster whose deletion is stored. No policy can keep its machines any more, so Retain does not let the
// object go as if it had.
func (s *syncer) awaitDeletion(ctx context.Context, c clusters.Cluster) (*verdict, error) {
	policy := s.annotation(DeletionPolicyAnnotation)
	if policy == policyAbandon {
		return nil, s.release(ctx)
	}
	if policy == policyRetain && !s.tracked.isWarned {
		s.tracked.isWarned = true
		s.warn("RetainTooLate", "the policy Retain keeps no machine, because the cluster is already being deleted"+deletionIsFinal)
	}
	s.noteDeletion(c.RunID)
	if s.namedRun() == "" { // The object has lost its annotations, so ownCluster does not find the cluster.
		return s.verdictOf(c), nil
	}
	return nil, s.runActions(ctx, specNotInForce)
}

func holdOf(c clusters.Cluster) provisioning.Hold {
	if c.Controller == nil {
		return ""
	}
	return c.Controller.Status().Hold
}

func (s *syncer) noteDeletion(run provisioning.RunID) {
	s.tracked.deleting = run
	s.tracked.deletingIn = s.term
}

// mayHaveData reports whether a quorum has machines, or whether that cannot be ruled out (O3). It also looks at the Spec of the
// object, because that of a restored store may be older.
func (s *syncer) mayHaveData(ctx context.Context, c clusters.Cluster) bool {
	quorums := append(quorumsOf(c.Spec), quorumsOf(s.spec)...)
	switch {
	case c.Controller == nil:
		isDamaged := len(c.Spec.Groups) == 0
		return isDamaged || len(quorums) > 0
	case c.Controller.Status().Unclaimed > 0: // Machines say that they have data, although no Spec does.
		return true
	case len(quorums) == 0:
		return false
	}
	for _, id := range quorums {
		if len(billedIn(c.Controller, id)) > 0 {
			return true
		}
	}

	ctx, cancel := context.WithTimeout(ctx, listTimeout)
	defer cancel()
	_, err := s.term.WaitListed(ctx, s.tracked.cluster)
	s.wake(recheckInterval)
	return err != nil || unrecorded(c.Controller.Status()) > 0
}

func quorumsOf(spec clusters.Spec) (quorums []provisioning.NodeGroupID) {
	for id, g := range spec.Groups {
		if g.Members.Membership == members.Quorum {
			quorums = append(quorums, id)
		}
	}
	return quorums
}

func (s *syncer) askForPolicy(format string, args ...any) *verdict {
	erase := s.ownerRemedy("give the machines back, which erases their data", DeletionPolicyAnnotation+"="+policyDelete)
	return blocked(DeletionProtected, format, args...).offer(s.retainRemedy()).offer(erase)
}

func (s *syncer) retainRemedy() remedy {
	return s.annotateRemedy("let the object go, and keep the machines for the next object of this name", DeletionPolicyAnnotation+"="+policyRetain)
}

// finalizeMissing is for an object whose run the store lacks. Either its deletion has ended, or the store was lost. Unless this
// term has seen the deletion, only the machines and the provider can tell, and an adoption asks the latter.
func (s *syncer) finalizeMissing(ctx context.Context) (*verdict, error) {
	// Machines stop counting as forgotten as soon as an adoption takes their run, which is before the cluster is stored. So their
	// silence means something only if no adoption was running, and none has succeeded since the caller looked.
	running := s.runningAdoption()
	_, isStored := s.term.lookUp(s.tracked.cluster)
	if isStored {
		s.wake(0)
		return nil, errSuperseded
	}

	run := s.namedRun()
	reporting := s.forgottenRuns()
	isHeard := len(reporting) > 0
	hasEnded := s.tracked.deletingIn == s.term && s.tracked.deleting == run
	ownsNoRun := run == "" || hasEnded || !s.isOwner()
	switch {
	case running != nil:
		return s.awaitAdoption(running.run, running.err), nil
	case isHeard && !slices.Contains(reporting, run):
		run = reporting[0]
	case !isHeard && ownsNoRun:
		return s.releaseOnceHeard(ctx)
	}

	err := s.tryToAdopt(run)
	seemsGone := errors.Is(err, clusters.ErrNotFound) || errors.Is(err, provisioning.ErrNoLister) && s.showsDeletion()
	if seemsGone && !isHeard {
		return s.releaseOnceHeard(ctx)
	}
	return s.awaitAdoption(run, err), nil
}

// awaitAdoption returns the verdict on a deleted object whose run is being looked for. err is that of the last try, or nil.
func (s *syncer) awaitAdoption(run provisioning.RunID, err error) *verdict {
	isContradicted := errors.Is(err, clusters.ErrNotFound) && s.isReporting(run)
	hasFailed := err != nil && !errors.Is(err, clusters.ErrNotFound)
	switch {
	case isContradicted, hasFailed:
		return s.notAdoptable(run, err).offer(s.retainRemedy())
	case s.showsDeletion():
		return progressing(condition.Deleting, "the operator checks that no machine is left")
	}
	return progressing(Adopting, "the store lacks the run %.130q, so the operator looks for its machines", run)
}

// releaseOnceHeard is for an object whose machines do not report. That proves nothing until they have had the time to do so.
func (s *syncer) releaseOnceHeard(ctx context.Context) (*verdict, error) {
	if s.term.restOfHearing() > 0 {
		return s.listen(), nil
	}
	return nil, s.release(ctx)
}

// showsDeletion reports whether some leader has stored the deletion of the cluster.
func (s *syncer) showsDeletion() bool {
	ready := meta.FindStatusCondition(s.object.ClusterStatus().Conditions, ConditionReady)
	return ready != nil && ready.Reason == string(condition.Deleting)
}

// release removes the finalizer. It returns errSuperseded if that has succeeded, because the object is then gone.
func (s *syncer) release(ctx context.Context) error {
	if err := s.patch(ctx, func() { controllerutil.RemoveFinalizer(s.object, Finalizer) }); err != nil {
		return err
	}
	s.fleets.objects.drop(s.tracked)
	if _, isStored := s.term.lookUp(s.tracked.cluster); !isStored {
		s.term.backends.Delete(s.tracked.cluster)
	}
	return errSuperseded
}

// This file decides what the deletion of an object does to its cluster.

package kube

import (
	"context"
	"errors"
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

// finalize is for a deleted object that has the finalizer. c is the cluster of its name, if that is stored.
func (s *syncer) finalize(ctx context.Context, c clusters.Cluster, isStored bool) (*verdict, error) {
	run := s.namedRun()
	hasOtherRun := isStored && run != "" && run != c.RunID
	isCopy := !s.isOwner() && (!isStored || hasOtherRun)
	switch policy := s.annotation(DeletionPolicyAnnotation); {
	case policy == policyRetain, isCopy: // A copy has nothing of its own to delete.
		return nil, s.release(ctx)
	case policy != "" && policy != policyDelete:
		return s.askForPolicy("the deletion policy %.100q is neither %s nor %s", policy, policyDelete, policyRetain), nil
	case !isStored:
		return s.finalizeMissing(ctx)
	case hasOtherRun:
		return s.otherRun(ctx, c)
	}

	if err := s.runActions(ctx, false); err != nil {
		return nil, err
	}
	if !c.Deleting {
		return s.delete(ctx, c)
	}
	s.noteDeletion(c.RunID)
	return nil, nil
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

	switch err := s.term.Delete(ctx, s.tracked.cluster); {
	case errors.Is(err, provisioning.ErrUnclaimed):
		s.wake(recheckInterval)
		return blocked(Unclaimed, "the store is a copy or a backup, and the machines may be those of another operator").
			offer(s.retainRemedy()).
			offer(s.actionRemedy("if no other operator has the machines, claim them, which lets the deletion go on", actionClaim, s.storeUID())), nil
	case err != nil:
		return nil, err
	}
	s.noteDeletion(c.RunID)
	s.wake(wakeDelay)
	return progressing(condition.Deleting, "the cluster is being deleted"), nil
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
	erase := s.annotateRemedy("give the machines back, which erases their data", DeletionPolicyAnnotation+"="+policyDelete)
	return blocked(DeletionProtected, format, args...).offer(s.retainRemedy()).offer(erase)
}

func (s *syncer) retainRemedy() remedy {
	return s.annotateRemedy("let the object go, and keep the machines for the next object of this name", DeletionPolicyAnnotation+"="+policyRetain)
}

// finalizeMissing is for an object whose run the store lacks. Either its deletion has ended, or the store was lost. Unless this
// term has seen the deletion, only the provider can tell, and an adoption asks it.
func (s *syncer) finalizeMissing(ctx context.Context) (*verdict, error) {
	run := s.namedRun()
	hasEnded := s.tracked.deletingIn == s.term && s.tracked.deleting == run
	if run == "" || hasEnded {
		return nil, s.release(ctx)
	}

	switch err := s.tryToAdopt(run); {
	case errors.Is(err, clusters.ErrNotFound), errors.Is(err, provisioning.ErrNoLister) && s.showsDeletion():
		return nil, s.release(ctx)
	case err != nil:
		return s.notAdoptable(run, err).offer(s.retainRemedy()), nil
	case s.showsDeletion():
		return progressing(condition.Deleting, "the operator checks that no machine is left"), nil
	}
	return progressing(Adopting, "the store lacks the run %.130q, so the operator looks for its machines", run), nil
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

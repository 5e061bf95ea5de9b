// This file decides which cluster an object owns, and gives that cluster its Spec.

package kube

import (
	"context"
	"errors"
	"slices"
	"time"

	apierrors "k8s.io/apimachinery/pkg/api/errors"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
	"k8s.io/apimachinery/pkg/types"
	"sigs.k8s.io/controller-runtime/pkg/client"
	"sigs.k8s.io/controller-runtime/pkg/controller/controllerutil"

	"github.com/swactor/provisioning"
	"github.com/swactor/provisioning/clusters"
)

const (
	// hearingTime is the time in which each running machine reports: the longest interval of package phonehome, and a slow request.
	hearingTime = 40 * time.Second

	// recheckInterval is the time between two looks at something that ends without notice, such as a full quota.
	recheckInterval = 30 * time.Second

	// stallAfter is how long a failure may last before the object is stalled, as for the conditions of a cluster.
	stallAfter = 10 * time.Minute
)

// errSuperseded ends a Sync whose object has changed or gone meanwhile. The watch of the controller brings any later version.
var errSuperseded = errors.New("kube: the object has changed")

// Sync makes the cluster of an object match spec, or deletes it if the object is being deleted. It carries out the actions that
// the annotations ask for, and maintains the finalizer, the annotations and the [Status], both in object and at the API server.
//
// Call it in each Reconcile of the controller of [Fleets.Builder], and return its error from there. It does not wait for
// machines, and the object is queued whenever another call is due. Calls for one object must not overlap.
//
// The Condition of the result is the one that the object shows. Its Controller is nil while the object has no cluster. The
// whole result is zero if the call had nothing to go by, as in a standby, or for an object that is outdated or gone.
//
// A refused Spec is no error, because another try would not help. It shows in the conditions, and the last accepted Spec stays
// in force. The error wraps [provisioning.ErrInvalidConfig] for an object of another kind. Any other error is from the API
// server, the store or a hook, and another try may succeed.
func (f *Fleets) Sync(ctx context.Context, object Object, spec clusters.Spec) (clusters.Cluster, error) {
	if !f.isKind(object) {
		return clusters.Cluster{}, configError("the object is a %T, but these fleets are for a %T", object, f.kind)
	}
	f.objects.noteOrphaning(object)
	s := &syncer{fleets: f, term: f.currentTerm(), tracked: f.objects.track(object), object: object, spec: spec}
	c, err := s.run(ctx)
	if errors.Is(err, errSuperseded) {
		return clusters.Cluster{}, nil
	}
	return c, err
}

// A syncer is one call of Sync. Its steps return a verdict, or nil if the condition of the cluster says all.
type syncer struct {
	fleets  *Fleets
	term    *term // nil in a standby
	tracked *tracked
	object  Object
	spec    clusters.Spec

	// isClaimed says that this call has taken a claim for a cluster that has no controller to store it.
	isClaimed bool
}

func (s *syncer) run(ctx context.Context) (clusters.Cluster, error) {
	if slices.Contains(s.tracked.replaced, s.object.GetResourceVersion()) { // The cache has yet to see our own writes.
		s.wake(time.Second)
		return clusters.Cluster{}, errSuperseded
	}
	s.tracked.replaced = nil
	s.noteRequests()
	if s.term == nil {
		return s.reportObstacle(ctx)
	}
	if err := s.checkLatest(ctx); err != nil {
		return clusters.Cluster{}, err
	}

	v, failure := s.converge(ctx)
	if errors.Is(failure, errSuperseded) || s.fleets.currentTerm() != s.term { // The next leader looks at each object again.
		return clusters.Cluster{}, errSuperseded
	}
	c := s.ownCluster()
	if failure == nil {
		s.tracked.failingSince = time.Time{}
	} else if c.Err == nil { // Otherwise the condition of the cluster tells of it.
		v = s.retrying(failure)
	}
	if v == nil && failure == nil {
		v = s.vanishedVerdict(ctx, c)
	}
	s.tracked.noteVerdict(v)
	c, err := s.report(ctx, c, v)
	return c, errors.Join(failure, err)
}

// retrying is for a failure that another try may end.
func (s *syncer) retrying(failure error) *verdict {
	s.wake(recheckInterval) // The backoff of the controller would grow to a quarter of an hour.
	if s.tracked.failingSince.IsZero() {
		s.tracked.failingSince = time.Now()
	}
	if time.Since(s.tracked.failingSince) >= stallAfter {
		return stalled(Retrying, "%v", failure)
	}
	return progressing(Retrying, "%v", failure)
}

// checkLatest asks the API server once about each version of the object (O8). The cache of a new leader may be older than the
// Spec that its predecessor has stored.
func (s *syncer) checkLatest(ctx context.Context) error {
	if versionOf(s.object) == s.tracked.latest {
		return nil
	}
	live := new(metav1.PartialObjectMetadata)
	live.SetGroupVersionKind(s.fleets.gvk)
	if err := s.fleets.mgr.GetAPIReader().Get(ctx, s.tracked.key, live); err != nil {
		return asSuperseded(err)
	}
	s.tracked.latest = versionOf(live)
	if versionOf(s.object) != s.tracked.latest {
		s.wake(time.Second)
		return errSuperseded
	}
	return nil
}

func (s *syncer) converge(ctx context.Context) (*verdict, error) {
	if s.isDeleted() && !s.hasFinalizer() {
		return nil, errSuperseded
	}
	if err := s.dropCopiedPolicy(ctx); err != nil {
		return nil, err
	}
	if err := s.dropStaleActions(ctx); err != nil {
		return nil, err
	}
	c, isStored := s.term.lookUp(s.tracked.cluster)
	run := s.namedRun()
	switch {
	case s.isDeleted():
		return s.finalize(ctx, c, isStored)
	case !isStored && run == "":
		return s.create(ctx)
	case !isStored:
		return s.adopt(run), nil
	case c.Deleting:
		return progressing(NameInUse, "an earlier cluster of this name is being deleted: %s", c.Condition.Message), nil
	case run != "" && run != c.RunID:
		return s.otherRun(ctx, c)
	}
	return s.take(ctx, c.RunID)
}

// create first stores a cluster without groups. So the object names its run before any machine is rented (O1), and yet a crash
// cannot leave it with a run that the store lacks.
func (s *syncer) create(ctx context.Context) (*verdict, error) {
	name := s.tracked.cluster
	if s.term.restOfHearing() > 0 {
		return s.listen(), nil
	}
	if runs := s.forgottenRuns(); len(runs) > 0 {
		return s.adopt(runs[0]), nil
	}

	if _, err := s.term.Plan(ctx, name, s.spec); err != nil {
		return s.refusal(err)
	}
	if err := s.term.Apply(ctx, name, clusters.Spec{}); err != nil {
		return s.refusal(err)
	}
	c, err := s.term.Get(name)
	if err != nil {
		return nil, err
	}
	if err := s.nameRun(ctx, c.RunID, s.object.GetUID()); err != nil { // The run has nothing that another object could miss.
		return nil, err
	}
	return s.apply(ctx)
}

// restOfHearing returns how long it takes until each running machine has had the time to report to this leader.
func (t *term) restOfHearing() time.Duration {
	if t.home == nil {
		return 0
	}
	return hearingTime - time.Since(t.beganAt)
}

func (s *syncer) listen() *verdict {
	s.wake(s.term.restOfHearing())
	return progressing(Listening, "the leader has just started, and first listens for machines that were rented under this name")
}

// take is for a stored run that the object names, or that it may inherit because it names none. An unrelated object may have
// the name of a retained database, so the object becomes the owner only once its Spec has been accepted (O9).
func (s *syncer) take(ctx context.Context, run provisioning.RunID) (*verdict, error) {
	if s.namedRun() == "" {
		_, err := s.term.Plan(ctx, s.tracked.cluster, s.spec)
		if err != nil {
			return s.refusal(err)
		}
	}

	// An owner without the finalizer means to keep the machines (O2). If it came back, the next deletion would erase them.
	lacksFinalizer := !s.isOwner() && !s.hasFinalizer()
	if s.namedRun() == "" || lacksFinalizer {
		if err := s.nameRun(ctx, run, ""); err != nil {
			return nil, err
		}
	}
	return s.apply(ctx)
}

// nameRun gives the object its finalizer, its run and its owner. That is empty while the object has yet to become it.
func (s *syncer) nameRun(ctx context.Context, run provisioning.RunID, owner types.UID) error {
	return s.patch(ctx, func() {
		controllerutil.AddFinalizer(s.object, Finalizer)
		setAnnotation(s.object, RunAnnotation, string(run))
		if owner == "" {
			removeAnnotation(s.object, OwnerAnnotation)
		} else {
			setAnnotation(s.object, OwnerAnnotation, string(owner))
		}
	})
}

// apply puts the Spec in force for the run that the object names, and carries out the actions.
func (s *syncer) apply(ctx context.Context) (*verdict, error) {
	if err := s.term.Apply(ctx, s.tracked.cluster, s.spec); err != nil {
		refused, failure := s.refusal(err)
		if failure != nil { // A pause must not wait for the end of that.
			return nil, errors.Join(failure, s.runActions(ctx, specUndecided))
		}
		return refused, s.runActions(ctx, specNotInForce)
	}
	if !s.isOwner() {
		if err := s.nameRun(ctx, s.namedRun(), s.object.GetUID()); err != nil {
			return nil, err
		}
	}
	return nil, s.runActions(ctx, specInForce)
}

// refusal tells a refused Spec from a failure.
func (s *syncer) refusal(err error) (*verdict, error) {
	isRefusal := errors.Is(err, provisioning.ErrInvalidConfig) || errors.Is(err, provisioning.ErrGuard)
	if !isRefusal || errors.Is(err, provisioning.ErrStore) {
		return nil, err
	}
	return blocked(SpecRefused, "the spec is refused, and has changed nothing: %v", err).offer(s.editRemedy("correct it")), nil
}

// otherRun leaves the choice between two runs to a person (O4), because either may have the data.
func (s *syncer) otherRun(ctx context.Context, stored clusters.Cluster) (*verdict, error) {
	if err := s.runActions(ctx, specNotInForce); err != nil {
		return nil, err
	}
	v := blocked(OtherRun, "the object names the run %.130q, but the store has the run %s under this name", s.namedRun(), stored.RunID)
	if s.isDeleted() {
		v.offer(s.retainRemedy())
	}
	// The ownership was that of the named run. If it stayed, a policy that was given for that run would erase the stored one.
	v.offer(s.annotateRemedy("take the stored run", RunAnnotation+"-", OwnerAnnotation+"-"))
	if holdOf(stored) != "" {
		v.offer(s.actionRemedy("the store is a copy or a backup. If no other operator has the stored run, claim it before you delete it", actionClaim, s.storeUID()))
	}
	if s.term.home != nil && !s.isReporting(s.namedRun()) {
		return v.offer(remedy{text: "no machine of the named run reports here. If it has any, switch them on, and this message will show how to adopt them"}), nil
	}
	const replace = "if the provider lists machines of the run that the object names, delete the stored run with its data, and adopt those"
	return v.offer(s.actionRemedy(replace, actionAdopt, string(s.namedRun()))), nil
}

// patch writes a change of the metadata, unless the object has changed otherwise.
func (s *syncer) patch(ctx context.Context, change func()) error {
	before := s.object.DeepCopyObject().(Object)
	change()
	if err := s.fleets.mgr.GetClient().Patch(ctx, s.object, lockedPatch(before)); err != nil {
		return asSuperseded(err)
	}
	s.tracked.latest = versionOf(s.object)
	s.noteWrite(before)
	return nil
}

func (s *syncer) noteWrite(before Object) {
	if before.GetResourceVersion() != s.object.GetResourceVersion() {
		s.tracked.replaced = append(s.tracked.replaced, before.GetResourceVersion())
	}
}

func lockedPatch(before Object) client.Patch {
	return client.MergeFromWithOptions(before, client.MergeFromWithOptimisticLock{})
}

func asSuperseded(err error) error {
	if apierrors.IsConflict(err) || apierrors.IsNotFound(err) {
		return errSuperseded
	}
	return err
}

// lookUp returns a cluster even if it has no controller. Its Err then says why.
func (t *term) lookUp(name string) (c clusters.Cluster, isStored bool) {
	c, err := t.Get(name)
	return c, !errors.Is(err, clusters.ErrNotFound)
}

// ownCluster returns the cluster of the object with fresh conditions, or a zero one.
func (s *syncer) ownCluster() clusters.Cluster {
	c, _ := s.term.Wait(withoutWait(), s.tracked.cluster) // The error only repeats the condition.
	if run := s.namedRun(); run == "" || run != c.RunID {
		return clusters.Cluster{}
	}
	return c
}

// withoutWait returns a context for a call that is only to look.
func withoutWait() context.Context {
	ctx, cancel := context.WithCancel(context.Background())
	cancel()
	return ctx
}

func (s *syncer) wake(after time.Duration) { s.fleets.objects.wake(s.tracked.cluster, after) }

func (s *syncer) annotation(key string) string { return s.object.GetAnnotations()[key] }

func (s *syncer) namedRun() provisioning.RunID {
	return provisioning.RunID(s.annotation(RunAnnotation))
}

func (s *syncer) isOwner() bool { return s.annotation(OwnerAnnotation) == string(s.object.GetUID()) }

func (s *syncer) isDeleted() bool { return s.object.GetDeletionTimestamp() != nil }

func (s *syncer) hasFinalizer() bool { return controllerutil.ContainsFinalizer(s.object, Finalizer) }

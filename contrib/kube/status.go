// This file shows a cluster in the status of its object, and in events.

package kube

import (
	"context"
	"fmt"
	"hash/crc32"
	"reflect"
	"slices"
	"time"

	corev1 "k8s.io/api/core/v1"
	"k8s.io/apimachinery/pkg/api/meta"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"

	"github.com/swactor/provisioning"
	"github.com/swactor/provisioning/clusters"
	"github.com/swactor/provisioning/condition"
)

const (
	// reportGap is the least time between two writes of a status that differ only in their counts or their message.
	reportGap = 10 * time.Second

	// maxNote is the limit of the API server for the text of an event.
	maxNote = 1024
)

// Status is what [Fleets.Sync] reports. Inline it in the status of your [Object].
type Status struct {
	// ObservedGeneration is the generation that the conditions are about.
	// +optional
	ObservedGeneration int64 `json:"observedGeneration,omitempty"`

	// Replicas counts the machines that are billed.
	// +optional
	Replicas int32 `json:"replicas"`

	// ReadyReplicas counts the machines that work, whatever their spec.
	// +optional
	ReadyReplicas int32 `json:"readyReplicas"`

	// Conditions has the types Ready, Reconciling and Stalled. Conditions of other types are left alone.
	// +optional
	// +listType=map
	// +listMapKey=type
	Conditions []metav1.Condition `json:"conditions,omitempty"`
}

// DeepCopyInto copies s into out. The code that controller-gen writes calls it.
func (s *Status) DeepCopyInto(out *Status) {
	*out = *s
	out.Conditions = slices.Clone(s.Conditions)
}

// setConditions gives the message to Ready, which most tools show, and to the condition that is true.
func (s *Status) setConditions(v *verdict, generation int64) {
	s.ObservedGeneration = generation
	set := func(conditionType string, holds bool) {
		next := metav1.Condition{Type: conditionType, Status: metav1.ConditionFalse, Reason: string(v.Reason), ObservedGeneration: generation}
		if holds {
			next.Status = metav1.ConditionTrue
		}
		if holds || conditionType == ConditionReady {
			next.Message = v.text()
		}
		meta.SetStatusCondition(&s.Conditions, next)
	}
	set(ConditionReady, v.State == condition.Ready)
	set(ConditionReconciling, v.State == condition.Progressing)
	set(ConditionStalled, v.isStalled())
}

// A headline is the part of a status that tools wait for.
type headline struct {
	generation int64
	reason     string
	isReady    bool
	isStalled  bool
}

func (s *Status) headline() headline {
	h := headline{generation: s.ObservedGeneration, isStalled: meta.IsStatusConditionTrue(s.Conditions, ConditionStalled)}
	if ready := meta.FindStatusCondition(s.Conditions, ConditionReady); ready != nil {
		h.reason = ready.Reason
		h.isReady = ready.Status == metav1.ConditionTrue
	}
	return h
}

// hasCounted reports whether a status has counts. Those of a new leader are 0 until its first pass.
func hasCounted(s provisioning.Status) bool { return s.Driver.Passes > 0 }

// unrecorded counts the machines of a run that are billed although they have no slot.
func unrecorded(s provisioning.Status) int { return s.Forgotten + s.Orphans + s.Strangers }

// reportObstacle is for a process that does not lead. Another one may have taken the lead since its last try, so it writes a
// status only now and then. Otherwise the two would undo each other's writes as fast as they can.
func (s *syncer) reportObstacle(ctx context.Context) (clusters.Cluster, error) {
	obstacle := s.fleets.obstacle.Load()
	if obstacle == nil {
		return clusters.Cluster{}, nil
	}
	v := &verdict{Condition: obstacle.Condition, remedies: slices.Clone(obstacle.remedies)} // All objects share the obstacle.
	if rest := reportGap - time.Since(s.tracked.reportedAt); rest > 0 {
		s.wake(rest)
		return clusters.Cluster{Condition: v.Condition}, nil
	}
	return s.report(ctx, clusters.Cluster{}, v)
}

// report shows v, or the condition of the cluster if v is nil. It returns the cluster with the condition that it has shown.
func (s *syncer) report(ctx context.Context, c clusters.Cluster, v *verdict) (clusters.Cluster, error) {
	if v == nil && c.Condition.State == "" { // The deletion of the cluster has ended just now.
		s.wake(wakeDelay)
		return c, nil
	}
	if v == nil {
		v = s.verdictOf(c)
	}
	if c.RunID != "" && !s.hasFinalizer() {
		v.offer(s.annotateRemedy("the finalizer was removed, so deleting the object would leave its machines running. To add it again", OwnerAnnotation+"-"))
	}
	s.offerWithdrawals(v)
	if v.isStalled() { // No event says that only the message or the remedies have changed.
		s.wake(recheckInterval)
	}
	c.Condition = v.Condition

	var next Status
	s.object.ClusterStatus().DeepCopyInto(&next)
	next.setConditions(v, s.object.GetGeneration())
	if c.Controller != nil {
		s.count(&next, c.Controller.Status())
	}
	return c, s.writeStatus(ctx, next, v)
}

func (s *syncer) count(next *Status, now provisioning.Status) {
	if !hasCounted(now) {
		s.wake(wakeDelay)
		return
	}
	next.Replicas = int32(now.Billed + unrecorded(now))
	next.ReadyReplicas = int32(now.Up)
	if unrecorded(now) > 0 { // No event says that such a machine has gone.
		s.wake(recheckInterval)
	}
}

func (s *syncer) writeStatus(ctx context.Context, next Status, v *verdict) error {
	status := s.object.ClusterStatus()
	if reflect.DeepEqual(*status, next) {
		return nil
	}
	was := status.headline()
	is := next.headline()
	if rest := reportGap - time.Since(s.tracked.reportedAt); was == is && rest > 0 {
		s.wake(rest)
		return nil
	}

	before := s.object.DeepCopyObject().(Object)
	*status = next
	if err := s.fleets.mgr.GetClient().Status().Patch(ctx, s.object, lockedPatch(before)); err != nil {
		return asSuperseded(err)
	}
	s.noteWrite(before)
	s.tracked.reportedAt = time.Now()

	switch {
	case is.isStalled && (!was.isStalled || was.reason != is.reason):
		s.fleets.emit(s.tracked, corev1.EventTypeWarning, is.reason, v.Message)
	case is.isReady && !was.isReady:
		s.fleets.emit(s.tracked, corev1.EventTypeNormal, is.reason, v.Message)
	}
	return nil
}

func (s *syncer) warn(reason, note string) {
	s.fleets.emit(s.tracked, corev1.EventTypeWarning, reason, note)
}

// emit records an event of an object.
func (f *Fleets) emit(o *tracked, eventType, reason, note string) {
	regarding := &metav1.PartialObjectMetadata{Namespace: o.key.Namespace, Name: o.key.Name, UID: o.uid}
	regarding.SetGroupVersionKind(f.gvk)
	// The recorder merges the events of an object that have the same reason and action, and keeps only the first note.
	action := fmt.Sprintf("Sync/%08x", crc32.ChecksumIEEE([]byte(note)))
	f.recorder.Eventf(regarding, nil, eventType, reason, action, "%s", truncate(note, maxNote))
}

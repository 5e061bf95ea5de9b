// This file decides whether a requested action is carried out, waits, or is refused.

package kube

import (
	"context"
	"errors"
	"fmt"
	"slices"
	"time"

	corev1 "k8s.io/api/core/v1"

	"github.com/swactor/provisioning"
)

const (
	// actionTimeout is how long one try of an action may keep a worker.
	actionTimeout = 20 * time.Second

	// requestLife is how long an action may wait. After that, it would come as a surprise to the person who has asked for it.
	requestLife = 10 * time.Minute
)

// errPostponed leaves an action for a later Sync, without holding up the other actions or the object.
var errPostponed = errors.New("kube: the action has to wait")

// A specState says whether the Spec of an object is the one in force.
type specState int

const (
	specInForce specState = iota
	specNotInForce
	specUndecided // the last try has failed, and the next may succeed
)

// A request is the annotation of an action, as this process first saw it.
type request struct {
	value      string
	seenAt     time.Time
	generation int64 // of the object when a leader first looked at the request, or 0
}

func (s *syncer) requestedActions() []action {
	return slices.DeleteFunc(slices.Clone(actions), func(a action) bool {
		_, isRequested := s.object.GetAnnotations()[string(a.key)]
		return !isRequested
	})
}

// noteRequests remembers when each action was asked for. A standby does so too, because there may be no leader for a long time.
func (s *syncer) noteRequests() {
	requests := make(map[actionKey]request)
	for _, a := range s.requestedActions() {
		value := s.annotation(string(a.key))
		r, isKnown := s.tracked.requests[a.key]
		if !isKnown || r.value != value {
			r = request{value: value, seenAt: time.Now()}
		}
		requests[a.key] = r
	}
	s.tracked.requests = requests
}

// dropStaleActions refuses the requests that were meant for another object (O8), for another spec, or for an earlier time.
func (s *syncer) dropStaleActions(ctx context.Context) error {
	for _, a := range s.requestedActions() {
		refusal := s.whyStale(a)
		if refusal != nil {
			if err := s.endAction(ctx, a, refusal); err != nil {
				return err
			}
			continue
		}
		r := s.tracked.requests[a.key]
		r.generation = s.object.GetGeneration()
		s.tracked.requests[a.key] = r
	}
	return nil
}

// whyStale returns the reason to drop a request, or nil. A pause waits for as long as it takes, because it destroys nothing, and
// a disk may depend on it.
func (s *syncer) whyStale(a action) error {
	switch r := s.tracked.requests[a.key]; {
	case !s.isOwner():
		return refuse("the object does not own its cluster yet; to say that it does, add the annotation %s", s.ownership())
	case a.key == actionPause:
		return nil
	case time.Since(r.seenAt) >= requestLife:
		return refuse("it could not be carried out within %v", requestLife)
	case r.generation != 0 && r.generation != s.object.GetGeneration():
		return refuse("the object has changed while the action was waiting")
	}
	return nil
}

// offerWithdrawals shows the actions that still wait.
func (s *syncer) offerWithdrawals(v *verdict) {
	for _, a := range s.requestedActions() {
		s.wake(recheckInterval)
		v.offer(s.annotateRemedy(fmt.Sprintf("the action %s has not been carried out yet. To withdraw it", a.key), string(a.key)+"-"))
	}
}

// runActions carries out each requested action, and then removes its annotation.
func (s *syncer) runActions(ctx context.Context, spec specState) error {
	for _, a := range s.requestedActions() {
		err := s.runAction(ctx, a, spec)
		if errors.Is(err, errPostponed) {
			continue
		}
		if err != nil && !errors.Is(err, provisioning.ErrInvalidConfig) {
			return fmt.Errorf("the action %s: %w", a.key, err)
		}
		if err := s.endAction(ctx, a, err); err != nil {
			return err
		}
	}
	return nil
}

func (s *syncer) runAction(ctx context.Context, a action, spec specState) error {
	c, err := s.term.Get(s.tracked.cluster)
	claimsDeletion := a.key == actionClaim && s.isDeleted() && !c.Deleting
	needsSpec := a.needsSpec && !c.Deleting
	switch {
	case err != nil && a.key == actionPause:
		return errPostponed
	case err != nil && !claimsDeletion:
		return refuse("the cluster does not run: %v", err)
	case needsSpec && spec == specUndecided:
		return errPostponed
	case needsSpec && spec == specNotInForce:
		return refuse("the spec of the object is not in force")
	case !a.takesOtherRun && s.namedRun() != c.RunID:
		return refuse("the object does not own the stored run")
	case a.disturbs && holdOf(c) == provisioning.HeldListening:
		return errPostponed
	case a.disturbs && holdOf(c) != "":
		return refuse("the cluster is held, because its store is a copy or a backup; first end the hold")
	}
	ctx, cancel := context.WithTimeout(ctx, actionTimeout)
	defer cancel()
	return a.run(s, ctx, c, s.annotation(string(a.key)))
}

// endAction removes a request, and says in an event what became of it.
func (s *syncer) endAction(ctx context.Context, a action, refusal error) error {
	value := s.annotation(string(a.key))
	err := s.patch(ctx, func() { removeAnnotation(s.object, string(a.key)) })
	if err != nil {
		return err
	}
	delete(s.tracked.requests, a.key)
	if refusal != nil {
		s.warn("ActionRefused", fmt.Sprintf("%s=%.130q: %v", a.key, value, refusal))
	} else {
		s.fleets.emit(s.tracked, corev1.EventTypeNormal, "ActionDone", fmt.Sprintf("%s=%.130q", a.key, value))
	}
	return nil
}

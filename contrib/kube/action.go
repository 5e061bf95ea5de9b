// This file carries out the actions that a person asks for with annotations.

package kube

import (
	"context"
	"errors"
	"fmt"
	"slices"
	"strconv"
	"strings"
	"time"

	corev1 "k8s.io/api/core/v1"

	"github.com/swactor/provisioning"
	"github.com/swactor/provisioning/clusters"
	"github.com/swactor/provisioning/members"
)

// actionTimeout is how long one try of an action may keep a worker.
const actionTimeout = 20 * time.Second

// An actionKey is the annotation that asks for an action. Its value says what to act on.
type actionKey string

const (
	// The value is the UID of the store. So one command can serve all objects, but a command for production fails in a copy.
	actionClaim  actionKey = prefix + "claim"
	actionResume actionKey = prefix + "resume"

	// The value is ignored.
	actionPause actionKey = prefix + "pause"

	// The value is a group.
	actionRetry           actionKey = prefix + "retry"
	actionRestart         actionKey = prefix + "restart"
	actionRestartTogether actionKey = prefix + "restart-together"
	actionConfirmProgram  actionKey = prefix + "confirm-program"
	actionErase           actionKey = prefix + "erase"
	actionLogs            actionKey = prefix + "logs"

	// The value has machines as SLOT/ATTEMPT, with commas between them. So a repeated action cannot hit a successor.
	actionDrain  actionKey = prefix + "drain"
	actionGiveUp actionKey = prefix + "give-up"

	// The value is a run.
	actionAdopt   actionKey = prefix + "adopt"
	actionReclaim actionKey = prefix + "reclaim"
)

// An action may be repeated after a crash. An error that wraps [provisioning.ErrInvalidConfig] refuses it for good.
type action struct {
	key actionKey
	run func(s *syncer, ctx context.Context, c clusters.Cluster, value string) error

	// needsSpec says that the action vouches for the stored Spec, so that has to be the one of the object.
	needsSpec bool

	// takesOtherRun says that the action also works while the object names another run than the store has.
	takesOtherRun bool
}

// actions are in the order in which they are carried out.
var actions = []action{
	{key: actionPause, run: (*syncer).pause},
	{key: actionClaim, run: (*syncer).claim, takesOtherRun: true},
	{key: actionConfirmProgram, run: onGroup(members.ConfirmProgram), needsSpec: true},
	{key: actionResume, run: (*syncer).resume, needsSpec: true},
	{key: actionRetry, run: onGroup(members.Retry)},
	{key: actionRestart, run: onGroup(members.Restart)},
	{key: actionRestartTogether, run: onGroup(members.RestartTogether)},
	{key: actionLogs, run: (*syncer).showLogs},
	{key: actionDrain, run: (*syncer).drain},
	{key: actionGiveUp, run: (*syncer).giveUp},
	{key: actionErase, run: onGroup(members.Erase)},
	{key: actionReclaim, run: (*syncer).reclaim},
	{key: actionAdopt, run: (*syncer).replaceRun, takesOtherRun: true},
}

// refuse returns the error of an action that must not be tried again.
func refuse(format string, args ...any) error {
	return fmt.Errorf("%w: %s", provisioning.ErrInvalidConfig, fmt.Sprintf(format, args...))
}

func (s *syncer) requestedActions() []action {
	return slices.DeleteFunc(slices.Clone(actions), func(a action) bool {
		_, isRequested := s.object.GetAnnotations()[string(a.key)]
		return !isRequested
	})
}

// dropCopiedActions removes the requests that came with a backup or a manifest, and so were meant for another object (O8).
func (s *syncer) dropCopiedActions(ctx context.Context) error {
	if s.isOwner() {
		return nil
	}
	for _, a := range s.requestedActions() {
		if err := s.endAction(ctx, a, refuse("the object did not own its cluster yet")); err != nil {
			return err
		}
	}
	return nil
}

// runActions carries out each requested action, and then removes its annotation. hasSpec says that the Spec of the object is in force.
func (s *syncer) runActions(ctx context.Context, hasSpec bool) error {
	for _, a := range s.requestedActions() {
		err := s.runAction(ctx, a, hasSpec)
		if err != nil && !errors.Is(err, provisioning.ErrInvalidConfig) {
			return fmt.Errorf("the action %s: %w", a.key, err)
		}
		if err := s.endAction(ctx, a, err); err != nil {
			return err
		}
	}
	return nil
}

func (s *syncer) runAction(ctx context.Context, a action, hasSpec bool) error {
	c, err := s.term.Get(s.tracked.cluster)
	switch {
	case err != nil:
		return refuse("the cluster does not run: %v", err)
	case a.needsSpec && !hasSpec && !c.Deleting:
		return refuse("the spec of the object is not in force")
	case !a.takesOtherRun && s.namedRun() != c.RunID:
		return refuse("the object does not own the stored run")
	}
	ctx, cancel := context.WithTimeout(ctx, actionTimeout)
	defer cancel()
	return a.run(s, ctx, c, s.annotation(string(a.key)))
}

// endAction removes a request, and says in an event what became of it.
func (s *syncer) endAction(ctx context.Context, a action, refusal error) error {
	value := s.annotation(string(a.key))
	err := s.patch(ctx, func() { removeAnnotation(s.object, string(a.key)) })
	switch {
	case err != nil:
		return err
	case refusal != nil:
		s.fleets.emit(s.tracked, corev1.EventTypeWarning, "ActionRefused", fmt.Sprintf("%s=%.130q: %v", a.key, value, refusal))
	default:
		s.fleets.emit(s.tracked, corev1.EventTypeNormal, "ActionDone", fmt.Sprintf("%s=%.130q", a.key, value))
	}
	return nil
}

// A groupAction is a function of package members.
type groupAction func(context.Context, *provisioning.Controller, provisioning.NodeGroupID) error

func onGroup(do groupAction) func(*syncer, context.Context, clusters.Cluster, string) error {
	return func(_ *syncer, ctx context.Context, c clusters.Cluster, group string) error {
		if err := checkGroup(c, group); err != nil {
			return err
		}
		return do(ctx, c.Controller, provisioning.NodeGroupID(group))
	}
}

func checkGroup(c clusters.Cluster, group string) error {
	_, isDesired := c.Spec.Groups[provisioning.NodeGroupID(group)]
	_, isLeaving := c.Conditions[provisioning.NodeGroupID(group)]
	if !isDesired && !isLeaving {
		return refuse("the cluster has no group %.130q", group)
	}
	return nil
}

func (s *syncer) storeUID() string { return string(s.term.store.UID()) }

func (s *syncer) checkStoreUID(value string) error {
	if value != s.storeUID() {
		return refuse("the value must be the UID of the secret %s", s.fleets.config.storeKey())
	}
	return nil
}

func (s *syncer) pause(ctx context.Context, c clusters.Cluster, _ string) error {
	return c.Controller.Pause(ctx)
}

func (s *syncer) claim(ctx context.Context, c clusters.Cluster, storeUID string) error {
	if err := s.checkStoreUID(storeUID); err != nil {
		return err
	}
	return c.Controller.Claim(ctx)
}

// resume first lets the quorums take their members back. Otherwise it would rent other machines for their slots.
func (s *syncer) resume(ctx context.Context, c clusters.Cluster, storeUID string) error {
	if err := s.checkStoreUID(storeUID); err != nil {
		return err
	}
	if _, err := s.term.WaitListed(ctx, s.tracked.cluster); err != nil {
		return err
	}
	return c.Controller.Resume(ctx)
}

const actionReason = "requested with an annotation"

func (s *syncer) drain(ctx context.Context, c clusters.Cluster, machines string) error {
	keys, err := parseMachines(c.RunID, machines)
	for _, key := range keys {
		if !slices.ContainsFunc(c.Controller.Billed(), func(slot provisioning.BilledSlot) bool { return slot.Key == key }) {
			return noSuchMachine(key)
		}
	}
	for _, key := range keys {
		err = errors.Join(err, c.Controller.Retire(ctx, key, actionReason))
	}
	return err
}

func (s *syncer) giveUp(ctx context.Context, c clusters.Cluster, machines string) error {
	keys, refusal := parseMachines(c.RunID, machines)
	for _, key := range keys {
		if !c.Controller.Lost(key.Token(), actionReason) {
			refusal = errors.Join(refusal, noSuchMachine(key))
		}
	}
	if err := c.Controller.WaitStored(ctx); err != nil {
		return err
	}
	return refusal
}

func noSuchMachine(key provisioning.ExternalKey) error {
	return refuse("the cluster has no machine %.200q", formatMachines(key))
}

func formatMachines(keys ...provisioning.ExternalKey) string {
	var names []string
	for _, key := range keys {
		names = append(names, fmt.Sprintf("%s/%d", key.Node, key.Attempt))
	}
	return strings.Join(names, ",")
}

func parseMachines(run provisioning.RunID, text string) (keys []provisioning.ExternalKey, err error) {
	for name := range strings.SplitSeq(text, ",") {
		slot, number, _ := strings.Cut(name, "/")
		attempt, err := strconv.ParseUint(number, 10, 64)
		if err != nil {
			return nil, refuse("%.200q is not a machine, such as db-0/7", name)
		}
		keys = append(keys, provisioning.ExternalKey{Run: run, Node: provisioning.LogicalNodeID(slot), Attempt: provisioning.NodeAttemptID(attempt)})
	}
	return keys, nil
}

// reclaim destroys a run only if its machines report under the name of the object, so nobody can destroy those of another.
func (s *syncer) reclaim(ctx context.Context, _ clusters.Cluster, run string) error {
	backend, isConfigured := s.term.backends.Load(s.tracked.cluster)
	if !isConfigured || !slices.Contains(s.forgottenRuns(), provisioning.RunID(run)) {
		return refuse("no machine of the run %.130q reports under the name of this object", run)
	}
	return provisioning.Reclaim(ctx, backend.(provisioning.EffectBackend), provisioning.RunID(run))
}

// replaceRun deletes the stored cluster to make room for another run. The object names that run first, so that a crash in
// between leads back here.
func (s *syncer) replaceRun(ctx context.Context, c clusters.Cluster, value string) error {
	run := provisioning.RunID(value)
	isKnown := run == s.namedRun() || slices.Contains(s.forgottenRuns(), run)
	if !isKnown || run == c.RunID {
		return refuse("the run %.130q is no forgotten run of this object", run)
	}
	if run != s.namedRun() {
		if err := s.patch(ctx, func() { setAnnotation(s.object, RunAnnotation, value) }); err != nil {
			return err
		}
	}
	if holdOf(c) == provisioning.HeldListening {
		return errors.New("the store may be a copy, so no cluster is deleted until the machines are listed and heard")
	}
	err := s.term.Delete(ctx, s.tracked.cluster)
	if errors.Is(err, provisioning.ErrUnclaimed) {
		return fmt.Errorf("%w: %w", provisioning.ErrInvalidConfig, err)
	}
	return err
}

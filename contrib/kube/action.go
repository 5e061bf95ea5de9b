// This file defines the actions that a person asks for with annotations.

package kube

import (
	"context"
	"errors"
	"fmt"
	"slices"
	"strconv"
	"strings"

	"github.com/swactor/provisioning"
	"github.com/swactor/provisioning/clusters"
	"github.com/swactor/provisioning/members"
)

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
	actionDiscard actionKey = prefix + "discard"
)

// An action may be repeated after a crash. An error that wraps [provisioning.ErrInvalidConfig] refuses it for good.
type action struct {
	key actionKey
	run func(s *syncer, ctx context.Context, c clusters.Cluster, value string) error

	// needsSpec says that the action vouches for the stored Spec, so that has to be the one of the object.
	needsSpec bool

	// disturbs says that the action stops commands or destroys machines. A held store would keep that order, and carry it out
	// whenever its hold ends, as at a fail-over.
	disturbs bool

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
	{key: actionRestart, run: onGroup(members.Restart), disturbs: true},
	{key: actionRestartTogether, run: onGroup(members.RestartTogether), disturbs: true},
	{key: actionLogs, run: (*syncer).showLogs},
	{key: actionDrain, run: (*syncer).drain, disturbs: true},
	{key: actionGiveUp, run: (*syncer).giveUp, disturbs: true},
	{key: actionErase, run: onGroup(members.Erase), needsSpec: true, disturbs: true},
	{key: actionReclaim, run: (*syncer).reclaim},
	{key: actionDiscard, run: (*syncer).discard, needsSpec: true},
	{key: actionAdopt, run: (*syncer).replaceRun, takesOtherRun: true},
}

// refuse returns the error of an action that must not be tried again.
func refuse(format string, args ...any) error {
	return fmt.Errorf("%w: %s", provisioning.ErrInvalidConfig, fmt.Sprintf(format, args...))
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
	s.isClaimed = s.isClaimed || c.Controller == nil
	return s.term.ClaimCluster(ctx, s.tracked.cluster)
}

// resume first lets the quorums take their members back. Otherwise it would rent other machines for their slots.
func (s *syncer) resume(ctx context.Context, c clusters.Cluster, storeUID string) error {
	if err := s.checkStoreUID(storeUID); err != nil {
		return err
	}
	if _, err := s.term.WaitListed(ctx, s.tracked.cluster); err != nil {
		return err
	}
	hasVanished, err := s.hasVanished(ctx, c)
	if err != nil {
		return err
	}
	if hasVanished {
		return refuse("the provider lists no machine of the run, so new members would wait for a quorum that is gone")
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
	if !isConfigured || !s.isReporting(provisioning.RunID(run)) {
		return refuse("no machine of the run %.130q reports under the name of this object", run)
	}
	return provisioning.Reclaim(ctx, backend.(provisioning.EffectBackend), provisioning.RunID(run))
}

// replaceRun deletes the stored cluster to make room for another run. The object names that run first, so that a crash in
// between leads back here.
func (s *syncer) replaceRun(ctx context.Context, c clusters.Cluster, value string) error {
	run := provisioning.RunID(value)
	if run == c.RunID {
		return refuse("the store has the run %s already", run)
	}
	if err := s.proveRun(ctx, run); err != nil {
		return err
	}
	if run != s.namedRun() {
		if err := s.patch(ctx, func() { setAnnotation(s.object, RunAnnotation, value) }); err != nil {
			return err
		}
	}
	return s.deleteStored(ctx, c)
}

// proveRun returns nil if a run belongs to the object and has machines. Its annotation alone may come from an old export.
func (s *syncer) proveRun(ctx context.Context, run provisioning.RunID) error {
	isReporting := s.isReporting(run)
	switch {
	case isReporting:
	case s.term.restOfHearing() > 0:
		return errPostponed
	case s.term.home != nil || run != s.namedRun():
		return refuse("no machine of the run %.130q reports under the name of this object", run)
	}

	isListed, err := s.isListed(ctx, run)
	switch {
	case errors.Is(err, provisioning.ErrNoLister) && isReporting:
		return nil
	case errors.Is(err, provisioning.ErrNoLister):
		return refuse("the backend cannot list machines, so nothing shows that the run %.130q has machines", run)
	case err != nil:
		return err
	case !isListed:
		return refuse("the provider lists no machine of the run %.130q", run)
	}
	return nil
}

// discard deletes a restored cluster whose machines are gone, so that the object begins again. The object gives up the run last.
// After a crash in between, it shows MachinesGone again.
func (s *syncer) discard(ctx context.Context, c clusters.Cluster, run string) error {
	if provisioning.RunID(run) != c.RunID {
		return refuse("the store has the run %s under this name", c.RunID)
	}
	hasVanished, err := s.hasVanished(ctx, c)
	if err != nil {
		return err
	}
	if !hasVanished {
		return refuse("only a restored quorum can be discarded, and only if no machine of its run is left")
	}
	if err := s.deleteStored(ctx, c); err != nil {
		return err
	}
	s.wake(wakeDelay)
	return s.patch(ctx, func() { removeAnnotation(s.object, RunAnnotation) })
}

func (s *syncer) deleteStored(ctx context.Context, c clusters.Cluster) error {
	if holdOf(c) == provisioning.HeldListening {
		return errors.New("the store may be a copy, so no cluster is deleted until the machines are listed and heard")
	}
	err := s.term.Delete(ctx, s.tracked.cluster)
	if errors.Is(err, provisioning.ErrUnclaimed) {
		return fmt.Errorf("%w: %w", provisioning.ErrInvalidConfig, err)
	}
	return err
}

// This file keeps in touch with a machine whose drain is held. The controller ignores the health of such a machine, and follows
// it only if it has been ready.

package members

import (
	"context"
	"errors"
	"time"

	"github.com/swactor/provisioning"
	"github.com/swactor/provisioning/internal/core/lifecycle"
	"github.com/swactor/provisioning/internal/supervise/relay"
	"github.com/swactor/provisioning/members/internal/machine"
)

const (
	checkInterval = 10 * time.Second
	checkTimeout  = 10 * time.Second
)

// followHeld lets a member report that has to leave, and was not ready when an earlier process ended. The
// controller follows only nodes that have been ready, and phonehome refuses a machine that it does not know.
// So a member that has caught up meanwhile would look dead for as long as its drain is held.
//
// It also withdraws the order to drain from a member that has to stay after all, so that a reboot starts it again (M17).
func (dr *drains) followHeld(ctx context.Context, req provisioning.DrainNodeRequest) {
	dr.keeper.mu.Lock()
	m := dr.ByKey[req.Key]
	follower := dr.follower
	c := dr.controller
	isRecalled := m != nil && m.Departure.IsRecalled()
	isUnknown := m != nil && m.IsUnknownToBackend() || dr.IsUnlocated(req.Key)
	canFollow := follower != nil && machine.RunsScript(&req.Spec.Boot)
	due := canFollow && (isUnknown || isRecalled)
	dr.keeper.mu.Unlock()
	if !due {
		return
	}
	if isRecalled {
		ctx = relay.WithReprieve(ctx)
	}
	if err := follower.Follow(ctx, followRequest(c, req)); err != nil {
		dr.log().Warn("a member that has to leave cannot be followed, so it counts as silent", "node", req.Key.Node, "error", err, "run", req.Key.Run)
		return
	}
	dr.keeper.mu.Lock()
	defer dr.keeper.mu.Unlock()
	if m != nil {
		m.Contact.Follow()
		m.ConfirmRecall(dr.Now)
	}
}

func followRequest(c *provisioning.Controller, req provisioning.DrainNodeRequest) provisioning.FollowRequest {
	return provisioning.FollowRequest{
		Key: req.Key, Spec: req.Spec, Lease: req.Lease, Endpoint: req.Endpoint, Swactor: req.Swactor,
		Sink: provisioning.BootstrapSink{Node: req.Key.Node, Attempt: req.Key.Attempt, Deliver: c.Deliver},
	}
}

// checkHeld asks the backend about a member that has to leave, because the controller ignores the health of such a node.
// Without the script, that is the only news, and the other members rely on it until its turn. With the script, it
// keeps a member from coming back that the controller would only suspect again.
func (dr *drains) checkHeld(ctx context.Context, req provisioning.DrainNodeRequest) {
	dr.keeper.mu.Lock()
	m := dr.ByKey[req.Key]
	checker := dr.checker
	c := dr.controller
	mayServe := m != nil && m.WasReady && !m.Departure.IsReleased()
	matters := mayServe && (!m.Scripted || dr.MayComeBack(m))
	due := checker != nil && matters && dr.Now.Since(m.Departure.CheckedAt()) >= checkInterval
	if due {
		m.Departure.BeginCheck(dr.Now)
	}
	dr.keeper.mu.Unlock()
	if !due {
		return
	}
	ctx, cancel := context.WithTimeout(ctx, checkTimeout)
	defer cancel()
	err := checker.CheckNode(ctx, provisioning.CheckNodeRequest(followRequest(c, req)))
	dr.keeper.mu.Lock()
	defer dr.keeper.mu.Unlock()
	switch {
	case err == nil:
		// A member that has never failed a check was suspected by the program, which knows better.
		hasRecovered := m.Departure.Check() == machine.Failed || m.Leave.Why == lifecycle.Lost || dr.SparesNone()
		if !m.Scripted && hasRecovered && dr.MayComeBack(m) {
			dr.deliver(m, provisioning.NodeProven, "")
		}
		m.Departure.NoteCheck(machine.Passed)
	case !errors.Is(err, provisioning.ErrNotStarted) && !errors.Is(err, provisioning.ErrThrottled):
		m.Departure.NoteCheck(machine.Failed)
	}
}

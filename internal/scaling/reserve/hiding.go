// This file keeps the controller from taking a stopped machine for a dead one. It also puts the current address into
// the calls for a machine that was started again, because its node keeps the first one.

package reserve

import (
	"cmp"
	"context"
	"errors"
	"iter"
	"strings"
	"time"

	"github.com/swactor/provisioning"
	"github.com/swactor/provisioning/internal/core/seam"
)

// hiding wraps a Stopper for one group. The wrappers of several groups nest.
type hiding struct {
	Stopper
	seam.Local
	keeper *Keeper
}

func newHiding(inner Stopper, k *Keeper) *hiding {
	h := &hiding{Stopper: inner, keeper: k}
	if seam.IsLocal(inner) { // it adds no request
		h.Local = seam.NewLocal(h)
	}
	h.Local = h.WithHome(seam.HomeOf(inner))
	return h
}

// owns reports whether a machine belongs to the group. The name of a node is that of its group, a hyphen and a number.
func (h *hiding) owns(key provisioning.ExternalKey) bool {
	dash := strings.LastIndexByte(string(key.Node), '-')
	return dash >= 0 && provisioning.NodeGroupID(key.Node[:dash]) == h.keeper.group
}

// status returns the zero value, which is that of a running machine, for the machines of other groups.
func (h *hiding) status(ctx context.Context, key provisioning.ExternalKey) (Status, error) {
	if !h.owns(key) {
		return Status{}, nil
	}
	t, err := h.keeper.current(ctx)
	if err != nil {
		return Status{}, err
	}
	return t.Status(key), nil
}

// ListMachines does not call a machine dead that was stopped on purpose.
func (h *hiding) ListMachines(ctx context.Context, run provisioning.RunID) iter.Seq2[provisioning.Machine, error] {
	return func(yield func(provisioning.Machine, error) bool) {
		t, err := h.keeper.current(ctx)
		if err != nil {
			yield(provisioning.Machine{}, err)
			return
		}
		began := t.now()
		for listed, err := range h.Stopper.ListMachines(ctx, run) {
			// A list may outlast its Run, and only the term of the next one knows the later stops.
			if err == nil && h.keeper.latest().explains(listed, began) {
				if reader := seam.ListReaderOf(ctx); reader != nil && listed.Dead {
					reader.NoteStopped(listed.Key.Token())
				}
				listed.Dead, listed.Silent = false, false
			}
			if !yield(listed, err) {
				return
			}
		}
	}
}

var errOff = provisioning.NotStarted(errors.New("reserve: the machine does not run"))

// CheckNode passes a stopped machine, because a rollout waits for the first check of each node after a restart.
// It has no news about any other that does not run, or whose stop has begun during the check.
func (h *hiding) CheckNode(ctx context.Context, req provisioning.CheckNodeRequest) error {
	var result error
	s, err := h.status(ctx, req.Key)
	if err == nil && s.State == Running {
		req.Endpoint = cmp.Or(s.Endpoint, req.Endpoint)
		result = h.Stopper.CheckNode(ctx, req)
		s, err = h.status(ctx, req.Key)
	}
	switch {
	case err == nil && s.State != Running && seam.IsVoter(ctx):
		return seam.ErrNoEvidence
	case err != nil, s.State == Stopped:
		return err
	case s.State == Running:
		return result
	}
	return errOff
}

// askTime is how long a machine that should be stopped gets to show that it runs.
const askTime = 10 * time.Second

// DrainNode succeeds for a machine that does not run. It has got no job since its stop began. But its memo may
// come from a backup, so a machine that passes a check is drained like any other.
func (h *hiding) DrainNode(ctx context.Context, req provisioning.DrainNodeRequest) error {
	s, err := h.status(ctx, req.Key)
	req.Endpoint = cmp.Or(s.Endpoint, req.Endpoint)
	if err != nil || s.State != Running && !h.answers(ctx, req) {
		return err
	}
	return h.Stopper.DrainNode(ctx, req)
}

func (h *hiding) answers(ctx context.Context, req provisioning.DrainNodeRequest) bool {
	ctx, cancel := context.WithTimeout(ctx, askTime)
	defer cancel()
	return h.Stopper.CheckNode(ctx, provisioning.CheckNodeRequest{Key: req.Key, Spec: req.Spec, Lease: req.Lease, Endpoint: req.Endpoint, Swactor: req.Swactor}) == nil
}

// DestroyLease ends a stop or a start that is under way, and deletes the memo afterwards.
func (h *hiding) DestroyLease(ctx context.Context, req provisioning.DestroyLeaseRequest) error {
	t := h.keeper.latest()
	known := t != nil && t.interrupt(req.Key, req.Lease)
	err := h.Stopper.DestroyLease(ctx, req)
	if known && err == nil {
		t.forget(ctx, req.Key)
	}
	return err
}

// ValidateGroup adds the reasons why the machines of the group cannot be stopped.
func (h *hiding) ValidateGroup(group provisioning.NodeGroupSpec) (faults []provisioning.ShapeFault) {
	if validator, ok := h.Stopper.(provisioning.GroupValidator); ok {
		faults = append(faults, validator.ValidateGroup(group)...)
	}
	if group.GroupID == h.keeper.group {
		faults = append(faults, h.ValidateStop(group)...)
	}
	return faults
}

// Follow calls the wrapped backend if that is a [provisioning.Follower].
func (h *hiding) Follow(ctx context.Context, req provisioning.FollowRequest) error {
	follower, ok := h.Stopper.(provisioning.Follower)
	if !ok {
		return nil
	}
	s, err := h.status(ctx, req.Key)
	if err != nil {
		return err
	}
	req.Endpoint = cmp.Or(s.Endpoint, req.Endpoint)
	err = follower.Follow(ctx, req)
	if errors.Is(err, provisioning.ErrLeaseLost) { // which would make a stopped machine suspected
		if s, unknown := h.status(ctx, req.Key); unknown != nil || s.State != Running {
			return unknown
		}
	}
	return err
}

// BootLog calls the wrapped backend if that is a [provisioning.BootLogger].
func (h *hiding) BootLog(key provisioning.ExternalKey) string {
	if logger, ok := h.Stopper.(provisioning.BootLogger); ok {
		return logger.BootLog(key)
	}
	return ""
}

func (h *hiding) Simulated() bool { return seam.IsSimulated(h.Stopper) }

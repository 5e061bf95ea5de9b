// This file gives up the machines that are kept only for their data.

package daemon

import (
	"context"
	"errors"
	"fmt"
	"io"
	"log/slog"
	"net/http"
	"slices"
	"time"

	"github.com/swactor/provisioning"
	"github.com/swactor/provisioning/cmd/provisiond/internal/control"
	"github.com/swactor/provisioning/cmd/provisiond/internal/leader"
	"github.com/swactor/provisioning/internal/core/lifecycle"
	"github.com/swactor/provisioning/internal/scaling/sizing"
	"github.com/swactor/provisioning/members"
)

// erasable returns the machines of a group, or why they must not be erased. It takes two steps to lose data:
// the file has to do without the group first.
func erasable(t *leader.Term, id provisioning.NodeGroupID) (machines []control.Erasable, err error) {
	switch g := t.Fleet.File.Group(id); {
	case t.Status().Hold != "":
		return nil, errors.New(`the run is held, because its store may be a copy or a backup; "provisiond status" says what ends that`)
	case t.Status().PauseReason != "":
		return nil, errors.New(`the run is paused, because it has found machines that the store lacks; put the latest store back, or run "provisiond resume" first`)
	case g != nil && g.Membership() != members.Quorum:
		return nil, fmt.Errorf("%s is not a quorum, so a count of 0 or its removal from the file gives its machines back", id)
	case g != nil && g.Spec.Count > 0:
		return nil, fmt.Errorf(`the file in force gives %s a count of %d; set that to 0 or remove the group, and run "provisiond reload" first`, id, g.Spec.Count)
	}
	for _, m := range sizing.MachinesOf(t.Controller, id) {
		if m.IsOrphan() && t.Status().Paused {
			return nil, fmt.Errorf(`%s has forgotten machines, which stay during a pause; run "provisiond resume" first`, id)
		}
		if m.IsOrphan() || t.Fleet.Holds(id) {
			machines = append(machines, control.Erasable{Key: m.Key, RentedFor: m.RentedFor, Lease: m.Lease})
		}
	}
	if len(machines) == 0 && t.Status().Forgotten > 0 {
		return nil, fmt.Errorf("no machine of %q is on record; forgotten ones are recorded within about 15 minutes, so give the command again then", id)
	} else if len(machines) == 0 {
		return nil, fmt.Errorf(`no machine of %q is kept for its data; "provisiond status" names the groups that have any`, id)
	}
	return machines, nil
}

func serveErasable(t *leader.Term, w http.ResponseWriter, r *http.Request) {
	machines, err := erasable(t, provisioning.NodeGroupID(r.FormValue("group")))
	if err != nil {
		http.Error(w, err.Error(), http.StatusConflict)
		return
	}
	control.SendJSON(w, machines)
}

// serveErase takes the token of each machine that the operator has seen, and ends when they are all gone.
func (s *Service) serveErase(t *leader.Term, w http.ResponseWriter, r *http.Request) {
	id, confirmed := provisioning.NodeGroupID(r.FormValue("group")), r.URL.Query()["machine"]
	control.Stream(func(ctx context.Context, out io.Writer) error {
		if !t.IsInForce() {
			return errors.New("the service is applying its file; give the command again")
		}
		machines, err := erasable(t, id)
		if err != nil {
			return err
		}
		if slices.ContainsFunc(machines, func(m control.Erasable) bool { return !slices.Contains(confirmed, m.Key.Token()) }) {
			return fmt.Errorf("nothing is erased, because %s has got further machines; give the command again", id)
		}
		slog.Warn("an operator erases a group", "group", id, "machines", len(machines))
		sizing.NoteErasure(t.Controller, id)
		if err := giveUp(ctx, t.Controller, machines); err != nil {
			return fmt.Errorf("the request to erase the group is not stored yet, and may still take effect: %w", err)
		}
		fmt.Fprintln(out, "The machines are given up. Waiting until the provider has destroyed them.")
		return s.awaitGone(ctx, machines)
	})(w, r)
}

func giveUp(ctx context.Context, c *provisioning.Controller, machines []control.Erasable) error {
	for _, m := range machines {
		sizing.GiveUp(c, m.Key)
	}
	ctx, cancel := context.WithTimeout(ctx, time.Minute)
	defer cancel()
	return c.WaitStored(ctx)
}

// awaitGone returns once none of some machines is billed. It outlasts a reload.
func (s *Service) awaitGone(ctx context.Context, machines []control.Erasable) error {
	for late := time.After(requestTimeout); ; {
		select {
		case <-time.After(time.Second):
		case <-late:
			return fmt.Errorf(`machines are left after %v; the service goes on trying, and "provisiond status" says why`, requestTimeout)
		case <-ctx.Done():
			return ctx.Err()
		}
		if t := s.leader.Term(); t != nil && !isAnyLeft(t.Controller, machines) {
			return nil
		}
	}
}

func isAnyLeft(c *provisioning.Controller, machines []control.Erasable) bool {
	return slices.ContainsFunc(machines, func(m control.Erasable) bool {
		n := lifecycle.InSlot(c.Driver(), m.Key.Node)
		return n.Key == m.Key && n.HasMachine()
	})
}

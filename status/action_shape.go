// This file prepares the actions that change a group of the shape.

package status

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"net/http"
	"reflect"
	"slices"
	"strconv"
	"strings"

	"github.com/swactor/provisioning"
)

const standInNote = " The list includes stand-ins (temporary replacements for other nodes), which may stay for as long as they are needed."

func (r request) rollBack() (change, error) {
	id := provisioning.NodeGroupID(r.id)
	var from, to provisioning.NodeGroupSpec
	c, plan, err := r.editGroup(id, func(s provisioning.ClusterShape) error {
		worked, ok := r.controller.Fallback(id)
		if !ok {
			return refuse(http.StatusConflict, "group %s has no earlier configuration that worked", id)
		}
		from, to = *s.Group(id), worked
		to.Count, to.Except = from.Count, from.Except
		*s.Group(id) = to
		return nil
	})
	if err != nil {
		return change{}, err
	}
	pace, image := "in turn", ""
	if to.Shape.Image != from.Shape.Image {
		image = fmt.Sprintf(", with the image %q", to.Shape.Image)
	}
	if plan.ReadyLost > plan.InTurn {
		pace = "all at once"
	}
	c.text = fmt.Sprintf("Group %s goes back to the configuration that worked%s. Nodes with another configuration are replaced %s, "+
		"including those that start before you confirm. %s", id, image, pace, c.text)
	r.addSurge(&c, &from)
	if from.Rollout.Surge != 0 {
		c.text += standInNote
	}
	// A rollout or a pool changes the machines faster than a person can confirm them.
	from.Count, from.Except, to.Count, to.Except = 0, nil, 0, nil
	c.basis = []provisioning.NodeGroupSpec{from, to}
	return c, nil
}

// addSurge adds the temporary nodes of a group to those that a change ends. A plan omits them.
func (r request) addSurge(c *change, g *provisioning.NodeGroupSpec) {
	planned, id, count, covered := c.ends, g.GroupID, g.Count, make(map[int]bool)
	for _, cover := range r.controller.Driver().Covers(id) {
		covered[cover.Slot] = true
	}
	c.ends = func(e *provisioning.Explanation) bool {
		return planned(e) || e.Group == id && e.Intent == provisioning.Active && e.Covers == "" && (indexOf(e) >= count || covered[indexOf(e)])
	}
}

func (r request) release() (change, error) {
	e, ok := r.controller.Explain(provisioning.LogicalNodeID(r.id))
	if !ok {
		return change{}, fmt.Errorf("%w: %s", provisioning.ErrUnknownSlot, r.id)
	}
	return r.editSize(e.Group, func(s provisioning.ClusterShape) error { return s.Release(cmp.Or(e.Covers, e.Node)) })
}

func (r request) resize() (change, error) {
	count, err := strconv.ParseUint(strings.TrimSpace(r.count), 10, 30)
	if err != nil {
		return change{}, refuse(http.StatusBadRequest, "count must be a number of nodes, not %q", r.count)
	}
	id, size := provisioning.NodeGroupID(r.id), int(count)
	return r.editSize(id, func(s provisioning.ClusterShape) error {
		g := s.Group(id)
		for sizeOf(g) > size { // the highest slots go, and released ones stay empty
			g.Count--
			below, _ := slices.BinarySearch(g.Except, g.Count)
			g.Except = g.Except[:below]
		}
		return s.Grow(id, size-sizeOf(g))
	})
}

func sizeOf(g *provisioning.NodeGroupSpec) int { return g.Count - len(g.Except) }

// editSize is editGroup for an edit that changes the number of nodes.
func (r request) editSize(id provisioning.NodeGroupID, edit func(provisioning.ClusterShape) error) (change, error) {
	if r.controller.Tenant(id) != nil {
		return change{}, refuse(http.StatusConflict, "the size of group %s is set by its pool", id)
	}
	var from provisioning.NodeGroupSpec
	var to int
	c, _, err := r.editGroup(id, func(s provisioning.ClusterShape) error {
		from = *s.Group(id)
		err := edit(s)
		to = sizeOf(s.Group(id))
		return err
	})
	c.text = fmt.Sprintf("The size of group %s goes from %d to %d. %s", id, sizeOf(&from), to, c.text)
	if err == nil && to < sizeOf(&from) && from.Rollout.Surge != 0 {
		r.addSurge(&c, &from)
		c.text += standInNote
	}
	if err == nil && to < sizeOf(&from) {
		c.text += " Nodes that wait for their turn to leave may get it sooner."
	}
	return c, err
}

// editGroup prepares an update of one group. It is refused if another one changes that
// group first.
func (r request) editGroup(id provisioning.NodeGroupID, edit func(provisioning.ClusterShape) error) (change, provisioning.UpdatePlan, error) {
	shape := r.controller.Shape()
	group := shape.Group(id)
	if group == nil {
		return change{}, provisioning.UpdatePlan{}, fmt.Errorf("%w: %s", provisioning.ErrUnknownGroup, id)
	}
	before := *group
	if err := edit(shape); err != nil {
		return change{}, provisioning.UpdatePlan{}, err
	}
	plan, err := r.plan(shape, &before)
	planned := make(map[provisioning.LogicalNodeID]bool)
	for _, slot := range slices.Concat(plan.Replaces, plan.Deletes) {
		planned[slot.Node] = slot.Group == id
	}
	c := change{
		text: r.drainNote(id, true),
		ends: func(e *provisioning.Explanation) bool { return planned[e.Node] && e.Intent == provisioning.Active },
		apply: func(ctx context.Context) error {
			stale := false
			err := r.controller.Update(ctx, func(s *provisioning.ClusterShape) {
				if stale = !reflect.DeepEqual(s.Group(id), &before); !stale {
					*s.Group(id) = *group
				}
			})
			if err == nil && stale {
				return errStale
			}
			return err
		},
	}
	c.warning = capWarning(r.controller.Status(), group, plan)
	if plan.Paused {
		c.text += " The cluster is paused, so some of this may wait until you resume."
	}
	return c, plan, err
}

// plan returns the plan for the current shape with one edited group. Of the slots that are only
// added it lists just one. A million of them would take half a gigabyte, and the page asks for a
// preview at each key.
func (r request) plan(shape provisioning.ClusterShape, before *provisioning.NodeGroupSpec) (provisioning.UpdatePlan, error) {
	g, reach := *shape.Group(before.GroupID), before.Count+1
	for _, n := range r.controller.Driver().NodesOf(g.GroupID) { // a surge has nodes above the count
		reach = max(reach, n.Record.Index+2)
	}
	if g.Count > reach {
		// Only the controller knows its MaxNodes. It validates a changed shape that still has the
		// current generation, and then refuses it without making a plan.
		if _, err := r.controller.PlanUpdate(shape); errors.Is(err, provisioning.ErrInvalidShape) {
			return provisioning.UpdatePlan{}, err
		}
		g.Count, shape.Groups = reach, slices.Clone(shape.Groups)
		*shape.Group(g.GroupID) = g
	}
	shape.Generation = 0
	return r.controller.PlanUpdate(shape)
}

// This file collects the failures of machines for the tasks, which count them at their next look.

package members

import (
	"maps"
	"sync"

	"github.com/swactor/provisioning"
	"github.com/swactor/provisioning/members/internal/group"
	"github.com/swactor/provisioning/members/internal/task"
)

// mishapBoxes has a lock of its own, so that a pass never waits for the keeper. One hook fills all boxes, because a controller
// may outlive thousands of tasks, and a hook cannot be removed.
type mishapBoxes struct {
	mu     sync.Mutex
	source *provisioning.Controller
	all    map[mishapBox][]task.Mishap
}

// mishapBox names a task, and a group that it watches: its own, or a sidecar.
type mishapBox struct{ reader, group provisioning.NodeGroupID }

// TakeMishaps implements [task.Keeper].
func (ru *runs) TakeMishaps(watched provisioning.NodeGroupID) []task.Mishap {
	b := &ru.keeper.mishaps
	box := mishapBox{ru.ID, watched}
	b.mu.Lock()
	defer b.mu.Unlock()
	if c := ru.controller; b.source != c {
		b.source = c
		b.all = make(map[mishapBox][]task.Mishap)
		c.OnEvent(func(e provisioning.Event) { b.add(c, &e) })
	}
	found := b.all[box]
	b.all[box] = nil
	return found
}

func (b *mishapBoxes) add(source *provisioning.Controller, e *provisioning.Event) {
	m, is := task.MishapOf(e)
	if !is {
		return
	}
	b.mu.Lock()
	defer b.mu.Unlock()
	for box, found := range b.all {
		if source == b.source && box.group == group.Of(e.Node) {
			b.all[box] = append(found, m)
		}
	}
}

func (b *mishapBoxes) drop(reader provisioning.NodeGroupID) {
	b.mu.Lock()
	defer b.mu.Unlock()
	maps.DeleteFunc(b.all, func(box mishapBox, _ []task.Mishap) bool { return box.reader == reader })
}

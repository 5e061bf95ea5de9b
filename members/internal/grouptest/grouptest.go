// Package grouptest makes views for the tests of the kinds.
package grouptest

import (
	"github.com/swactor/provisioning"
	"github.com/swactor/provisioning/members/internal/group"
	"github.com/swactor/provisioning/members/internal/machine"
	"pgregory.net/rapid"
)

// ViewOf returns a group of ready machines with the script, which have not reported yet. The caller gives it a kind.
func ViewOf(size int) *group.View {
	v := new(group.View)
	v.Slots, v.ByKey = size, make(map[provisioning.ExternalKey]*machine.Machine)
	for i := range size {
		key := provisioning.ExternalKey{Node: provisioning.NewLogicalNodeID("g", i), Attempt: provisioning.NodeAttemptID(i + 1)}
		m := &machine.Machine{Node: machine.Node{Entry: machine.Entry{Key: key, Index: i, State: machine.Up}, Scripted: true, WasReady: true}}
		v.Machines, v.ByKey[key] = append(v.Machines, m), m
	}
	v.SetList(nil)
	return v
}

// Rarely draws a value that is true about once in 25 times.
func Rarely(t *rapid.T, label string) bool { return rapid.IntRange(0, 24).Draw(t, label) == 24 }

// This file describes the members of a small group, each of which has a row on the page.

package status

import (
	"fmt"
	"slices"

	"github.com/swactor/provisioning"
	"github.com/swactor/provisioning/internal/core/seam"
	"github.com/swactor/provisioning/internal/supervise/membership"
)

// member is a slot of a small group. Its state is in the field slots of status.json.
type member struct {
	Node      provisioning.LogicalNodeID `json:"node"`
	Address   string                     `json:"address,omitempty"` // without a port
	Zone      string                     `json:"zone,omitempty"`
	Image     string                     `json:"image,omitempty"`
	Leaving   provisioning.LeaveReason   `json:"leaving,omitempty"`
	Condition membership.Condition       `json:"condition,omitempty"`
	Phase     membership.Phase           `json:"phase,omitempty"`
	Text      string                     `json:"text"`             // the state, the condition and the phase in a few words
	IsDown    bool                       `json:"isDown,omitempty"` // it should work, and does not
}

var conditionWords = map[membership.Condition]string{
	membership.Off:     "off",
	membership.Silent:  "does not report",
	membership.Failing: "fails its health check",
	membership.Exited:  "its command has exited",
	membership.Waiting: "waits to start",
	membership.Running: "running",
	membership.Done:    "done",
}

// memberOf takes the outline of the slot's group.
func (l workload) memberOf(e *provisioning.Explanation, o *membership.Outline) member {
	m := member{Node: e.Node, Leaving: e.Leaving, Phase: o.Phases[e.Node]}
	n, ok := l.controller.Driver().Node(e.Node)
	isSameAttempt := ok && n.Attempt == e.Attempt // a pass may have run since e
	hasMachine := n.Record.Lease != "" && e.Stage != provisioning.StageDestroyed
	if isSameAttempt && hasMachine {
		m.Zone, m.Image, m.Condition = n.Record.Spec.Shape.Zone, e.Image, o.Conditions[e.Node]
		if at := n.Record.Connection; at != nil {
			m.Address = at.Host
		}
	}
	s := l.remarkOn(e).stateOf(e)
	m.Text = m.describe(s, o.WaitsFor)
	m.IsDown = m.Condition == membership.Off || s == suspected || s == failed
	return m
}

// describe prefers the words of the keeper, because "off" says more than "suspected", and "running" more than "ready".
func (m *member) describe(s state, missing provisioning.NodeGroupID) string {
	condition := conditionWords[m.Condition]
	switch {
	case seam.IsWitness(m.Node) && s == booting: // which it never stops doing
		condition = "tests the connection"
	case m.Phase != "":
		condition = string(m.Phase)
	case m.Condition == membership.Waiting && missing != "":
		condition = "waits for " + string(missing)
	}
	if condition != "" && (s == ready || s == suspected || s == booting) {
		return condition
	}
	text := string(s)
	hasAccident := slices.Contains([]provisioning.LeaveReason{"lost", "failed", "unhealthy"}, m.Leaving)
	if hasAccident && (s == draining || s == destroying) {
		text += fmt.Sprintf(" (%s)", m.Leaving)
	}
	if condition != "" {
		text += ", " + condition
	}
	return text
}

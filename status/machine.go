// This file names the machine of a slot, and the machines that no slot remembers.

package status

import (
	"cmp"
	"encoding/json"
	"net"
	"slices"
	"strconv"
	"strings"
	"time"

	"github.com/swactor/provisioning"
	"github.com/swactor/provisioning/internal/conditions/notices"
)

// maxListed is the length of the longest list of machines in an answer.
const maxListed = 50

// machine is what an operator needs to find a machine at its provider. Type, region and
// zone are those that the spec asks for.
type machine struct {
	Provider provisioning.ProviderKind    `json:"provider,omitempty"`
	ID       provisioning.ProviderLeaseID `json:"id,omitempty"` // empty while the slot has no machine
	Address  string                       `json:"address,omitempty"`
	Type     string                       `json:"type,omitempty"`
	Region   string                       `json:"region,omitempty"`
	Zone     string                       `json:"zone,omitempty"`
	RentedAt time.Time                    `json:"rentedAt,omitzero"`
	// RentedFor is the slot that an orphan or a stranger once had.
	RentedFor provisioning.LogicalNodeID `json:"rentedFor,omitempty"`

	Alternative  string  `json:"alternative,omitempty"`
	PricePerHour float64 `json:"pricePerHour,omitempty"`
}

// entry is a line in a list of machines.
type entry struct {
	Node    provisioning.LogicalNodeID `json:"node,omitempty"` // empty for a stranger
	State   state                      `json:"state"`
	Leaving provisioning.LeaveReason   `json:"leaving,omitempty"`
	Machine machine                    `json:"machine,omitzero"`
	work
}

// stranger is the state of a machine that has no slot and is not destroyed.
const stranger state = "stranger"

// nodeSource is a driver for a few nodes, or a snapshot for many.
type nodeSource interface {
	Node(provisioning.LogicalNodeID) (provisioning.ManagedNode, bool)
}

func entryOf(e *provisioning.Explanation, nodes nodeSource, w work) entry {
	line := entry{Node: e.Node, State: w.remark.stateOf(e), Leaving: e.Leaving, work: w}
	if n, ok := nodes.Node(e.Node); ok && n.Attempt == e.Attempt { // a pass may have run since e
		line.Machine = machineOf(&n)
	}
	return line
}

func machineOf(n *provisioning.ManagedNode) machine {
	r, shape := &n.Record, &n.Record.Spec.Shape
	m := machine{Provider: r.Spec.Provider, ID: r.Lease, Type: cmp.Or(shape.InstanceType, shape.GPUName), Region: shape.Region, Zone: shape.Zone}
	if r.Lease == "" {
		return m
	}
	m.Alternative, m.PricePerHour = r.Alternative, r.PricePerHour
	if r.Orphan != nil {
		m.RentedFor = r.Orphan.Node
	} else {
		m.RentedAt = n.Retry.LastCreateAt
	}
	if at := r.Connection; at != nil && at.Port != 0 {
		m.Address = net.JoinHostPort(at.Host, strconv.Itoa(int(at.Port)))
	} else if at != nil {
		m.Address = at.Host
	}
	return m
}

func (h *handler) strangers() []entry {
	var all []entry
	for _, m := range h.controller.Driver().Strangers() {
		all = append(all, entry{State: stranger,
			Machine: machine{Provider: m.Provider, ID: m.Lease, Region: m.Region, RentedAt: m.CreatedAt, RentedFor: m.Key.Node}})
	}
	return all
}

// forgotten returns the first strangers, and the first orphans among slots.
func (h *handler) forgotten(slots []provisioning.Explanation) []entry {
	all := h.strangers()
	for i := range slots {
		if slots[i].Group == orphanGroup && len(all) < maxListed {
			all = append(all, entryOf(&slots[i], h.controller.Driver(), work{}))
		}
	}
	return listed(all)
}

// listed returns the entries that an answer has room for. It never returns nil.
func listed(all []entry) []entry {
	first := append([]entry{}, all[:min(len(all), maxListed)]...)
	for i := range first {
		first[i].work = first[i].brief()
	}
	return first
}

// slotView is the content of slot.json: an explanation with more fields.
type slotView struct {
	explanation provisioning.Explanation
	State       state   `json:"state"`
	Summary     string  `json:"summary"`
	Machine     machine `json:"machine,omitzero"`
	Failure     string  `json:"failure,omitempty"`
	CrashLoop   int     `json:"crashLoop,omitempty"`
	// These are Summary and the reason for the deletion without the Failure, if they quote it. It may have many lines.
	BriefSummary string `json:"briefSummary,omitempty"`
	BriefReason  string `json:"briefReason,omitempty"`
	work
}

// failureOf returns the last failure of a slot. It may quote an agent's output, so a slot that
// has recovered shows only the length of an event. A held machine may work again, so its failure may be over.
func failureOf(e *provisioning.Explanation) string {
	if e.Held {
		return ""
	}
	if e.Ready {
		return cut(e.LastFailure())
	}
	return e.LastFailure()
}

func slotViewOf(e *provisioning.Explanation, nodes nodeSource, load workload) slotView {
	if why := load.whyReleased(e); why != "" {
		e = new(*e)
		e.DeleteReason = why
	}
	line := entryOf(e, nodes, load.of(e))
	v := slotView{explanation: *e, State: line.State, Summary: line.remark.sentenceOf(e), Machine: line.Machine,
		Failure: failureOf(e), CrashLoop: notices.CrashLoop(e, nodes), work: line.work}
	v.BriefSummary = withoutFailure(v.Summary, v.Failure)
	v.BriefReason = withoutFailure(e.DeleteReason, v.Failure)
	return v
}

// withoutFailure returns a text with a reference in place of the failure that it quotes, or "" if it quotes none.
func withoutFailure(text, failure string) string {
	if failure == "" || !strings.Contains(text, ": "+failure) {
		return ""
	}
	return strings.Replace(text, ": "+failure, ": see the failure", 1)
}

// slotViews returns the content of slots.json, in slot order.
func (h *handler) slotViews() []slotView {
	slots, nodes, load := h.controller.Slots(), h.controller.Snapshot(), h.workload()
	all := make([]slotView, len(slots))
	for i := range slots {
		all[i] = slotViewOf(&slots[i], nodes, load)
	}
	return all
}

// MarshalJSON joins two objects. Embedding would promote the explanation's MarshalJSON.
func (v slotView) MarshalJSON() ([]byte, error) {
	type fields slotView
	first, err := json.Marshal(v.explanation)
	if err != nil {
		return nil, err
	}
	second, err := json.Marshal(fields(v))
	if err != nil {
		return nil, err
	}
	return slices.Concat(first[:len(first)-1], []byte(","), second[1:]), nil
}

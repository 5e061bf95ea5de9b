// This file has what the panel of a slot shows besides slot.json.

package status

import (
	"strings"
	"time"

	"github.com/swactor/provisioning"
	"github.com/swactor/provisioning/internal/core"
	"github.com/swactor/provisioning/internal/core/wait"
)

// panel is the content of panel.json. It is apart from slot.json, which scripts fetch for thousands of slots.
type panel struct {
	Condition string      `json:"condition,omitempty"` // what a keeper has last learned about the member
	NoAgent   string      `json:"noAgent,omitempty"`   // why the machine has no name in its job system
	Advice    string      `json:"advice,omitempty"`    // about the failure
	Waits     []shownWait `json:"waits,omitempty"`
	Buttons   []button    `json:"buttons,omitempty"`
}

// shownWait is a provisioning.Wait with the words of its reason.
type shownWait struct {
	Reason string    `json:"reason"`
	For    string    `json:"for"` // completes "it waits for"
	Detail string    `json:"detail,omitempty"`
	Until  time.Time `json:"until,omitzero"`
}

// waitsOf leaves out a detail that repeats the failure of the slot, which may have many lines.
func waitsOf(e *provisioning.Explanation) (all []shownWait) {
	failure := failureOf(e)
	for _, w := range e.Waits() {
		if failure != "" && (strings.Contains(w.Detail, failure) || strings.HasPrefix(failure, strings.TrimSuffix(w.Detail, "…"))) {
			w.Detail = ""
		}
		all = append(all, shownWait{w.Reason, wait.Named(w.Reason).For, w.Detail, w.Until})
	}
	return all
}

// panelOf returns an empty panel for a slot that is gone.
func (h *handler) panelOf(id provisioning.LogicalNodeID) panel {
	e, exists := h.controller.Explain(id)
	if !exists {
		return panel{}
	}
	load := h.workload()
	w := load.of(&e)
	p := panel{Waits: waitsOf(&e), Buttons: h.buttonsOfSlot(&e), Condition: conditionWords[outlineOf(h.controller, e.Group).Conditions[id]]}

	_, hasScaler := core.As[core.Scaler](h.controller.Tenant(e.Group))
	switch s := w.remark.stateOf(&e); {
	case !hasScaler || w.Agent != "" || load.jobsOf(e.Group) == nil: // Only Slurm's nodes have fixed names, which are lent to machines.
	case w.AwaitsAgent:
		p.NoAgent = "no name yet; the machine waits for one"
	case s == renting, s == booting:
		p.NoAgent = "no name yet; the machine gets one after its boot"
	}

	hasMachineFailed := !e.Ready && e.Cause == provisioning.OtherCause // the other causes are the provider's
	if hasMachineFailed && len(h.logsOf(id)) == 0 {
		p.Advice = "An agent's output is lost with its machine. With health.keepFailedSeconds, a machine that fails its boot or its checks stays so that you can log in."
	}
	return p
}

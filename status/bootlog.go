// This file keeps the end of the agent's log of failed boots, if the backend collects it.

package status

import (
	"slices"
	"sync"
	"time"

	"github.com/swactor/provisioning"
	"github.com/swactor/provisioning/internal/scaling/sizing"
)

const (
	maxLogs    = 50  // slots whose last failed boot is kept
	maxWatched = 100 // failures whose log may still arrive or grow
)

// bootLog is an entry of log.json.
type bootLog struct {
	Node     provisioning.LogicalNodeID `json:"node"`
	Attempt  provisioning.NodeAttemptID `json:"attempt"`
	FailedAt time.Time                  `json:"failedAt,omitzero"` // zero while the attempt boots
	Reason   string                     `json:"reason,omitempty"`
	Text     string                     `json:"text,omitempty"`
}

// bootLogs has the logs of the latest failed boots. They are copies, because a reload may replace
// the backend. They do not belong to the slots either: the canary of a halted rollout has none any more.
type bootLogs struct {
	mu      sync.Mutex
	watched []bootLog // without a text, the oldest first
	kept    []bootLog // one for each slot, the oldest first
}

// watch notes a failed attempt. A machine may send its log only after that.
func (l *bootLogs) watch(e provisioning.Event) {
	l.mu.Lock()
	defer l.mu.Unlock()
	l.watched = append(l.watched, bootLog{Node: e.Node, Attempt: e.Attempt, FailedAt: e.At, Reason: cut(e.Reason)})
	l.watched = l.watched[max(0, len(l.watched)-maxWatched):]
}

// collect copies what the backend of c has, and returns the logs of the last day, the oldest first.
func (l *bootLogs) collect(c *provisioning.Controller, s provisioning.Status) []bootLog {
	l.mu.Lock()
	defer l.mu.Unlock()
	for _, failure := range l.watched {
		failure.Text = c.BootLog(provisioning.ExternalKey{Run: s.RunID, Node: failure.Node, Attempt: failure.Attempt})
		i := slices.IndexFunc(l.kept, func(old bootLog) bool { return old.Node == failure.Node })
		switch {
		case failure.Text == "":
		case i < 0:
			l.kept = append(l.kept, failure)
		case l.kept[i].Attempt <= failure.Attempt:
			l.kept[i] = failure
		}
	}
	slices.SortStableFunc(l.kept, func(a, b bootLog) int { return a.FailedAt.Compare(b.FailedAt) })
	l.kept = slices.DeleteFunc(l.kept[max(0, len(l.kept)-maxLogs):], func(old bootLog) bool { return s.Now.Sub(old.FailedAt) > day })
	return slices.Clone(l.kept)
}

// logsOf returns the content of log.json: the last failed boot of a slot, and then the boot in progress.
func (h *handler) logsOf(id provisioning.LogicalNodeID) []bootLog {
	s, logs := h.controller.Status(), []bootLog{}
	for _, log := range h.recorder.logs.collect(h.controller, s) {
		if log.Node == id {
			logs = append(logs, log)
		}
	}
	if n, ok := h.controller.Driver().Node(id); ok && (len(logs) == 0 || logs[0].Attempt != n.Attempt) {
		if text := h.controller.BootLog(provisioning.ExternalKey{Run: s.RunID, Node: id, Attempt: n.Attempt}); text != "" {
			logs = append(logs, bootLog{Node: id, Attempt: n.Attempt, FailedAt: n.Record.FailedAt, Text: text})
		}
	}
	return logs
}

// lastFailedBoots returns the last failed boot with a log in each group, but not its text.
func (h *handler) lastFailedBoots(s provisioning.Status) map[provisioning.NodeGroupID]bootLog {
	last := make(map[provisioning.NodeGroupID]bootLog)
	for _, log := range h.recorder.logs.collect(h.controller, s) {
		group, _, _ := sizing.SlotOf(log.Node)
		log.Text = ""
		last[group] = log
	}
	return last
}

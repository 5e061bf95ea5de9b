package status

import (
	"cmp"
	"fmt"
	"slices"
	"strconv"
	"strings"

	"github.com/swactor/provisioning"
	"github.com/swactor/provisioning/pool"
)

const (
	maxCells    = 50_000 // a browser needs about 10 µs for each
	maxConcerns = 20
	maxText     = 300 // bytes of a text in a list
)

// view is the content of status.json.
type view struct {
	Status    provisioning.Status  `json:"status"`
	Actions   bool                 `json:"actions"`   // the page can change the cluster
	Attention []concern            `json:"attention"` // the most urgent first
	Stages    []provisioning.Stage `json:"stages"`
	Slots     []cells              `json:"slots"`  // empty if there are more than maxCells
	Counts    counts               `json:"counts"` // now
	History   []point              `json:"history"`
	Events    []event              `json:"events"` // the latest first
	Pools     []pool.Stats         `json:"pools,omitempty"`
}

// concern is something that keeps the cluster from its desired state.
type concern struct {
	Urgency int                        `json:"urgency"`         // 2: somebody has to act; 1: something failed; 0: work in progress
	Slots   int                        `json:"slots,omitempty"` // number of slots that do the same
	Node    provisioning.LogicalNodeID `json:"node,omitempty"`  // the first of them
	Text    string                     `json:"text"`
}

// cells has the stages of the slots of a group, as the package documentation says.
type cells struct {
	Group  provisioning.NodeGroupID `json:"group"`
	Stages string                   `json:"stages"`
}

func (h *handler) view() view {
	v := view{Status: h.controller.Status(), Actions: h.actions, Slots: []cells{}}
	v.Counts = countsOf(v.Status)
	v.Status.Driver.HookPanic = "" // the stack is too long, and EventPanic has the text
	cluster := h.controller.ExplainCluster()
	v.Attention = concernsOf(v.Status, cluster)
	v.addPools(h.controller)
	for stage := provisioning.StageNew; stage <= provisioning.StageDestroyed; stage++ {
		v.Stages = append(v.Stages, stage)
	}
	slots := 0
	for _, e := range cluster.Rules {
		slots += e.Slots
	}
	if slots <= maxCells {
		v.Slots = cellsOf(h.controller.Slots())
	}
	v.History, v.Events = h.recorder.read()
	return v
}

// concernsOf returns what needs attention, the most urgent first.
func concernsOf(s provisioning.Status, cluster provisioning.ClusterExplanation) []concern {
	all := []concern{}
	add := func(urgency int, format string, args ...any) {
		all = append(all, concern{Urgency: urgency, Text: cut(fmt.Sprintf(format, args...))})
	}
	if err := health(s); err != nil {
		add(2, "%v", err)
	}
	if s.NotInForce != nil {
		add(2, "The shape that the process was started with is not in force: %v", s.NotInForce)
	}
	if err := s.StoreErr(); err != nil {
		text := err.Error()
		add(2, "%s%s", strings.ToUpper(text[:1]), text[1:])
	}
	if s.PauseReason != "" {
		add(2, "The cluster is paused, because %s", s.PauseReason)
	}
	for _, g := range s.Groups {
		if g.Halted > 0 {
			add(2, "The rollout of %s is halted. The last failure: %s", g.Group, g.HaltReason)
		}
	}
	if s.SeemLost > 0 {
		add(1, "Slots whose machine seems lost: %d", s.SeemLost)
	}
	if s.Strangers > 0 {
		add(1, "Machines of this run that no slot remembers: %d", s.Strangers)
	}
	if len(cluster.StillRunning) > 0 {
		call := cluster.StillRunning[0]
		add(1, "Calls that outlived their deadline: %d. The first is %s of %s", len(cluster.StillRunning), call.Kind, call.Node)
	}
	for _, e := range cluster.Rules {
		if e.Decision.Rule.Name == "steady" && e.AbsentSince.IsZero() {
			continue
		}
		urgency := 0
		switch {
		case e.Decision.Err != nil:
			urgency = 2
		case e.LastError != "" || e.FailedReason != "" || !e.AbsentSince.IsZero() || e.GivenUp != provisioning.NoOperation:
			urgency = 1
		}
		all = append(all, concern{Urgency: urgency, Slots: e.Slots, Node: e.Node, Text: cut(e.String())})
	}
	slices.SortStableFunc(all, func(a, b concern) int {
		return cmp.Or(cmp.Compare(b.Urgency, a.Urgency), cmp.Compare(b.Slots, a.Slots))
	})
	return all[:min(len(all), maxConcerns)]
}

// cut shortens a text for a list.
func cut(text string) string {
	if len(text) <= maxText {
		return text
	}
	return strings.ToValidUTF8(text[:maxText], "") + "…"
}

// cellsOf returns the stages of slots, which are in slot order.
func cellsOf(slots []provisioning.Explanation) []cells {
	all := []cells{}
	for len(slots) > 0 {
		group := slots[0].Group
		end := slices.IndexFunc(slots, func(e provisioning.Explanation) bool { return e.Group != group })
		if end < 0 {
			end = len(slots)
		}
		all = append(all, cells{group, stagesOf(slots[:end])})
		slots = slots[end:]
	}
	return all
}

// stagesOf returns the stages of the slots of one group.
func stagesOf(slots []provisioning.Explanation) string {
	var b strings.Builder
	var letter byte
	run := 0 // length of the current run of letter
	add := func(next byte, times int) {
		if next != letter && run > 0 {
			b.WriteByte(letter)
			if run > 1 {
				b.WriteString(strconv.Itoa(run))
			}
			run = 0
		}
		letter, run = next, run+times
	}
	next := 0 // index of the next slot
	for i := range slots {
		e := &slots[i]
		index, _ := strconv.Atoi(string(e.Node[len(e.Group)+1:])) // see NewLogicalNodeID
		if index > next {
			add('-', index-next)
		}
		next = index + 1
		first := byte('a')
		if e.Intent == provisioning.Deleting && e.Stage != provisioning.StageDestroyed {
			first = 'A'
		}
		add(first+byte(e.Stage), 1)
	}
	add(0, 0) // ends the last run
	return b.String()
}

// Package notices chooses what to tell a person about a cluster: the lines that need attention, their colors and their remedies.
//
// The status page and the command line of provisiond only display the result. The sources are, in this order:
//
//   - the conditions, which say that a group is stalled or blocked, and what helps (conditions.go)
//   - the waits of the slots, which say that something has failed before any group stalls (slots.go)
//   - what the keepers, pools and scalers say about their groups (keepers.go, queues.go)
//   - facts that are no waits, such as strangers, a crash loop, or a pause that holds nothing back (cluster.go, risks.go)
//
// One cause has one line. A condition whose cause has a line already gives that line its remedies.
package notices

import (
	"cmp"
	"fmt"
	"iter"
	"slices"
	"strings"
	"time"

	"github.com/swactor/provisioning"
	"github.com/swactor/provisioning/condition"
	"github.com/swactor/provisioning/pool"
)

type (
	groupID     = provisioning.NodeGroupID
	explanation = provisioning.Explanation
)

// Urgency is the color of a line. Scripts read these numbers.
type Urgency int

// The urgencies.
const (
	InProgress Urgency = iota // the service is working on it
	Amber                     // something has failed
	Red                       // somebody has to act, so "provisiond status -check" fails
)

// Line is an entry of the field attention of status.json, so its JSON form only gains fields.
type Line struct {
	Urgency Urgency                    `json:"urgency"`
	Slots   int                        `json:"slots,omitempty"` // number of slots that do the same
	Node    provisioning.LogicalNodeID `json:"node,omitempty"`  // the first of them
	Text    string                     `json:"text"`
	Group   groupID                    `json:"group,omitempty"`   // empty in a line about the whole cluster
	Brief   string                     `json:"brief,omitempty"`   // set if Text quotes a long output, of which this has only the end
	State   string                     `json:"state,omitempty"`   // of the slots
	Summary string                     `json:"summary,omitempty"` // the part of Text that State does not say
	Since   time.Time                  `json:"since,omitzero"`    // when a job began to wait
	// SinceMoved says that Since is when the queue last moved. Its oldest job may have waited far longer.
	SinceMoved bool `json:"sinceMoved,omitempty"`
	// Remedies are in the order in which to try them. They apply to Group and Node.
	Remedies []condition.Remedy `json:"remedies,omitempty"`

	cause condition.Reason // of the conditions that this line stands for, or ""
	badge string           // the words by which the badge names it, or ""
}

// Badge is the state of the cluster in a few words.
type Badge struct {
	Text    string  `json:"text"`
	Urgency Urgency `json:"urgency"`
}

// Facts is one look at a cluster.
type Facts struct {
	Status  provisioning.Status // it counts only the machines that work; see core.WorkingStatus
	Shape   provisioning.ClusterShape
	Cluster provisioning.ClusterExplanation
	// Conditions has those of the groups, and that of the whole cluster under the key "".
	Conditions map[groupID]condition.Condition

	// Slots are in slot order. In a cluster that is too large to read them all, it is empty, and Cluster.Rules stands in for it.
	Slots []explanation
	// Unremarked has the Slots about which no keeper knows better, and Suspects counts the others that seem lost.
	Unremarked []explanation
	Suspects   int
	// StateOf names what a slot does, as in "booting". It decides only which slots share a line.
	StateOf func(*explanation) string
	Nodes   Nodes
	// IsAdopted reports whether a quorum has taken the machine of a slot back after the store had forgotten it.
	IsAdopted func(provisioning.LogicalNodeID) bool

	Keepers map[groupID]Keeper
	Pools   []pool.Stats
	Scalers map[groupID]Scaler
	Down    []groupID // see [Outages]
	// Warnings are sentences about what only the host knows.
	Warnings []string
}

// Nodes is a driver for a few nodes, or a snapshot for many.
type Nodes interface {
	Node(provisioning.LogicalNodeID) (provisioning.ManagedNode, bool)
}

// Report is what to show.
type Report struct {
	Lines []Line // the most urgent first; never nil
	Badge Badge
	// Converged is false while a keeper has something to say, because the controller takes a while to suspect a silent member.
	Converged bool
}

const (
	// maxLines is what a page has room for.
	maxLines = 20
	// maxOfKind limits the lines of one kind, such as those of queues, so that they leave room for the rest.
	maxOfKind = 5
	// MaxText is the length of a text in a list, in bytes.
	MaxText = 300
)

// Choose returns what a person should know. It changes none of the facts.
func Choose(f *Facts) Report {
	r := Report{Converged: f.Status.Converged}
	if !f.Status.TearingDown {
		ofKeepers := f.keeperLines()
		r.Converged = r.Converged && len(ofKeepers) == 0
		r.Lines = slices.Concat(ofKeepers, f.outageLines(ofKeepers), f.poolLines(), f.crashLines(), f.offlineLines(),
			f.spreadLines(), f.spendLines(), f.warningLines(), f.presumedLines())
	}
	r.Lines = slices.Concat(r.Lines, f.endLines(), f.serviceLines(), f.rolloutLines(), f.inventoryLines(), f.slotLines())
	r.Lines = append([]Line{}, f.withConditions(r.Lines)...)
	r.Badge = f.badgeOf(r)
	slices.SortStableFunc(r.Lines, func(a, b Line) int { return cmp.Compare(b.Urgency, a.Urgency) })
	r.Lines = r.Lines[:min(len(r.Lines), maxLines)]
	return r
}

func (f *Facts) badgeOf(r Report) Badge {
	var troubles []string
	worst := InProgress
	for _, line := range r.Lines {
		worst = max(worst, line.Urgency)
		if line.badge != "" && !slices.Contains(troubles, line.badge) {
			troubles = append(troubles, line.badge)
		}
	}
	switch {
	case len(troubles) > 0:
		return Badge{strings.Join(troubles, ", "), Red}
	case f.Status.TearingDown:
		return Badge{"tearing down", Amber}
	case worst > InProgress:
		return Badge{"needs attention", worst}
	case r.Converged:
		return Badge{Text: "converged"}
	}
	return Badge{Text: "converging"}
}

// lineOf returns a line whose text is cut.
func lineOf(urgency Urgency, group groupID, format string, args ...any) Line {
	return Line{Urgency: urgency, Group: group, Text: Cut(fmt.Sprintf(format, args...))}
}

func (l Line) offering(remedies ...condition.Remedy) Line {
	l.Remedies = append(l.Remedies, remedies...)
	return l
}

func (l Line) standingFor(cause condition.Reason, badge string) Line {
	l.cause = cause
	l.badge = badge
	return l
}

// Cut shortens a text for a list.
func Cut(text string) string {
	if len(text) <= MaxText {
		return text
	}
	return strings.ToValidUTF8(text[:MaxText], "") + "…"
}

// ByGroup splits slots, which are in slot order.
func ByGroup(slots []explanation) iter.Seq[[]explanation] {
	return func(yield func([]explanation) bool) {
		for begin, end := 0, 0; begin < len(slots); begin = end {
			for end < len(slots) && slots[end].Group == slots[begin].Group {
				end++
			}
			if !yield(slots[begin:end]) {
				return
			}
		}
	}
}

// This file prints the slots for the command status.

package cli

import (
	"cmp"
	"fmt"
	"io"
	"maps"
	"net"
	"slices"
	"strings"

	"github.com/swactor/provisioning"
	"github.com/swactor/provisioning/cmd/provisiond/internal/display"
)

const (
	// maxRows is the number of slots up to which status lists them all.
	maxRows = 50
	// maxAlike is how many slots of one group and state it lists above that.
	maxAlike = 3
)

// slotView is an entry of the page's slots.json.
type slotView struct {
	Node, Agent, Activity, Power, State, Summary, Failure string
	Leaving                                               provisioning.LeaveReason
	Group                                                 provisioning.NodeGroupID
	Machine                                               struct{ ID, Address string }
	CrashLoop                                             int
	Held, Stateful                                        bool
}

// kind is the word under which a slot is counted.
func (s *slotView) kind() string {
	switch {
	case s.CrashLoop > 0:
		return "in a crash loop"
	case s.State == "ready":
		return cmp.Or(s.Power, s.Activity, s.State)
	}
	return s.State
}

// sentence returns the summary without the name of the slot.
func (s *slotView) sentence() string {
	return strings.TrimPrefix(strings.TrimPrefix(s.Summary, s.Node+": "), s.Node+" ")
}

// isWell reports whether there is nothing to say about a slot but that it is ready.
func (s *slotView) isWell() bool {
	isOutOfOrder := s.Power == "broken" || s.Activity == "offline"
	return s.State == "ready" && s.CrashLoop == 0 && !isOutOfOrder
}

// printSlots lists each slot. Of a large fleet it prints the counts and some examples instead, unless all is set.
func printSlots(table io.Writer, slots []slotView, jobsUnknown map[provisioning.NodeGroupID]bool, all bool) {
	listed := slots
	if len(slots) > maxRows && !all {
		printCounts(table, slots)
		listed = noteworthy(slots)
	}
	if len(listed) > 0 {
		fmt.Fprintln(table, "\nSLOT\tMACHINE\tADDRESS\tAGENT\tWORK\tSTATE")
	}
	for _, s := range listed {
		state := s.sentence()
		if s.CrashLoop > 0 && s.State == "ready" { // in any other state, the sentence has the failures
			state += fmt.Sprintf("; the last %d machines have failed: %s", s.CrashLoop, s.Failure)
		}
		work := cmp.Or(s.Power, s.Activity)
		if work == "" && jobsUnknown[s.Group] {
			work = "?"
		}
		fmt.Fprintf(table, "%s\t%s\t%s\t%s\t%s\t%s\n", s.Node, orDash(display.OneLine(s.Machine.ID)), orDash(display.OneLine(withoutSSHPort(s.Machine.Address))),
			orDash(s.Agent), orDash(work), display.OneLine(state))
	}
	if len(listed) < len(slots) {
		fmt.Fprintf(table, "\n%d of %d slots are not listed; \"provisiond status -all\" lists each with its machine.\n", len(slots)-len(listed), len(slots))
	}
}

// printCounts prints a line for each group, such as "ci  1000  940 busy, 57 idle, 3 booting".
func printCounts(table io.Writer, slots []slotView) {
	counts := make(map[provisioning.NodeGroupID]map[string]int)
	for _, s := range slots {
		if counts[s.Group] == nil {
			counts[s.Group] = make(map[string]int)
		}
		counts[s.Group][s.kind()]++
	}
	fmt.Fprintln(table, "\nGROUP\tSLOTS\tSTATES")
	for _, group := range slices.Sorted(maps.Keys(counts)) {
		count, total, parts := counts[group], 0, []string{}
		commonFirst := func(a, b string) int { return cmp.Or(cmp.Compare(count[b], count[a]), cmp.Compare(a, b)) }
		for _, kind := range slices.SortedFunc(maps.Keys(count), commonFirst) {
			total, parts = total+count[kind], append(parts, fmt.Sprint(count[kind], " ", kind))
		}
		fmt.Fprintf(table, "%s\t%d\t%s\n", group, total, strings.Join(parts, ", "))
	}
}

// noteworthy returns the first few slots of each group and kind that are not simply ready. So a thousand
// machines that boot cannot hide a machine that has failed.
func noteworthy(slots []slotView) (chosen []slotView) {
	type likeness struct {
		group provisioning.NodeGroupID
		kind  string
	}
	seen := make(map[likeness]int)
	for _, s := range slots {
		if like := (likeness{s.Group, s.kind()}); !s.isWell() && seen[like] < maxAlike {
			seen[like]++
			chosen = append(chosen, s)
		}
	}
	return chosen
}

// withoutSSHPort keeps any other port, because machines behind one address differ only in that.
func withoutSSHPort(address string) string {
	if host, port, err := net.SplitHostPort(address); err == nil && port == "22" {
		return host
	}
	return address
}

// This file lists the programs for the command status.

package cli

import (
	"fmt"
	"io"
	"maps"
	"slices"
	"strings"
	"text/tabwriter"
	"time"

	"github.com/swactor/provisioning/cmd/provisiond/internal/display"
)

// printPrograms has a row for each group with a program and machines.
func (v *statusView) printPrograms(out io.Writer) error {
	table, heading := tabwriter.NewWriter(out, 0, 0, 2, ' ', 0), "\nGROUP\tPROGRAM\tSTATE\tMACHINES\tOTHER PROGRAMS\tDEPLOYED\n"
	for _, id := range slices.Sorted(maps.Keys(v.Groups)) {
		p := v.Groups[id].Program
		if p == nil || p.Of == 0 {
			continue
		}
		state := "in force"
		switch {
		case p.Failed:
			state = "failed"
		case p.Pending:
			state = "changing"
		case p.Have == 0 && len(p.Runs) > 0: // as in a task that an earlier release has begun
			state = "for the next start"
		case p.Have == 0:
			state = "not reported yet"
		}
		deployed := "-"
		if !p.DeployedAt.IsZero() {
			deployed = p.DeployedAt.Local().Format(time.DateTime)
		}
		var others []string
		for _, slot := range slices.Sorted(maps.Keys(p.Runs)) {
			if p.Runs[slot] != p.Wanted {
				others = append(others, fmt.Sprintf("%s: %s", slot, display.OneLine(p.Runs[slot])))
			}
		}
		fmt.Fprintf(table, "%s%s\t%s\t%s\t%d of %d\t%s\t%s\n", heading, id, p.Wanted, state, p.Have, p.Of, orDash(strings.Join(others, ", ")), deployed)
		heading = ""
	}
	return table.Flush()
}

// This file keeps the routine updates of pools out of the events.

package status

import (
	"regexp"
	"slices"
	"strings"

	"github.com/swactor/provisioning"
)

var countChange = regexp.MustCompile(`^count (\d+) -> (\d+)$`)

// withoutResizes takes the reason of an accepted update, such as "a: except differs; b: count 1 -> 2",
// and leaves out what tenants change to size their groups. A pool does that for each job.
func withoutResizes(c *provisioning.Controller, changes string) string {
	var rest []string
	for change := range strings.SplitSeq(changes, "; ") {
		group, fields, _ := strings.Cut(change, ": ")
		if c.Tenant(provisioning.NodeGroupID(group)) == nil {
			rest = append(rest, change)
		} else if fields = poolChanges(fields); fields != "" {
			rest = append(rest, group+": "+fields)
		}
	}
	return strings.Join(rest, "; ")
}

// poolChanges rewrites the changed fields of a group that a tenant sizes. Its Except says which
// slots are in use, and its Count is only the room for them.
func poolChanges(changes string) string {
	fields := slices.DeleteFunc(strings.Split(changes, ", "), func(field string) bool { return field == "except differs" })
	for i, field := range fields {
		if counts := countChange.FindStringSubmatch(field); counts != nil {
			fields[i] = "room for machines " + counts[1] + " -> " + counts[2]
		}
	}
	return strings.Join(fields, ", ")
}

// This file reports the machines whose user data or cloud-init has failed.

package main

import (
	"fmt"
	"maps"
	"slices"

	"github.com/swactor/provisioning"
	"github.com/swactor/provisioning/phonehome"
)

// setupFindings returns a warning for each reason, because a broken script fails in the same way on all machines.
func (f *fleet) setupFindings() (found []finding) {
	byReason := make(map[string][]provisioning.LogicalNodeID)
	for _, backend := range f.backends {
		for key, reason := range backend.(*phonehome.Backend).SetupFailures() {
			byReason[reason] = append(byReason[reason], key.Node)
		}
	}
	remedy := "the machine's console or /var/log/cloud-init-output.log has the output"
	if !f.file.RequireSetup {
		remedy += "; such a machine takes work unless you set requireSetup: true"
	}
	for _, reason := range slices.Sorted(maps.Keys(byReason)) {
		nodes := byReason[reason]
		machines := string(slices.Min(nodes))
		if len(nodes) > 1 {
			machines = fmt.Sprintf("%d machines, such as %s,", len(nodes), machines)
		}
		found = append(found, finding{subject: subject("set-up: " + reason), err: fmt.Errorf("the set-up of %s has failed: %s; %s", machines, reason, remedy)})
	}
	return found
}

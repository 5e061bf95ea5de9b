// This file reports the machines whose user data or cloud-init has failed.

package fleet

import (
	"cmp"
	"fmt"
	"maps"
	"slices"

	"github.com/swactor/provisioning"
	"github.com/swactor/provisioning/cmd/provisiond/internal/findings"
	"github.com/swactor/provisioning/internal/scaling/reserve"
	"github.com/swactor/provisioning/phonehome"
)

// SetupFindings returns a warning for each reason, because a broken script fails in the same way on all machines.
// A machine that is gone gets a warning of its own, so that nobody drains the next machine of its slot.
func (f *Fleet) SetupFindings(c *provisioning.Controller) (found []findings.Finding) {
	failures, stored := f.SetupFailures(), reserve.SetupFailures(c) // the backends know only what was reported in this term
	if len(failures)+len(stored) == 0 {
		return nil
	}
	byReason := make(map[string][]provisioning.LogicalNodeID)
	for _, slot := range c.Billed() {
		if reason := cmp.Or(failures[slot.Key], stored[slot.Key.Token()]); reason != "" {
			byReason[reason] = append(byReason[reason], slot.Key.Node)
			delete(failures, slot.Key)
		}
	}
	warn := func(reason, what, remedy string) {
		if !f.File.RequireSetup {
			remedy += "; such a machine takes work unless you set requireSetup: true"
		}
		found = append(found, findings.Finding{Subject: findings.Subject("set-up: " + reason), Err: fmt.Errorf("%s: %s; %s", what, reason, remedy)})
	}
	for _, reason := range slices.Sorted(maps.Keys(byReason)) {
		nodes := byReason[reason]
		machines := string(slices.Min(nodes))
		if len(nodes) > 1 {
			machines = fmt.Sprintf("%d machines, such as %s,", len(nodes), machines)
		}
		warn(reason, "the set-up of "+machines+" has failed", "the machine's console or /var/log/cloud-init-output.log has the output")
	}
	byAttempt := func(a, b provisioning.ExternalKey) int { return cmp.Compare(a.Attempt, b.Attempt) }
	for _, key := range slices.SortedFunc(maps.Keys(failures), byAttempt) { // at most one for each provider
		warn(failures[key], fmt.Sprintf("an earlier machine of %s is gone, and its set-up had failed", key.Node), "this warning ends within ten minutes")
	}
	return found
}

// SetupFailures returns the reason for each machine, which may be gone by now.
func (f *Fleet) SetupFailures() map[provisioning.ExternalKey]string {
	failures := make(map[provisioning.ExternalKey]string)
	for _, backend := range f.Backends {
		maps.Copy(failures, backend.(*phonehome.Backend).SetupFailures())
	}
	return failures
}

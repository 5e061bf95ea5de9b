// This file warns of the members of a quorum that would not come back from a reboot.

package fleet

import (
	"fmt"
	"maps"
	"slices"
	"strings"

	"github.com/swactor/provisioning"
	"github.com/swactor/provisioning/cmd/provisiond/internal/findings"
	"github.com/swactor/provisioning/members"
	"github.com/swactor/provisioning/phonehome"
)

// RebootFindings returns a warning for each reason. It leaves other machines out, because they are simply replaced.
func (f *Fleet) RebootFindings() (found []findings.Finding) {
	byReason := make(map[string][]string)
	for _, backend := range f.Backends {
		for key, reason := range backend.(*phonehome.Backend).RebootFailures() {
			slot := string(key.Node)
			group := provisioning.NodeGroupID(slot[:max(0, strings.LastIndexByte(slot, '-'))])
			if g := f.File.Group(group); g != nil && g.Members != nil && g.Members.Membership == members.Quorum {
				byReason[reason] = append(byReason[reason], slot)
			}
		}
	}
	for _, reason := range slices.Sorted(maps.Keys(byReason)) {
		slices.Sort(byReason[reason])
		found = append(found, findings.Finding{Subject: findings.Subject("reboot: " + reason),
			Err: fmt.Errorf("the command of %s would not start again after a reboot: %s; a new machine comes back if it has systemd or cloud-init",
				strings.Join(byReason[reason], ", "), reason)})
	}
	return found
}

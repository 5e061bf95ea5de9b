// This file names the lease of a machine.

package program

import (
	"crypto/sha256"
	"fmt"
	"regexp"
	"strings"

	"github.com/swactor/provisioning"
)

// Lease returns the lease of a machine, such as "4711@9f86d081884c". The digest tells the
// machine from a later one with the same ID. It covers only the beginning of the label, which
// names the attempt, because a cloud may shorten the rest or change its case. Stores hold
// leases, so the format must not change.
func Lease(id ID, label string) provisioning.ProviderLeaseID {
	return provisioning.ProviderLeaseID(fmt.Sprintf("%s@%.6x", id, sha256.Sum256([]byte(attemptLabel.FindString(label)))))
}

// IDOf returns the ID in a lease. It returns false if [Lease] has not made the lease.
func IDOf(lease provisioning.ProviderLeaseID) (ID, bool) {
	id := ID(lease[:max(0, strings.LastIndexByte(string(lease), '@'))])
	return id, id.valid()
}

// attemptLabel matches the run token and the attempt in [provisioning.ExternalKey.Label].
var attemptLabel = regexp.MustCompile(`^k[a-z2-7]{26}-\d+-`)

func (l Label) ofAttempt() bool { return attemptLabel.MatchString(l.Text) }

// Holds reports whether m is the machine of a lease with its ID. It is not if it has the label
// of another attempt. Any other label does not matter, because somebody may have edited it.
func (m Machine) Holds(lease provisioning.ProviderLeaseID) bool {
	return !m.Label.ofAttempt() || Lease(m.ID, m.Label.Text) == lease
}

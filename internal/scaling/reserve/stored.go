// This file tells other packages what the memos of a reserve say. A state is stored before anybody acts on it (V1), so
// the answers are up to date, and need no tenant that serves.

package reserve

import (
	"path"

	"github.com/swactor/provisioning"
	"github.com/swactor/provisioning/internal/core/lifecycle"
)

// Stored has the machines of a group that were stopped at least once. The zero value has none.
type Stored struct{ byToken map[string]memo }

// ReadStored reads the memos of a group. It goes through all memos of the run, so call it once for a loop over nodes.
func ReadStored(c *provisioning.Controller, group provisioning.NodeGroupID) Stored {
	s := Stored{make(map[string]memo)}
	for _, r := range c.Memos(memoPrefix(group)) {
		s.byToken[path.Base(r.Key)], _ = readMemo(r) // after an error, the machine is Broken, and its term reports that
	}
	return s
}

// IsEmpty reports whether no machine of the group has been stopped.
func (s Stored) IsEmpty() bool { return len(s.byToken) == 0 }

// Complete adds to the reading of a node whether its machine runs, and its present address. A machine that is being
// stopped or started does not run, and neither does a machine that was given up.
func (s Stored) Complete(n *lifecycle.Node) {
	if s.IsEmpty() { // a token is a hash, so it is not for free
		return
	}
	m := s.byToken[n.Key.Token()]
	n.SetPower(m.State == Running, m.Endpoint)
}

// SetupFailures returns why the setup of machines has failed before they were stopped, by the token of each machine, for
// all groups. A stopped machine cannot report that again.
func SetupFailures(c *provisioning.Controller) map[string]string {
	failures := make(map[string]string)
	for _, r := range c.Memos(allMemos) {
		if m, _ := readMemo(r); m.SetupFailure != "" { // the term reports a memo that cannot be read
			failures[path.Base(r.Key)] = m.SetupFailure
		}
	}
	return failures
}

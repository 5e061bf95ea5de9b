// This file tells the loss of a working machine from the ends that are normal for a group.

package lifecycle

import "github.com/swactor/provisioning"

// IsUnexpectedLoss reports whether a machine that has been ready is lost, has failed or is suspected, although nothing had
// announced its end. The answer stays the same after the machine has been destroyed.
func IsUnexpectedLoss(m *provisioning.ManagedNode) bool {
	r := &m.Record
	why := whyOf(r.Leaving.Reason)
	isLost := why.IsFault() || why == Stays && r.Loss.State != provisioning.NoLoss
	return isLost && !r.ReadyAt.IsZero() && !mayEndAnyTime(r)
}

// mayEndAnyTime is true of a spot machine, of one whose provider has given notice, and of a runner that has its last job.
func mayEndAnyTime(r *provisioning.NodeRecord) bool {
	return r.Spec.Shape.Interruptible || r.FailedCause == provisioning.Interrupted || r.Leaving.Expected
}

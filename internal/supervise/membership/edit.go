// This file says which edits would take the protection of its data away from a group that has machines.
//
// The data belongs to the machines, so it is still there after a slip in a name or a lost line. Both package clusters and
// provisiond ask here before they apply an edit. They differ only in their answer to a loss. A caller of package clusters
// gets an error. provisiond may find the edit when it starts, and has to serve the members then, so it goes on as if a lost
// group or a lost membership were still in its file.

package membership

import "github.com/swactor/provisioning"

// Protection is the part of a group's description that its data depends on. Its zero value describes a group that is missing.
type Protection struct {
	Exists        bool
	IsQuorum      bool
	HasSwitchover bool
	Count         int
}

// Loss is what an edit takes from a quorum.
type Loss int

// The losses, of which an edit causes at most one.
const (
	NoLoss            Loss = iota
	LosesGroup             // the description is gone
	LosesMembership        // the group is no longer a quorum
	MayLoseSwitchover      // only the machines show whether that does harm; see [Edit.WhyKeepSwitchover]
)

// Edit is a change in the description of one group.
type Edit struct{ Was, Is Protection }

// Loss returns what the edit would take from the machines of the group, if it has any.
func (e Edit) Loss() Loss {
	switch {
	case !e.Was.IsQuorum:
		return NoLoss
	case !e.Is.Exists:
		return LosesGroup
	case !e.Is.IsQuorum:
		return LosesMembership
	case e.Was.HasSwitchover && !e.Is.HasSwitchover:
		return MayLoseSwitchover
	}
	return NoLoss
}

// EndsQuorum reports whether the group is a quorum only before the edit.
func (e Edit) EndsQuorum() bool { return e.Loss() == LosesGroup || e.Loss() == LosesMembership }

// WhyKeepSwitchover says why the edit cannot turn switchover off yet, and what to do about that. The result is the problem of
// that setting, or "". records are those of the group.
func (e Edit) WhyKeepSwitchover(records []provisioning.ManagedNode) string {
	if e.Loss() != MayLoseSwitchover {
		return ""
	}
	return whyKeepSwitchover(records, e.Was.Count, e.Is.Count)
}

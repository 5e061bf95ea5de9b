// This file says which edits would leave the data of a quorum unprotected.
//
// The data belongs to the machines, so it is still there after a slip in a name or a lost line. Both package clusters and
// provisiond ask here before they apply an edit. Both refuse to turn off a switchover that is needed, and package clusters
// also refuses a lost group or membership. provisiond may find such an edit when it starts, and has to serve the members
// then. So it goes on as if they were still in its file, and refuses only a file that is invalid with them.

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

// The losses. [Edit.Loss] returns the first that applies.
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

// EndsQuorum reports whether the group was a quorum before the edit, and is none after it.
func (e Edit) EndsQuorum() bool { return e.Loss() == LosesGroup || e.Loss() == LosesMembership }

// WhyKeepSwitchover says why the edit cannot turn switchover off yet, and what to do about that. It returns "" if the edit
// may go ahead. The text continues a sentence that begins with the name of the setting. records are those of the group.
func (e Edit) WhyKeepSwitchover(records []provisioning.ManagedNode) string {
	if e.Loss() != MayLoseSwitchover {
		return ""
	}
	return whyKeepSwitchover(records, e.Was.Count, e.Is.Count)
}

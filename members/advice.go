// This file says what a person can do about a quorum that cannot help itself. A machine that is off is still listed by
// its provider. One that the list lacks has probably been deleted, and then nobody can switch it on.

package members

import "strings"

// adviseOnSilent returns one or two sentences, without a final stop.
func adviseOnSilent(silent []*machine) string {
	var listed, missing []*machine
	for _, m := range silent {
		if m.doubt.IsMissing(&m.leave) {
			missing = append(missing, m)
		} else {
			listed = append(listed, m)
		}
	}
	var sentences []string
	if listed != nil {
		sentences = append(sentences, "Switch on or reboot "+nameMachines(listed))
	}
	if missing != nil {
		sentences = append(sentences, "The provider no longer lists "+nameMachines(missing)+", so look there for a way to get the data back")
	}
	return strings.Join(sentences, ". ")
}

// adviseOnSilence returns the beginning of a sentence that ends with orGiveUp.
func (m *machine) adviseOnSilence() string {
	if m.doubt.IsMissing(&m.leave) {
		return "Its provider no longer lists it. Wait until that is confirmed, "
	}
	return "Switch it on or reboot it, "
}

// howToErase ends a sentence about data that cannot be saved where it is.
func (v *view) howToErase() string {
	if v.rules.HoldsEmptiedQuorum {
		return "set the count to 0, then erase the group"
	}
	return "set the count to 0, which erases it"
}

// howToStartAfresh says how a quorum gets new founders.
func (v *view) howToStartAfresh() string {
	if v.rules.HoldsEmptiedQuorum {
		return "set the count to 0, erase the group, and raise the count"
	}
	return "set the count to 0, and raise it"
}

// howToStay says what it takes to undo the reason for which a member leaves, if an edit of the shape is not enough.
func (m *machine) howToStay() string {
	var how string
	if m.leave.Requested {
		how += " with a retry of the group"
	}
	if m.leave.WasLetGo {
		how += " after a reboot of the machine"
	}
	return how
}

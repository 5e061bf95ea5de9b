// Package reasons has what the library knows about each reason of package condition, above all its remedies. Programs match
// the action of a remedy, so none may change.
package reasons

import "github.com/swactor/provisioning/condition"

// MayPass reports whether an election or a quick reboot looks the same as the reason.
func MayPass(r condition.Reason) bool {
	return r == condition.MembersOff || r == condition.MembersUnheard || r == condition.MembersMissing || r == condition.MembersFail
}

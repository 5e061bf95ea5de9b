// This file has the type of the answer with which a quorum keeps a machine.

package quorum

import (
	"cmp"
	"time"

	"github.com/swactor/provisioning/condition"
	"github.com/swactor/provisioning/internal/core/wait"
	"github.com/swactor/provisioning/members/internal/group"
)

// stay is a reason for which a machine of a quorum stays. The zero value means that nothing keeps it, so cmp.Or picks the first
// reason of several. The fields are as in [group.Concern].
type stay struct {
	why         string // a clause for the concern about the machine
	needsPerson bool   // the wait is not expected to end by itself
	reason      condition.Reason
	wait        *wait.Reason
	detail      string // why without its countdown, if it has one
	until       time.Time
}

// awaits returns a stay that ends without a person, or the zero stay if why is empty.
func awaits(r *wait.Reason, why string) stay {
	if why == "" {
		return stay{}
	}
	return stay{why: why, wait: r}
}

// calls returns a stay that only a person can end.
func calls(r condition.Reason, why string) stay { return stay{why: why, needsPerson: true, reason: r} }

// callsIf returns a stay that has come to need a person if hasLasted is true, and otherwise s.
func (s stay) callsIf(hasLasted bool, r condition.Reason) stay {
	if hasLasted && s.why != "" {
		return calls(r, s.why)
	}
	return s
}

// concern continues the sentence of start with the stay. Only start's Text and Detail count.
func (s stay) concern(start group.Concern) group.Concern {
	c := group.Concern{Text: start.Text + s.why, NeedsPerson: s.needsPerson, Reason: s.reason, Wait: s.wait, Until: s.until}
	if start.Detail != "" || s.detail != "" {
		c.Detail = cmp.Or(start.Detail, start.Text) + cmp.Or(s.detail, s.why)
	}
	return c
}

// complaint is like concern, for a stay that is reported once it has lasted.
func (s stay) complaint(start group.Concern) group.Concern {
	c := s.concern(start)
	c.Complaint = c.Text
	return c
}

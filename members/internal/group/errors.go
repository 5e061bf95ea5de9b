// This file lists the errors of a group. The controller and the status both get them from here, so that no error can be in
// the log while the status says that all is well (M9).

package group

import (
	"errors"
	"fmt"

	"github.com/swactor/provisioning"
	"github.com/swactor/provisioning/condition"
	"github.com/swactor/provisioning/internal/core/wait"
)

// Error pairs an error, which goes to the controller, with a concern that says the same to a person.
type Error struct {
	Err error
	Concern
}

// ErrorFor returns an Error that needs a person. format and args make the sentence that the person reads.
func ErrorFor(err error, reason condition.Reason, format string, args ...any) Error {
	return Error{err, Concern{Text: fmt.Sprintf(format, args...), NeedsPerson: true, Reason: reason}}
}

// AllErrors returns the present errors of the group, including those of its kind.
func (v *View) AllErrors() (all []Error) {
	if v.unreachable != nil {
		all = append(all, ErrorFor(v.unreachable, condition.NoAddress, "The list of %s is incomplete: %v", v.ID, v.unreachable))
	}
	all = append(all, v.Kind.Errors()...)
	if v.Failure != nil {
		reason := wait.NotInForce // its count or its program was refused
		if errors.Is(v.Failure, provisioning.ErrStore) {
			reason = wait.StoreFails
		}
		all = append(all, Error{v.Failure, Concern{Text: fmt.Sprintf("The group %s cannot go on: %v", v.ID, v.Failure), Wait: reason}})
	}
	return all
}

// This file lists the errors of a group. The controller and the status both get them from here, so that no error can be in
// the log while the status says that all is well (M9).

package group

import (
	"fmt"

	"github.com/swactor/provisioning/condition"
)

// Error pairs an error, which goes to the controller, with a concern that says the same to a person.
type Error struct {
	Err error
	Concern
}

// ErrorFor returns an Error for err. format and args make the sentence that a person reads.
func ErrorFor(err error, reason condition.Reason, needsPerson bool, format string, args ...any) Error {
	return Error{err, Concern{Text: fmt.Sprintf(format, args...), NeedsPerson: needsPerson, Reason: reason}}
}

// AllErrors returns the present errors of the group, including those of its kind.
func (v *View) AllErrors() (all []Error) {
	if v.unreachable != nil {
		all = append(all, ErrorFor(v.unreachable, condition.NoAddress, true, "The list of %s is incomplete: %v", v.ID, v.unreachable))
	}
	all = append(all, v.Kind.Errors()...)
	if v.Failure != nil {
		all = append(all, ErrorFor(v.Failure, condition.NoProgress, false, "The group %s cannot go on: %v", v.ID, v.Failure))
	}
	return all
}

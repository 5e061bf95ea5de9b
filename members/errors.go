// This file lists the errors of a group. The controller and [Concerns] both get them from here, so that no error can be in
// the log while the status says that all is well (M9).

package members

import (
	"errors"
	"fmt"
)

// groupError is an error for the controller, and the same for a person.
type groupError struct {
	err error
	Concern
}

func (v *view) errors() (all []groupError) {
	add := func(err error, needsPerson bool, format string, args ...any) {
		all = append(all, groupError{err, Concern{Text: fmt.Sprintf(format, args...), NeedsPerson: needsPerson}})
	}
	if v.unreachable != nil {
		add(v.unreachable, true, "The list of %s is incomplete: %v", v.ID, v.unreachable)
	}
	if why := v.describeStreak(); why != "" {
		hasLasted := v.streak.lastAt.since(v.streak.beganAt) >= verdictDelay // a gang may need a few rounds to start
		add(errors.New(why), hasLasted, "The gang %s does not work: %s. To try new machines, drain its slots", v.ID, why)
	}
	if v.hasFailedTask() {
		add(errors.New("its task has failed: "+v.task.Failure), true, "The task %s has failed: %s. Correct it, or retry it", v.ID, v.task.Failure)
	}
	if v.failure != nil {
		add(v.failure, false, "The group %s cannot go on: %v", v.ID, v.failure)
	}
	return all
}

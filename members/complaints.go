// This file reports the errors and the long waits of a group to the controller and the log (M9).

package members

import (
	"errors"

	"github.com/swactor/provisioning"
	"github.com/swactor/provisioning/members/internal/clock"
	"github.com/swactor/provisioning/members/internal/group"
	"github.com/swactor/provisioning/members/internal/machine"
)

// complaints remembers what has been reported, so that each error and each wait is reported once. Only Serve uses it.
type complaints struct {
	*base

	waiting       map[provisioning.LogicalNodeID]clock.Stopwatch // of each member that waits, and under "" of the group
	needsPerson   clock.Stopwatch                                // only a person can end the wait
	hasLoggedNeed bool                                           // that is in the log
	reported      string                                         // the last error that the controller has got
	owesReport    bool                                           // the error has changed since
	reportedAt    clock.Instant
}

func (co *complaints) succeed(was *complaints) {
	co.waiting = was.waiting
	co.needsPerson = was.needsPerson
	co.hasLoggedNeed = was.hasLoggedNeed
	co.reported = was.reported
	co.reportedAt = was.reportedAt
}

// forgetWaits has each wait timed from its next sighting.
func (co *complaints) forgetWaits() {
	co.waiting = nil
	co.needsPerson = clock.Stopwatch{}
}

// forgetReport is for a new controller, which has not been told of any error.
func (co *complaints) forgetReport() { co.reported = "" }

// areDue reports whether a later step may have to report something, even if nothing changes.
func (co *complaints) areDue() bool { return len(co.waiting) > 0 || co.owesReport }

// noteFailure takes the error of a step, and returns all errors of the group.
func (co *complaints) noteFailure(failure error) (all error) {
	co.keeper.mu.Lock()
	defer co.keeper.mu.Unlock()
	co.Failure = failure
	for _, e := range co.AllErrors() {
		all = errors.Join(all, e.Err)
	}
	return all
}

// complain reports an error at once, and a wait once it has lasted (M9). The text of a wait may change every
// few seconds, so a new text is reported only after a while.
func (co *complaints) complain(c *provisioning.Controller, waits []group.Concern, err error, now clock.Instant) {
	co.callPerson(waits, now)
	wait := co.timeWaits(waits, now)
	if err == nil && wait != "" {
		err = errors.New(wait)
	}
	isDue := co.reported == "" || now.Since(co.reportedAt) >= group.Patience
	switch {
	case err == nil && co.reported != "":
		co.reported = ""
		c.ReportTenant(co.ID, nil)
	case err != nil && err.Error() != co.reported && isDue:
		co.reported = err.Error()
		co.reportedAt = now
		c.ReportTenant(co.ID, err)
	}
	co.owesReport = err != nil && err.Error() != co.reported
}

// timeWaits returns the first wait that has lasted, or "". Each member has its own stopwatch, because several short waits
// may follow each other without a gap, as when members join one by one.
func (co *complaints) timeWaits(waits []group.Concern, now clock.Instant) (lasting string) {
	last := co.waiting
	co.waiting = make(map[provisioning.LogicalNodeID]clock.Stopwatch)
	for _, c := range waits {
		watch := last[c.Node]
		watch.Set(true, now)
		co.waiting[c.Node] = watch
		if lasting == "" && watch.HasRun(group.Patience, now) {
			lasting = c.Complaint
		}
	}
	return lasting
}

// callPerson logs the first wait if only a person can end it, once it has outlasted a quick restart.
func (co *complaints) callPerson(waits []group.Concern, now clock.Instant) {
	var wait group.Concern
	if len(waits) > 0 {
		wait = waits[0]
	}
	co.needsPerson.Set(wait.NeedsPerson, now)
	isDue := co.needsPerson.HasRun(machine.SilentAfter, now)
	if isDue && !co.hasLoggedNeed {
		co.log().Warn("a group needs a person", "group", co.ID, "reason", wait.Text, "run", co.runID)
	}
	co.hasLoggedNeed = isDue
}

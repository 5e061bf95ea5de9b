// This file reports the errors and the long waits of a group to the controller and the log (M9).

package members

import (
	"errors"

	"github.com/swactor/provisioning"
	"github.com/swactor/provisioning/members/internal/clock"
	"github.com/swactor/provisioning/members/internal/group"
	"github.com/swactor/provisioning/members/internal/machine"
)

// noteFailure takes the error of a step, and returns all errors of the group.
func (t *tenant) noteFailure(failure error) (all error) {
	t.keeper.mu.Lock()
	defer t.keeper.mu.Unlock()
	t.Failure = failure
	for _, e := range t.AllErrors() {
		all = errors.Join(all, e.Err)
	}
	return all
}

// complain reports an error at once, and a wait once it has lasted (M9). The text of a wait may change every
// few seconds, so a new text is reported only after a while.
func (t *tenant) complain(c *provisioning.Controller, waits []group.Concern, err error, now clock.Instant) {
	t.callPerson(waits, now)
	if wait := t.timeWaits(waits, now); err == nil && wait != "" {
		err = errors.New(wait)
	}
	isDue := t.reported == "" || now.Since(t.reportedAt) >= group.Patience
	switch {
	case err == nil && t.reported != "":
		t.reported = ""
		c.ReportTenant(t.ID, nil)
	case err != nil && err.Error() != t.reported && isDue:
		t.reported, t.reportedAt = err.Error(), now
		c.ReportTenant(t.ID, err)
	}
	t.owesReport = err != nil && err.Error() != t.reported
}

// timeWaits returns the first wait that has lasted, or "". Each member has its own stopwatch, because several short waits
// may follow each other without a gap, as when members join one by one.
func (t *tenant) timeWaits(waits []group.Concern, now clock.Instant) (lasting string) {
	last := t.waiting
	t.waiting = make(map[provisioning.LogicalNodeID]clock.Stopwatch)
	for _, c := range waits {
		watch := last[c.Node]
		watch.Set(true, now)
		t.waiting[c.Node] = watch
		if lasting == "" && watch.HasRun(group.Patience, now) {
			lasting = c.Wait
		}
	}
	return lasting
}

// callPerson logs the first wait if only a person can end it, once it has outlasted a quick restart.
func (t *tenant) callPerson(waits []group.Concern, now clock.Instant) {
	var wait group.Concern
	if len(waits) > 0 {
		wait = waits[0]
	}
	t.calling.Set(wait.NeedsPerson, now)
	isDue := t.calling.HasRun(machine.SilentAfter, now)
	if isDue && !t.called {
		t.log().Warn("a group needs a person", "group", t.ID, "reason", wait.Text, "run", t.runID)
	}
	t.called = isDue
}

// This file tells the condition of a group why its scaler rents less than the jobs need, or keeps machines that do not work.

package agents

import (
	"cmp"
	"fmt"
	"time"

	"github.com/swactor/provisioning/internal/core/wait"
	"github.com/swactor/provisioning/internal/scaling/sizing"
)

// assignTime is how long a job system may take to give a job to an agent. A survey of a fast queue often finds an agent
// between two jobs.
const assignTime = time.Minute

var _ wait.Source = tenant{}

// Waits implements [wait.Source].
func (s tenant) Waits() []wait.Cause {
	s.mu.Lock()
	defer s.mu.Unlock()
	t, now := s.term, time.Now()
	if t == nil {
		return s.tenant.Causes(sizing.CauseOfError(s.err))
	}
	return s.tenant.Causes(t.waitForNeeds(), t.waitForSystem(now), sizing.CauseOfError(t.shapeErr(now)), t.waitForAgents(now), t.waitOfJobs(now))
}

func causeOf(r *wait.Reason, err error) wait.Cause {
	if err == nil {
		return wait.Cause{}
	}
	return wait.Cause{Reason: r, Detail: err.Error()}
}

func (t *term) waitForNeeds() wait.Cause {
	switch {
	case t.lacksGroup:
	case isDown(t.surveyErr):
		return causeOf(wait.NeededGroup, t.surveyErr)
	case t.needed.Going != "":
		return wait.Cause{Reason: wait.NeededGroup, Detail: t.describeGoing()}
	}
	return wait.Cause{}
}

// describeGoing is for a scaler whose needed group goes.
func (t *term) describeGoing() string {
	return fmt.Sprintf("nothing is rented, because the needed group %q is being shut down, or is waiting to replace or restart a machine", t.needed.Going)
}

// waitForSystem leaves out a removal that fails, because no machine and no job waits for that.
func (t *term) waitForSystem(now time.Time) wait.Cause {
	if isDown(t.surveyErr) {
		return wait.Cause{}
	}
	return causeOf(wait.JobSystem, cmp.Or(t.surveyErr, t.doubtErr(now), t.enrolls.err))
}

// waitForAgents names the brake that holds rentals or replacements back; see breaker.go, blame.go and exits.go.
func (t *term) waitForAgents(now time.Time) wait.Cause {
	switch b := &t.breaker; {
	case t.exitsErr(now) != nil:
		return causeOf(wait.CommandExits, errSharedExits)
	case t.trust() == unknown: // the breaker goes by the queue
		return wait.Cause{}
	case b.isFailing(), b.isCrashing():
		return causeOf(wait.MachineFails, b.err())
	default:
		return causeOf(wait.Unassigned, b.err())
	}
}

func (t *term) waitOfJobs(now time.Time) wait.Cause {
	isBetweenJobs := t.wait.Reason == sizing.Unassigned && now.Sub(t.waitingSince) < assignTime
	if t.trust() == unknown || t.survey.Waiting == 0 || isBetweenJobs {
		return wait.Cause{}
	}
	return t.wait.Cause(t.group.Counts())
}

// This file tells the log and the status page when a deploy begins, ends and fails (M20).
//
// Each event is a change of the stored memo. So a service that restarts in the middle of a deploy does not announce it again.

package members

import (
	"fmt"
	"slices"

	"github.com/swactor/provisioning/internal/core"
	programs "github.com/swactor/provisioning/internal/supervise/program"
)

// maxDeployEvents is how many events a group keeps for the status page.
const maxDeployEvents = 12

var _ core.Supervisor = (*tenant)(nil)

// DeployEvents implements [core.Supervisor].
func (t *tenant) DeployEvents() []core.DeployEvent {
	t.keeper.mu.Lock()
	defer t.keeper.mu.Unlock()
	return slices.Clone(t.deployEvents)
}

// announceDeploy compares the memo that has just been stored with the one before it. A task announces its runs itself.
func (t *tenant) announceDeploy(was *programs.Memo) {
	is := &t.StoredProgram
	begins := is.Rolling && (!was.Rolling || is.Wanted != was.Wanted || is.Restarts != was.Restarts)
	fails := is.Failed && (!was.Failed || begins)
	ends := was.Rolling && !is.Rolling && !is.Failed
	if t.IsFinite || !begins && !fails && !ends {
		return
	}

	program := t.OutlineProgram().Wanted
	log := t.log().With("group", t.ID, "program", program)
	subject := fmt.Sprintf("The deploy of the program %s to %s", program, t.ID)
	if is.OnlyRestarted {
		log, subject = log.With("onlyRestart", true), fmt.Sprintf("The restart of %s", t.ID)
	}
	if begins {
		log.Info("a deploy has begun", "run", t.runID)
		t.addDeployEvent(subject+" has begun", false)
	}
	switch {
	case ends:
		log.Info("a deploy has ended", "run", t.runID)
		t.addDeployEvent(subject+" has ended", false)
	case fails && is.Rolling:
		log.Warn("a deploy has failed", "run", t.runID)
		t.addDeployEvent(subject+" has failed", true)
	case fails: // it is the first program, or it has failed soon after its own deploy or that of a needed group
		log.Warn("a program has failed", "run", t.runID)
		t.addDeployEvent(fmt.Sprintf("The program %s of %s has failed", program, t.ID), true)
	}
}

func (t *tenant) addDeployEvent(text string, isFailure bool) {
	if len(t.deployEvents) == maxDeployEvents {
		t.deployEvents = slices.Delete(t.deployEvents, 0, 1)
	}
	t.deployEvents = append(t.deployEvents, core.DeployEvent{At: t.Wall, Text: text, IsFailure: isFailure})
}

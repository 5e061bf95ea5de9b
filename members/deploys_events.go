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

// announceDeploy compares the memo that has just been stored with the one before it. A task announces its runs itself.
func (de *deploys) announceDeploy(was *programs.Memo) {
	is := &de.StoredProgram
	begins := is.Rolling && (!was.Rolling || is.Wanted != was.Wanted || is.Restarts != was.Restarts)
	fails := is.Failed && (!was.Failed || begins)
	ends := was.Rolling && !is.Rolling && !is.Failed
	if de.IsFinite || !begins && !fails && !ends {
		return
	}

	program := de.OutlineProgram().Wanted
	log := de.log().With("group", de.ID, "program", program)
	subject := fmt.Sprintf("The deploy of the program %s to %s", program, de.ID)
	if is.OnlyRestarted {
		log = log.With("onlyRestart", true)
		subject = fmt.Sprintf("The restart of %s", de.ID)
	}
	if begins {
		log.Info("a deploy has begun", "run", de.runID)
		de.addDeployEvent(subject+" has begun", false)
	}
	switch {
	case ends:
		log.Info("a deploy has ended", "run", de.runID)
		de.addDeployEvent(subject+" has ended", false)
	case fails && is.Rolling:
		log.Warn("a deploy has failed", "run", de.runID)
		de.addDeployEvent(subject+" has failed", true)
	case fails: // it is the first program, or it has failed soon after its own deploy or that of a needed group
		log.Warn("a program has failed", "run", de.runID)
		de.addDeployEvent(fmt.Sprintf("The program %s of %s has failed", program, de.ID), true)
	}
}

func (de *deploys) addDeployEvent(text string, isFailure bool) {
	if len(de.deployEvents) == maxDeployEvents {
		de.deployEvents = slices.Delete(de.deployEvents, 0, 1)
	}
	de.deployEvents = append(de.deployEvents, core.CommandEvent{At: de.Wall, Text: text, IsFailure: isFailure})
}

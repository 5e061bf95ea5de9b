// This file runs the health command.
//
// Most checks return at once, and a goroutine for each would be a large part of what a simulation costs. So the script calls Exec
// itself. If the call has not returned when the script has to go on, it keeps that goroutine, and the script moves to a new one.

package memberstest

import (
	"sync/atomic"
	"time"

	"github.com/swactor/provisioning/internal/supervise/scriptmodel"
)

const (
	checkLimit = 10 * time.Second
	// checkPatience is how long a report waits for its check. The result of a slower check goes into the next.
	checkPatience = time.Second
)

type checkJobs struct {
	prober    *job
	candidate *job // the check of a new program, which counts once it has passed
	fresh     bool // health has not been reported yet
	proven    bool // a check has passed since the start

	// isInCheck is set while the script is in a call of Exec. The goroutine that clears it goes on with the script.
	isInCheck atomic.Bool
	patience  *time.Timer // calls leaveCheck
}

// followChecks returns false if the script has moved to another goroutine.
func (s *script) followChecks() (goesOn bool) {
	if !s.isDue || s.job == nil || s.preparing {
		return true
	}
	if s.hooks != s.check && !s.isStopping() && s.candidatePasses() {
		drop(&s.prober)
		s.check = s.hooks
		s.notePass()
		return true
	}
	switch {
	case s.check.once && s.proven, len(s.check.health) == 0:
		s.notePass()
	case s.prober == nil:
		return s.runCheck()
	default:
		s.prober.await(checkPatience)
		s.noteCheck()
	}
	return true
}

// candidatePasses runs the check of a new program, unless the last one has no verdict yet.
func (s *script) candidatePasses() bool {
	if len(s.hooks.health) == 0 {
		return true
	}
	if s.candidate == nil {
		s.candidate = s.launchHook(s.hooks.health, s.hooks)
		if !s.hooks.once {
			s.candidate.killAfter(checkLimit)
		}
	}
	j := s.candidate
	if j.await(checkPatience); !j.hasEnded() {
		return false
	}
	s.candidate = nil
	return j.status() == 0
}

// runCheck returns false if the script has left the check behind.
func (s *script) runCheck() (goesOn bool) {
	j := s.newHook(s.check.health, s.check)
	s.prober = j
	s.patience.Reset(checkPatience)
	s.isInCheck.Store(true)
	hasReturned := false
	defer func() {
		if !hasReturned { // Exec has ended the goroutine, as t.Fatal does.
			s.leaveCheck()
		}
	}()
	j.run(s.provider.config.Exec)
	hasReturned = true
	if !s.isInCheck.Swap(false) {
		return false
	}
	s.patience.Stop()
	s.noteCheck()
	return true
}

// leaveCheck moves the script to a new goroutine if it is in a check. Any goroutine may call it.
func (s *script) leaveCheck() {
	if !s.isInCheck.Swap(false) {
		return
	}
	s.patience.Stop()
	s.provider.running.Go(func() {
		if s.life.Err() != nil {
			<-s.prober.done()
		} else if !s.check.once {
			s.prober.killAfter(checkLimit - checkPatience)
		}
		s.noteCheck()
		s.finishTurn()
		s.run()
	})
}

// noteCheck takes the verdict of the prober. A check that runs only once counts as failed until it has one.
func (s *script) noteCheck() {
	j := s.prober
	hasEnded := j.hasEnded()
	if hasEnded {
		s.prober = nil
	}
	if hasEnded && j.status() == 0 {
		s.notePass()
	} else if hasEnded || s.check.once {
		s.Health, s.fresh = scriptmodel.Failed, true
	}
}

func (s *script) notePass() {
	staysStopped := s.Stopped && s.isStopping()
	s.Check(true)
	s.fresh, s.proven, s.Stopped = true, true, staysStopped
	s.acceptSetup()
	s.tell(&s.isReady)
}

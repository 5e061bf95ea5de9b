// This file runs the health, change and leave commands.

package memberstest

import (
	"path"
	"time"
)

const (
	checkLimit, changeLimit = 10 * time.Second, time.Minute
	// checkPatience is how long a report waits for its check. The result of a slower check goes into the next.
	checkPatience = time.Second
)

type hookJobs struct {
	prober    *job
	candidate *job // the check of a new program, which counts once it has passed
	health    string
	fresh     bool // health has not been reported yet
	proven    bool // a check has passed since the start

	changer           *job
	changing, applied string // versions of the list

	leaver    *job
	handover  string
	overtaken bool // the turn in which it was started has ended
}

// launchHook gives a command its own copy of the files.
func (s *script) launchHook(args []string, of *program, limit time.Duration) *job {
	if of.filesDigest == "" {
		return s.launch(args, s.environment(of, s.filesDir()), limit)
	}
	return s.launch(args, s.environment(of, path.Join(hooksDir, of.filesDigest)), limit)
}

// keepsChange reports whether the change command of a new program waits for the restart of the command.
func (s *script) keepsChange() bool {
	return s.command.digest != "" && s.command.digest != s.hooks.digest && s.hasRule("change-in-turn")
}

// changeOf returns the program whose change command counts.
func (s *script) changeOf() *program {
	if s.keepsChange() {
		return s.command
	}
	return s.hooks
}

func (s *script) followChecks(due bool) {
	if !due || s.job == nil || s.preparing {
		return
	}
	if s.hooks != s.check && !s.isStopping() {
		if passed, _ := s.probe(&s.candidate, s.hooks); passed {
			drop(&s.prober)
			s.check = s.hooks
			s.notePass()
			return
		}
	}
	if s.check.once && s.proven {
		s.notePass()
	} else if passed, hasEnded := s.probe(&s.prober, s.check); passed {
		s.notePass()
	} else if hasEnded || s.check.once {
		s.health, s.fresh = "failed", true
	}
}

// probe runs the health command of a program as a job, unless the last one has no verdict yet.
func (s *script) probe(j **job, of *program) (passed, hasEnded bool) {
	switch {
	case len(of.health) == 0:
		return true, true
	case *j == nil && of.once:
		*j = s.launchHook(of.health, of, 0)
	case *j == nil:
		*j = s.launchHook(of.health, of, checkLimit)
	}
	select {
	case <-(*j).done:
		passed, *j = (*j).status == 0, nil
		return passed, true
	case <-time.After(checkPatience):
		return false, false
	}
}

func (s *script) notePass() {
	s.health, s.fresh, s.proven, s.served = "passed", true, true, true
	s.stopped = s.stopped && s.isStopping()
	s.acceptSetup()
	s.tell(&s.isReady)
}

func (s *script) finishHooks() {
	if s.changer.hasEnded() {
		if s.changer.status == 0 {
			s.applied = s.changing
		}
		s.changer = nil
	}
	if !s.leaver.hasEnded() {
		return
	}
	switch {
	case s.leaver.status != 0:
		s.handover = "failed"
	case s.overtaken:
		s.handover = "idle"
	default:
		s.handover = "done"
	}
	s.leaver = nil
}

// beginHooks repeats a failed command only when an interval begins.
func (s *script) beginHooks(due bool) {
	runs, version := s.job != nil && !s.preparing, s.list.version
	switch {
	case len(s.changeOf().change) == 0:
		s.applied = version
	case !runs, s.changer != nil, s.applied == version:
	case due || s.changing != version:
		s.changer, s.changing = s.launchHook(s.changeOf().change, s.changeOf(), changeLimit), version
	}
	switch leave := s.told["swactor_leave"]; {
	case leave == "":
		if s.overtaken = true; s.handover == "done" {
			s.handover = "idle"
		}
	case !runs, s.leaver != nil, s.handover == "done":
	case due || s.handover != "failed":
		if s.leaver, s.overtaken = s.launchHook(words(leave), s.hooks, 0), false; s.handover != "failed" {
			s.handover = "running"
		}
	}
}

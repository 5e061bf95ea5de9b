// Package memberscript plays the model of package scriptmodel step by step.
//
// Package memberstest plays a script that works. This package is for faults: its state is plain data, which a test may
// read and damage between two steps, and it can lack what the scripts of earlier releases lack. It starts no
// goroutine, and does not import package members, so the private tests of that package can use it too.
//
// In each interval, the caller
//
//  1. calls [Script.Tick],
//  2. calls [Script.Exit] or [Script.Check] if the command runs, and
//  3. calls [Script.Talk].
package memberscript

import (
	"cmp"
	"time"

	"github.com/swactor/provisioning/internal/supervise/scriptmodel"
)

// Features are what later releases have added to the script. Without any, it reports once in each interval.
type Features struct {
	// ReportsNews makes it report a change at once, and let its routine reports be held or skipped.
	ReportsNews bool
	// HandsOver makes it run the leave command.
	HandsOver bool
	// TimesExits makes it say what has ended the command of a round, and when.
	TimesExits bool
	// TakesPrograms makes it report on its program and its outputs.
	TakesPrograms bool
	// Checkpoint is how long the command takes to obey the order stop. The reports go on meanwhile.
	Checkpoint time.Duration
}

// Faults are the troubles of a machine that only its script would notice.
type Faults struct {
	FailsChange bool // no new list is applied, unless the test sets Applied
	FailsLeave  bool
}

// Surroundings connect a script with the world of a test.
type Surroundings struct {
	// Uptime returns what the clock of the machine shows at a time. TimesExits requires it.
	Uptime func(time.Time) time.Duration
	// Latency returns how long the next report is on its way. nil means no time.
	Latency func() time.Duration
	// IsStranded reports whether the command has to start again, now that Needed differs from Given. nil means never.
	IsStranded func() bool
	// Transfer sends a request with a query, and returns "" if that fails. TakesPrograms requires it.
	Transfer func(query, body string) (answer string, serviceIsUp bool)
}

// Script is the script of one machine, with its command. The zero value has just booted for the first time.
type Script struct {
	Features
	Faults
	Surroundings
	scriptmodel.State
	Programs

	Founding   bool // at any start
	RebootedIn scriptmodel.Round

	StartedAt time.Time
	NoticedAt time.Time // when it has noticed the last exit
	ExitedAt  time.Time // a test sets this if the exit was earlier than that
	EndsAt    time.Time // when the machine ends itself; zero without a timer

	Starts, Reports int
	Handovers       int // the tries of the leave command
	Saved, Killed   int // the checkpoints that were finished, and those that SIGKILL has ended

	rest       int // in intervals
	signaledAt time.Time
}

// Age returns the time since the last start.
func (s *Script) Age() time.Duration { return time.Since(s.StartedAt) }

// HasExpired reports whether the timer of the machine has run out.
func (s *Script) HasExpired() bool { return !s.EndsAt.IsZero() && time.Now().After(s.EndsAt) }

// Tick begins an interval.
func (s *Script) Tick() {
	s.State.Tick()
	s.rest--
}

// Exit ends the command unasked.
func (s *Script) Exit(status int) {
	s.NoticedAt = time.Now()
	if s.rest = s.NoteExit(status, s.NoticedAt); !s.ReportsNews {
		s.rest = max(s.rest, 1)
	}
}

// take plays the hooks and the transfers that an answer asks for.
func (s *Script) take(a scriptmodel.Answer) {
	if !s.FailsChange {
		s.Applied = s.Have
	}
	s.renewTimer(a)
	s.handOver(a.Has("swactor_leave"))
	s.fetch(a["swactor_program"])
}

func (s *Script) renewTimer(a scriptmodel.Answer) {
	const never = 60 * 365 * 24 * time.Hour
	if !s.EndsAt.IsZero() && !s.HasExpired() && a["swactor_timer"] != "keep" {
		s.EndsAt = time.Now().Add(a.Seconds("swactor_timer", never))
	}
}

// handOver is one try of the leave command.
func (s *Script) handOver(isOrdered bool) {
	switch {
	case !s.HandsOver:
	case !isOrdered:
		s.Handover = scriptmodel.HandoverIdle
	case !s.Running || s.Handover == scriptmodel.HandoverDone:
	case s.FailsLeave:
		s.Handover, s.HandoverOutput, s.Handovers = scriptmodel.HandoverFailed, "no peer takes the shard", s.Handovers+1
	default:
		s.Handover, s.Handovers = scriptmodel.HandoverDone, s.Handovers+1
	}
}

// obey follows the last order, or carries on without one.
func (s *Script) obey(isDue bool) {
	if s.TakesPrograms || s.Order() == "wait" {
		s.CountWait(isDue)
	}
	switch hasCommand := len(s.Ran) > 0 || !s.LacksCommand; {
	case s.MustStop(s.IsStranded):
		if s.BeginStop(time.Now()); s.Order() != "stop" || !s.writesCheckpoint(s.Grace()) {
			s.FinishStop()
		}
	case s.MayStart(s.Hooks.Digest, hasCommand && s.rest <= 0):
		s.start()
	}
}

func (s *Script) start() {
	s.install()
	hadDirectory, applied := s.OwnDirectory, s.Applied
	s.Start()
	s.Starts, s.StartedAt, s.Applied = s.Starts+1, time.Now(), applied // see FailsChange
	s.Founding = s.Founding || s.Order() != "" && s.Told["founding"] == "1"
	s.OwnDirectory, s.Unsent = hadDirectory || s.OwnDirectory && s.ReportsNews, s.Unsent && s.TakesPrograms
}

// writesCheckpoint sends SIGTERM if it has not yet, and reports whether the command still runs.
func (s *Script) writesCheckpoint(grace time.Duration) bool {
	if s.Checkpoint == 0 {
		return false
	}
	s.signaledAt = cmp.Or(s.signaledAt, time.Now())
	switch took := time.Since(s.signaledAt); {
	case took >= s.Checkpoint:
		s.Saved++
	case took >= grace:
		s.Killed++
	default:
		return true
	}
	s.signaledAt = time.Time{}
	return false
}

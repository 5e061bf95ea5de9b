// Package memberscript is a model of the script that package members runs on each machine. members/protocol.go
// describes its messages.
//
// Package memberstest plays a script that works. This model is for faults: its state is plain data, which a test may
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
	"strings"
	"time"
)

const (
	// Interval is the time between two routine reports.
	Interval = 5 * time.Second

	maxWait      = 120 // the intervals for which a machine waits for others before it calls itself ready
	maxRest      = 3   // the intervals between an exit and the next start
	defaultGrace = 2 * time.Minute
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
	DiskIsFull  bool // no new list is saved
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
	Report
	Programs

	Ready        bool   // it has told phonehome so
	HasData      bool   // it has been told so, and then stays armed for a reboot during a drain
	List, Needed string // the file of members, and the addresses of the needed groups
	Given        string // Needed at the last start
	Founding     bool   // at any start
	NeedsSecrets bool   // so it cannot start without the service after a reboot
	RebootedIn   Round

	StartedAt time.Time
	NoticedAt time.Time // when it has noticed the last exit
	ExitedAt  time.Time // a test sets this if the exit was earlier than that
	EndsAt    time.Time // when the machine ends itself; zero without a timer

	Starts, Reports int
	Handovers       int // the tries of the leave command
	Saved, Killed   int // the checkpoints that were finished, and those that SIGKILL has ended

	told                  Answer // the last one
	rest, waited, skipped int    // in intervals
	signaledAt            time.Time
	hasEnded              bool // the command has exited before, or was stopped
	hasSecrets            bool
}

// Age returns the time since the last start.
func (s *Script) Age() time.Duration { return time.Since(s.StartedAt) }

// HasExpired reports whether the timer of the machine has run out.
func (s *Script) HasExpired() bool { return !s.EndsAt.IsZero() && time.Now().After(s.EndsAt) }

// Tick begins an interval.
func (s *Script) Tick() { s.rest, s.skipped = s.rest-1, s.skipped+1 }

// Exit ends the command unasked. It then rests, unless it is a rank that has run undisturbed.
func (s *Script) Exit(status int) {
	s.rest = min(maxRest, 1+2*s.Exits)
	if s.ReportsNews && s.Round != "" && !s.hasEnded {
		s.rest = 0
	}
	s.Running, s.Health, s.hasEnded = false, Failed, true
	s.Status, s.Exits, s.NoticedAt = status, s.Exits+1, time.Now()
}

// Check takes the result of a health check.
func (s *Script) Check(passes bool) {
	if s.Health = Failed; passes {
		s.Health, s.Served, s.Ready, s.Stopped = Passed, true, true, false
	}
}

// Reboot forgets what is not on the disk.
func (s *Script) Reboot() {
	s.Running, s.Ready, s.hasSecrets = false, false, false
	s.Health, s.Exits = Untried, 0
	newest, _, _ := strings.Cut(s.Have, "-")
	s.Have, s.Applied = newest+"-disk", newest+"-disk"
}

// take acts on all of an answer but its order.
func (s *Script) take(a Answer) {
	if a["version"] != s.Have && !s.DiskIsFull {
		s.Have, s.Needed, s.List = a["version"], a["needed"], a["list"]
	}
	if !s.FailsChange {
		s.Applied = s.Have
	}
	s.HasData = s.HasData || a.has("swactor_data")
	s.hasSecrets = s.hasSecrets || a.has("secrets")
	s.Ready = s.Ready || s.TakesPrograms && a.has("swactor_ready")
	s.renewTimer(a)
	s.handOver(a.has("swactor_leave"))
	s.fetch(a["swactor_program"])
}

func (s *Script) renewTimer(a Answer) {
	const never = 60 * 365 * 24 * time.Hour
	if !s.EndsAt.IsZero() && !s.HasExpired() && a["swactor_timer"] != "keep" {
		s.EndsAt = time.Now().Add(a.seconds("swactor_timer", never))
	}
}

// handOver is one try of the leave command.
func (s *Script) handOver(isOrdered bool) {
	switch {
	case !s.HandsOver:
	case !isOrdered:
		s.Handover = HandoverIdle
	case !s.Running || s.Handover == HandoverDone:
	case s.FailsLeave:
		s.Handover, s.HandoverOutput, s.Handovers = HandoverFailed, "no peer takes the shard", s.Handovers+1
	default:
		s.Handover, s.Handovers = HandoverDone, s.Handovers+1
	}
}

// obey follows the order of an answer, or carries on without one.
func (s *Script) obey(a Answer, isDue bool) {
	switch order := a["order"]; {
	case order == "stop":
		s.Stopped = s.Stopped || s.Running
		if !s.writesCheckpoint(a.seconds("swactor_grace", defaultGrace)) {
			s.stop()
		}
	case order == "wait":
		if isDue {
			s.waited++
		}
		s.Ready = s.Ready || s.waited >= maxWait || a.has("swactor_ready")
	case s.Running:
		if order == "run" && s.hasLostItsNeeds() {
			s.stop()
		}
	case order == "run" || s.mayStartAlone():
		s.start(a)
	}
}

func (s *Script) hasLostItsNeeds() bool {
	return s.Needed != s.Given && s.IsStranded != nil && s.IsStranded()
}

func (s *Script) mayStartAlone() bool {
	lacksSecrets := s.NeedsSecrets && !s.hasSecrets
	return s.Started && s.Round == "" && !lacksSecrets
}

func (s *Script) start(a Answer) {
	if s.rest > 0 || !s.install(a) {
		return
	}
	s.Started, s.Running, s.Health = true, true, Untried
	s.Round, s.Given = Round(a["next"]), s.Needed
	s.Starts, s.StartedAt = s.Starts+1, time.Now()
	s.Founding = s.Founding || a["founding"] == "1"
	s.OwnDirectory = s.OwnDirectory || s.ReportsNews && strings.Contains(a["swactor_rules"], "own-directory")
}

func (s *Script) stop() { s.Running, s.Health, s.hasEnded = false, Untried, true }

// writesCheckpoint sends SIGTERM if it has not yet, and reports whether the command still runs.
func (s *Script) writesCheckpoint(grace time.Duration) bool {
	if !s.Running || s.Checkpoint == 0 {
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

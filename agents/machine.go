// This file keeps what the shim and the job system have said about one machine.

package agents

import (
	"fmt"
	"time"

	"github.com/swactor/provisioning/internal/sizing"
)

// surveyLag is how old the agents of a survey may be (S1).
const surveyLag = 30 * time.Second

// machine is one attempt that was ready, or is drained. Scaler.mu guards it.
type machine struct {
	enrollment
	name      agentName
	stored    enrollment // the last memo; zero if there is none
	enrolling bool       // a request is between its two memos
	overSSH   bool
	// enrolledAt is when it got its variables, or when this process first heard of it.
	enrolledAt time.Time

	// From the shim.
	last     report
	heardAt  time.Time     // or when this process began to listen
	heard    chan struct{} // closed and replaced by each report
	exitedAt time.Time
	worked   bool // the probe or a survey has shown a job

	// From the surveys.
	state      State
	free       int  // places, if it is Busy
	probedBusy bool // when the survey began
	idleSince  time.Time
	offlineFor time.Duration
	believed   bool // it was listed as offline while its shim reported, and no doubt held
	verdict    verdict

	// From the drain.
	closed  bool  // DrainNode was called, so it gets no variables
	drained bool  // the job system has confirmed that it has no job
	awaited int   // drains and losses that wait for its reports
	fault   error // of the last Drain or Remove
}

// verdict is what the exit of an agent means.
type verdict uint8

const (
	undecided verdict = iota
	finished          // it has done its only job
	failed
)

// hear takes a report. A late report of an earlier phase changes nothing.
func (m *machine) hear(news report, c *Config, now time.Time) {
	if news.phase < m.last.phase {
		return
	}
	if m.last.phase == exited {
		news.status = m.last.status
	} else if news.phase == exited {
		m.exitedAt = now
	}
	m.last, m.heardAt = news, now
	close(m.heard)
	m.heard = make(chan struct{})
	if news.phase >= running { // also if the store was restored from before its memo
		m.Handed, m.Probed = true, news.probe != noStatus
	}
	m.worked = m.worked || m.seesJob()
	switch {
	case news.phase != exited || m.verdict != undecided:
	case news.status != 0 || !c.SingleUse:
		m.verdict = failed
	case m.worked:
		m.verdict = finished
	}
}

// see takes a survey.
func (m *machine) see(survey Survey, probedBusy bool, c *Config, now time.Time) {
	wasIdle := m.state == Idle && !m.probedBusy
	m.state, m.probedBusy, m.free = survey.Agents[m.name], probedBusy, 0
	if m.state == Busy {
		m.free = min(max(0, survey.Free[m.name]), c.JobsPerMachine-1)
	}
	if m.state == Idle && !wasIdle {
		m.idleSince = now
	}
	m.Connected = m.Connected || m.state.isOnline() && !m.awaitsVariables()
	m.worked = m.worked || m.state == Busy
}

func (m *machine) hasJob() bool { return m.state == Busy || m.probedBusy }

// judgeExit decides about an agent that has exited with 0 before anybody saw a job. Start scripts
// do that after errors too, so only the end of its registration shows that it had one (A3). A list
// that may be older than the registration lacks it anyway, and shows nothing.
func (m *machine) judgeExit(surveyedAt time.Time) {
	recent := !surveyedAt.Before(m.exitedAt) && surveyedAt.Sub(m.enrolledAt) >= surveyLag
	switch {
	case m.last.phase != exited || m.verdict != undecided:
	case m.worked, m.state == Absent && recent:
		m.verdict, m.worked = finished, true
	case surveyedAt.Sub(m.exitedAt) >= surveyLag:
		m.verdict = failed
	}
}

func (m *machine) seesJob() bool { return m.last.probe == probeBusy }

// silence is how long a shim may take between two reports. A slow probe or request must not look
// like a missed report, so it is at least a minute, or OfflineTime.
func (c *Config) silence() time.Duration {
	return max(missedReports*c.Interval, min(time.Minute, c.OfflineTime))
}

// isSilent reports whether the shim has missed several reports.
func (m *machine) isSilent(c *Config, now time.Time) bool { return now.Sub(m.heardAt) > c.silence() }

// vetoes reports whether the machine may have a job by its own word. It may until a fresh report
// denies that, or until it has been silent for OfflineTime.
func (m *machine) vetoes(c *Config, now time.Time) bool {
	unsure := m.last.phase == unheard || m.isSilent(c, now)
	return m.Probed && now.Sub(m.heardAt) < c.OfflineTime && (unsure || m.seesJob())
}

// isProtected reports whether the veto keeps a machine whose agent is offline. It ends after
// MaxJobTime, because a hung agent may have a process that its probe takes for a job.
func (m *machine) isProtected(c *Config, now time.Time) bool {
	return m.vetoes(c, now) && m.offlineFor < c.MaxJobTime
}

// seemsIdle reports whether the machine has a probe, still reports, and has not seen a job.
func (m *machine) seemsIdle(c *Config, now time.Time) bool {
	return m.Probed && !m.seesJob() && !m.isSilent(c, now)
}

// awaitsVariables reports whether the shim asks for variables that it can still get.
func (m *machine) awaitsVariables() bool { return m.enrolling || !m.Handed && m.last.phase == waiting }

// lostVariables reports whether the answer with the variables has not reached the shim. It gets
// no others, because a job could ask for them in its name (A2).
func (m *machine) lostVariables() bool { return m.Handed && !m.enrolling && m.last.phase == waiting }

// mayRegister reports whether the agent could still register, and so escape a drain (A1).
func (m *machine) mayRegister(c *Config) bool {
	return m.enrolling || m.Handed && !c.SingleUse && !m.Connected && !m.lostVariables() && m.last.phase != exited
}

// isDone reports whether a single-use agent has exited with 0 and left no job behind.
func (m *machine) isDone(c *Config) bool {
	return c.SingleUse && m.last.phase == exited && m.last.status == 0 && m.verdict != failed && !m.seesJob()
}

// isStarting reports whether the agent has yet to connect.
func (m *machine) isStarting() bool { return !m.Connected && !m.worked }

// risk orders the machines for a trial, which takes the lowest. An agent that was never online is
// the least likely to have a job. One whose job a drain has found already would only be spared again.
func (m *machine) risk() int {
	switch {
	case m.Drain == drainWorking:
		return 3
	case m.worked:
		return 2
	case m.Connected:
		return 1
	}
	return 0
}

// load returns the work of the machine. trusted says whether the last survey can be believed.
// A machine that must be neither supply nor spare counts as full.
func (m *machine) load(c *Config, trusted bool, now time.Time) sizing.Load {
	full := sizing.Load{Jobs: 1}
	switch {
	case m.lostVariables(), !trusted && m.isDone(c) && m.verdict == undecided:
		return sizing.Load{Spent: true}
	case !trusted && m.overSSH && m.verdict == failed: // it is not given up until the list is believed
		return full
	case m.last.phase == exited && m.verdict != finished:
		// Its slot stays as it is until the failure has counted, and so keeps its restart delay.
		return sizing.Load{Free: c.JobsPerMachine, IdleSince: now}
	case m.isStarting() && m.awaitsVariables() && trusted:
		return sizing.Load{Free: c.JobsPerMachine, IdleSince: m.idleSince}
	case m.isStarting() && !m.closed: // it stays until it connects or has failed
		return sizing.Load{Free: c.JobsPerMachine, IdleSince: now}
	case !trusted, m.verdict == finished, m.state == Held:
		return full
	case m.state == Busy:
		return sizing.Load{Jobs: max(1, c.JobsPerMachine-m.free), Free: m.free}
	case m.probedBusy:
		return full
	case m.state == Idle:
		return sizing.Load{Free: c.JobsPerMachine, IdleSince: m.idleSince}
	}
	return sizing.Load{IdleSince: now} // it stays until it is back or has failed
}

// whyOffline explains the loss of a machine whose agent is offline.
func (m *machine) whyOffline() string {
	switch {
	case m.last.phase == exited:
		return fmt.Sprintf("the agent has exited with status %d", m.last.status)
	case !m.Handed:
		return "the machine has not asked for its agent's variables; check the route of agents.Handler, and that the group uses agents.Boot"
	case m.isStarting():
		return "the agent has not connected to the job system"
	}
	return "the job system lists the agent as " + m.state.String() + ", and it has no job"
}

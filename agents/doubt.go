// This file notices a job system that lists all agents as offline while their machines work.

package agents

import (
	"fmt"
	"time"
)

const (
	// doubtGrace hides the moment in which several single-use agents are deregistered and have
	// not exited yet.
	doubtGrace = time.Minute
	// trialAfter is how long jobs wait before a doubt costs one machine.
	trialAfter = time.Hour
)

// doubt is the brake of A6. One agent that is offline has probably hung. If all are, the fault is
// more likely in the job system, and their successors would fare no better.
//
// The doubt begins when no agent is online, although at least two were and their shims still
// report. It ends with the first agent that is online again, which may be a new one. Agents
// that Drain has closed do not count, because they are all offline after a job that they shared.
type doubt struct {
	since   time.Time // zero if there is none
	triedAt time.Time // when it began, or last gave a machine up
	lasting bool      // it is older than doubtGrace
}

// census counts the agents of one survey.
type census struct {
	online  int
	missing int // are not online, although their shims report that they run
	dropped int // those of the missing that were online before
}

func (count *census) addOffline(m *machine, c *Config, now time.Time) {
	if !m.Handed || m.lostVariables() || m.drained || m.Drain.explains(m.state) || m.last.phase == exited || m.isSilent(c, now) {
		return
	}
	count.missing++
	if m.Connected {
		count.dropped++
	}
}

func (d *doubt) holds() bool { return !d.since.IsZero() }

func (d *doubt) follow(c census, now time.Time) {
	switch {
	case c.online > 0, c.missing == 0, c.dropped < 2 && !d.lasting:
		*d = doubt{}
	case !d.holds():
		d.since, d.triedAt = now, now
	default:
		d.lasting = now.Sub(d.since) >= doubtGrace
	}
}

// allowsTrial reports whether one machine should be replaced in spite of the doubt. All agents
// may really hang, and then only a new one can show that. So one goes for each hour in which the
// queue stands still, or else for each MaxJobTime.
func (d *doubt) allowsTrial(c *Config, waitingSince, now time.Time) bool {
	limit := max(trialAfter, c.MaxJobTime)
	if !waitingSince.IsZero() && now.Sub(waitingSince) >= trialAfter {
		limit = trialAfter
	}
	return d.holds() && now.Sub(d.triedAt) >= limit
}

func (d *doubt) err() error {
	if !d.lasting {
		return nil
	}
	return fmt.Errorf("agents: since %s the job system lists no agent as online, although their machines report that they run; the machines stay",
		d.since.UTC().Format(time.RFC3339))
}

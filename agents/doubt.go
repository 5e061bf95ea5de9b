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

// doubt is the brake of A6. An agent that is offline while others are online has probably hung. If
// none is online, the fault may as well be in the job system, and the machines may have jobs.
//
// The doubt begins when no agent is online, although some were and their shims still report. It
// ends with the first agent that is online again, which may be a new one. Agents that Drain has
// closed do not count, because they are all offline after a job that they shared.
type doubt struct {
	since   time.Time // zero if there is none
	triedAt time.Time // when it began, or last gave a machine up
	lasting bool      // it is older than doubtGrace
	broad   bool      // it has lasted for several agents, so it outlives them
	dropped int       // of the last census
}

// census counts the agents of one survey.
type census struct {
	online  int
	missing int // are not online, although their shims report that they run
	dropped int // those of the missing that were online in the last survey that was believed
}

func (count *census) addOffline(m *machine, c *Config, now time.Time) {
	if !m.Handed || m.lostVariables() || m.drained || m.Drain.explains(m.state) || m.last.phase == exited || m.isSilent(c, now) {
		return
	}
	count.missing++
	if m.Connected && !m.believed {
		count.dropped++
	}
}

func (d *doubt) holds() bool { return !d.since.IsZero() }

// follow takes the census of a survey. mayGrow says whether the group can have a second machine.
// If not, no new agent can settle a doubt about a lone one, so the job system is believed.
func (d *doubt) follow(count census, mayGrow bool, now time.Time) {
	several := count.dropped >= 2
	suspect := several || count.dropped == 1 && mayGrow
	switch d.dropped = count.dropped; {
	case count.online > 0, count.missing == 0, !suspect && !d.broad:
		*d = doubt{}
	case !d.holds():
		d.since, d.triedAt = now, now
	default:
		d.lasting = now.Sub(d.since) >= doubtGrace
		d.broad = d.broad || d.lasting && several
	}
}

// needsNewAgent reports whether a machine should be rented only to settle the doubt. If its agent
// is listed as online, the others have really hung. A short disconnection rents nothing, and
// neither does a doubt that has outlived its agents: a bad image would keep that alive for ever.
func (d *doubt) needsNewAgent(c *Config, now time.Time) bool {
	return d.holds() && d.dropped > 0 && now.Sub(d.since) >= c.OfflineTime
}

// allowsTrial reports whether one machine should be replaced in spite of the doubt. All agents
// may really hang while Max leaves no room for a new one, or the new one may have hung too. So one
// goes for each hour in which the queue stands still, or else for each MaxJobTime.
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

//go:build proof

// This file lets the job system list an agent as busy long after its last job, as Slurm does if an epilog hangs.

package judge

import (
	"testing"
	"time"
)

// These are counted in verdict.seen.
const (
	staleMinute   incident = "minute in which an agent only seems busy"
	replacedStale incident = "machine that goes while it seems busy"
)

// staleTime is when the job system notices its error, which a scaler must not wait for.
const staleTime = 9 * time.Hour

var staleAgents = falseClaim{name: "agent that only seems busy", hit: (*world).staleNext, needsProbes: true,
	figures: []incident{staleMinute, replacedStale}}

func TestProp_AgentsThatSeemBusy(t *testing.T) { staleAgents.judge(t) }

// staleness is part of a machine.
type staleness struct {
	probeSawJob bool // and a process that serves has heard of it; another probe is no evidence against the list
	staleUntil  time.Duration
}

// staleNext hits the next agent that ends its last job.
func (w *world) staleNext(step) bool {
	w.stalesNext = true
	w.submit()
	return true
}

// goesStale reports whether the job system misses the end of the last job on a machine.
func (w *world) goesStale(m *machine) bool {
	if !w.stalesNext || m.claims > 0 || !m.probeSawJob || !w.isConnected(m) || m.leaving {
		return false
	}
	w.logf("the agent of %v stays listed as busy", m)
	w.noteBadLuckWithin(m, provingTime)
	w.stalesNext, m.staleUntil = false, w.now+staleTime
	w.after(staleTime, func() {
		if w.isConnected(m) {
			w.afterJob(m)
			w.attendAll()
		}
	})
	return true
}

func (w *world) seemsBusy(m *machine) bool {
	return m != nil && w.now < m.staleUntil && w.isConnected(m)
}

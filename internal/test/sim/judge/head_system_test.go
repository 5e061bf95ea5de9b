//go:build proof

// This file puts the job system on a head. Its registrations are in the head's database, and everybody reaches it only
// at the addresses that they were given. The jobs that wait outlast a head, because their clients submit them again.

package judge

import (
	"context"
	"slices"
	"strings"
	"time"

	"github.com/swactor/provisioning"
	"github.com/swactor/provisioning/agents"
)

const tokenVariable = "TOKEN"

// worker is the state of an agent that needs a head.
type worker struct {
	heads        []*machine // at the addresses that it was started with
	token        *database  // the only one that accepts it, or nil
	isUp         bool       // it has started, and tries to reach its head
	hasConnected bool       // since its last start
	restartLoop
	workerStanding
}

// servesJobs reports whether the job system answers on a head.
func (w *world) servesJobs(head *machine) bool {
	return w.passesCheck(head) && head.database == w.system.database && w.hasMajority(head.database)
}

func (w *world) headServes() bool { return slices.ContainsFunc(w.heads, w.servesJobs) }

// hostJobSystem is called for a database that has data. A new one knows no agent.
func (w *world) hostJobSystem(db *database) {
	if s := &w.system; s.database != db {
		s.database, s.registrations, s.staleAt = db, nil, 0
	}
}

func (m *machine) isAcceptedBy(head *machine) bool {
	return m.worker.token == nil || m.worker.token == head.database
}

// reachesHead reports whether an agent can talk to its job system now.
func (w *world) reachesHead(m *machine) bool {
	return !w.needsHead() || m.worker.isUp && slices.ContainsFunc(m.worker.heads, func(head *machine) bool { return w.servesJobs(head) && m.isAcceptedBy(head) })
}

// hasHead reports whether an agent can talk to its job system now or later. That takes a machine at one of its
// addresses, and a majority beside it, that nobody has ended.
func (m *machine) hasHead() bool {
	lives := func(head *machine) bool {
		return head.health != gone && head.health != dead && !head.draining && !head.stopped
	}
	return slices.ContainsFunc(m.worker.heads, func(head *machine) bool {
		return lives(head) && m.isAcceptedBy(head) && head.database != nil && isMajority(head.database.voters, lives)
	})
}

func (w *world) headsIn(variables map[string]string) []*machine {
	return w.machinesIn("=" + variables["SWACTOR_HOSTS_"+strings.ToUpper(string(w.head().spec.GroupID))])
}

// startWorker is called for each start of an agent, with the variables of the answer that has ordered it.
func (w *world) startWorker(m *machine, variables map[string]string) {
	if m.worker.heads = w.headsIn(variables); variables[tokenVariable] != "" {
		m.worker.token = w.leases[provisioning.ProviderLeaseID(variables[tokenVariable])].database
	}
	w.logf("%v starts its agent with %v", m, m.worker.heads)
	w.judgeAddresses(m.String(), m.worker.heads)
	m.worker.starts++
	start := m.worker.starts
	inThisStart := func(d time.Duration, do func()) {
		w.inThisBoot(m, d, func() {
			if m.worker.starts == start && w.workerRuns(m) {
				do()
			}
		})
	}
	inThisStart(m.between(time.Second, 40*time.Second), func() {
		m.worker.isUp = true
		w.attendWorker(m)
	})
	if m.image.flaw == quits {
		inThisStart(m.between(time.Minute, 6*time.Minute), func() { w.exitWorker(m, false) })
	}
}

func (w *world) workerRuns(m *machine) bool {
	return m.takesJobs() && m.worker.starts > 0 && !m.worker.rests && !m.agentExited
}

// attendWorker lets an agent connect, or notice that its head is away. A job does not need the head until its end.
func (w *world) attendWorker(m *machine) {
	switch reaches := w.reachesHead(m); {
	case !w.workerRuns(m) || !m.worker.isUp:
	case reaches && !m.worker.hasConnected:
		m.worker.hasConnected = true
		w.connect(m)
	case !reaches && w.scheduler.head.exitsAlone && !w.busy(m):
		w.exitWorker(m, true)
	}
}

// watchHead lets the workers and the jobs follow the head, as often as its script looks at it.
func (w *world) watchHead() {
	if w.over {
		return
	}
	w.after(memberInterval, w.watchHead)
	w.noteHead()
	for _, m := range slices.Clone(w.machines) {
		w.attendWorker(m)
	}
	w.attendAll()
}

// callHead returns the head that answers a call of the service, or nil.
func (c systemClient) callHead(ctx context.Context) *machine {
	heads := c.headsIn(agents.Hosts(ctx))
	if c.caller.leads() {
		c.judgeAddresses("a call of the job system", heads)
	}
	if i := slices.IndexFunc(heads, func(head *machine) bool { return c.servesJobs(head) && c.reachable(head) }); i >= 0 {
		return heads[i]
	}
	return nil
}

// headClient is the agents.System of a process whose workers need a head.
type headClient struct{ systemClient }

func (c headClient) CannotClose() bool { return c.isPlainQueue() }

func (c headClient) Enroll(ctx context.Context, name string) (map[string]string, error) {
	if _, err := c.systemClient.Enroll(ctx, name); err != nil || !c.scheduler.head.hasTokens {
		return nil, err
	}
	if head := c.callHead(ctx); head != nil {
		return map[string]string{tokenVariable: string(head.lease)}, nil
	}
	return nil, errSystem
}

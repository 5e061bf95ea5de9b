// This file has the words in which the tables of this package are written. Each row begins with three members, a, b and c,
// that have been healthy for an hour. Its steps say what happens then, and the table puts one question to the quorum.
//
// No controller runs here, so a record changes only if a step says so. The tests of package members have the whole loop.

package quorum_test

import (
	"fmt"
	"slices"
	"testing"
	"time"

	"github.com/stretchr/testify/require"
	"github.com/swactor/provisioning"
	"github.com/swactor/provisioning/internal/core/lifecycle"
	"github.com/swactor/provisioning/members/internal/clock"
	"github.com/swactor/provisioning/members/internal/group"
	"github.com/swactor/provisioning/members/internal/grouptest"
	"github.com/swactor/provisioning/members/internal/machine"
	"github.com/swactor/provisioning/members/internal/quorum"
)

type (
	step  = func(*scene)
	steps []step
)

type rows[T any] []struct {
	reason string
	given  steps
	want   T
}

// check plays each row after the common steps, and then asks the question.
func check[T any](t *testing.T, question func(*scene) T, common steps, table rows[T]) {
	for _, row := range table {
		t.Run(row.reason, func(t *testing.T) {
			s := &scene{t: t}
			s.play(size(3), all(common...), all(row.given...), tick)
			got := question(s)
			if a, ok := any(got).(answer); ok {
				a.mustMatch(t, any(row.want).(answer))
			} else {
				require.Equal(t, row.want, got)
			}
		})
	}
}

// answer is the reason for a wait. A row has just enough of its text to tell it from the other reasons.
type answer struct {
	why         string
	needsPerson bool
}

var goes answer

func waits(why string) answer       { return answer{why, false} }
func callsPerson(why string) answer { return answer{why, true} }

func (got answer) mustMatch(t *testing.T, want answer) {
	if want == goes {
		require.Empty(t, got.why)
	}
	require.Contains(t, got.why, want.why)
	require.Equal(t, want.needsPerson, got.needsPerson, "needs a person: %s", got.why)
}

const (
	beginning = clock.Instant(time.Hour)
	tolerance = 5 * time.Minute
)

type scene struct {
	*quorum.Quorum
	t           *testing.T
	hosts       [5]host
	storeIsSlow bool
	verdicts    []string // such as "a fails at 42s"
}

// host is a machine, and what it reports from now on.
type host struct {
	*machine.Machine
	says   machine.Report
	silent bool
}

func (s *scene) play(given ...step) {
	for _, happen := range given {
		happen(s)
	}
}

func all(given ...step) step { return func(s *scene) { s.play(given...) } }

var verdictWords = map[provisioning.ObservationKind]string{
	provisioning.NodeSuspected: "is suspected", provisioning.AgentFailed: "fails", provisioning.NodeLost: "is lost",
}

// tick lets the machines report, and the keeper look and store its memo. No time passes.
func tick(s *scene) {
	for _, m := range s.Machines {
		switch h := &s.hosts[m.Index]; {
		case !m.Scripted:
			m.NoteHealth(!h.silent && h.says.Health == machine.Passed, s.Now)
		case h.silent:
		case h.says.Started:
			s.Hear(m, h.says)
		default: // an answer could admit it; see asksToStart
			s.Overhear(m, h.says)
		}
	}
	s.UpdateTurn()
	s.Look()
	for _, v := range s.TakeVerdicts() {
		s.verdicts = append(s.verdicts, fmt.Sprintf("%s %s at %v", v.Machine.Key.Node, verdictWords[v.Kind], s.Now.Since(beginning)))
	}
	if !s.storeIsSlow {
		s.Stored = s.Memo
	}
}

func after(d time.Duration) step {
	return func(s *scene) {
		tick(s)
		for range d / time.Second {
			s.Now += clock.Instant(time.Second)
			tick(s)
		}
	}
}

func justBefore(d time.Duration) step { return after(d - time.Second) }

// skip moves the clock without any report or look.
func skip(d time.Duration) step { return func(s *scene) { s.Now += clock.Instant(d) } }

var (
	soon       = after(12 * time.Second) // a report counts for so long
	twoMinutes = after(2 * time.Minute)
)

// These steps happen to the group.

// size begins anew with so many members. Their attempts are 10, 20 and so on.
func size(n int) step {
	return func(s *scene) {
		s.Quorum = quorum.New(grouptest.ViewOf(0), nil)
		s.Begin(group.Memo{WasUp: true, Founders: member(n - 1).attempt()})
		s.SetList(nil)
		s.Now, s.LastReportAt, s.Slots, s.Tolerance = beginning, beginning, n, tolerance
		s.ByKey = make(map[provisioning.ExternalKey]*machine.Machine)
		for m := range member(n) {
			s.play(m.rents(m.attempt()), m.serves)
			m.in(s).Take(m.in(s).says, s.Now)
			m.in(s).Health.BeginAnew(0)
		}
		tick(s)
	}
}

// neverUp makes it a new group, whose machines have yet to start.
func neverUp(s *scene) {
	s.Memo, s.Stored = group.Memo{}, group.Memo{}
	for m := range member(s.Slots) {
		s.play(m.rents(m.attempt()))
	}
}

func serviceRestarts(s *scene) {
	s.Reset()
	s.ListensSince = s.Now
	for _, m := range s.Machines {
		fresh := machine.New(true, s.Now)
		fresh.Node, fresh.Desired = m.Node, m.Desired
		*m, s.FirstNewest = *fresh, max(s.FirstNewest, m.Attempt())
	}
}

func count(n int) step {
	return func(s *scene) { s.Slots, s.Vacant = n, max(n-len(s.Machines), 0) }
}

func leaveCommand(s *scene) { s.Leave = []string{"move-shards"} }
func paused(s *scene)       { s.Paused = true }
func resumed(s *scene)      { s.Paused = false }
func retained(s *scene)     { s.IsRetained, s.Slots = true, 0 }
func oldStore(s *scene)     { s.Doubted = true }
func slowStore(s *scene)    { s.storeIsSlow = true }
func needIsDown(s *scene)   { s.Missing, s.NeedIsDown = "head", true }
func onTrial(s *scene)      { s.NeedIsTried = true }
func newProgram(s *scene)   { s.Own = &group.Packed{Digest: "new", RunDigest: "new"} }

// member is a slot. Most of its methods are steps.
type member int

const (
	a member = iota
	b
	c
	d
	e
)

func (m member) in(s *scene) *host                   { return &s.hosts[m] }
func (m member) attempt() provisioning.NodeAttemptID { return provisioning.NodeAttemptID(10*m + 10) }

func (m member) key(attempt provisioning.NodeAttemptID) provisioning.ExternalKey {
	return provisioning.ExternalKey{Node: provisioning.LogicalNodeID(rune('a' + m)), Attempt: attempt}
}

// These steps change a record.

// rents puts a machine into the slot that has yet to start.
func (m member) rents(attempt provisioning.NodeAttemptID) step {
	return func(s *scene) {
		m.isGone(s)
		n := machine.New(false, s.Now)
		n.Entry = machine.Entry{Key: m.key(attempt), Index: int(m), State: machine.Starting}
		n.Lease, n.Scripted, n.Desired, n.MayWork = "vm", true, true, true
		s.hosts[m] = host{Machine: n, says: machine.Report{Applied: s.List.Version, Handover: "idle", Leaver: "idle"}}
		s.Machines, s.ByKey[n.Key] = append(s.Machines, n), n
		slices.SortFunc(s.Machines, func(x, y *machine.Machine) int { return x.Index - y.Index })
		s.play(count(s.Slots))
	}
}

func (m member) isGone(s *scene) {
	if i := slices.Index(s.Machines, m.in(s).Machine); i >= 0 {
		delete(s.ByKey, m.in(s).Key)
		s.Machines = slices.Delete(s.Machines, i, i+1)
	}
	s.play(count(s.Slots))
}

func (m member) isNew(s *scene)       { s.play(m.rents(100 + m.attempt())) }
func (m member) hasNoScript(s *scene) { m.in(s).Scripted, m.in(s).Contact = false, machine.Contact{} }
func (m member) isAdopted(s *scene)   { m.in(s).Adopted = true }
func (m member) hasNewSpec(s *scene)  { m.in(s).NewSpec = true }
func (m member) isUnlisted(s *scene)  { m.in(s).Doubt.Unlisted = true }
func (m member) isSuspected(s *scene) { m.in(s).SeemsLost = true }

// isUnproven makes a machine ready without a passed check, as after a wait.
func (m member) isUnproven(s *scene)    { m.in(s).WasReady, m.in(s).Unproven = true, true }
func (m member) awaitsAddress(s *scene) { m.in(s).Adopted, m.in(s).LacksAddress = true, true }

func (m member) hasOrphan(attempt provisioning.NodeAttemptID) step {
	return func(s *scene) { s.Orphans = append(s.Orphans, m.key(attempt)) }
}

func (m member) leavesAs(why lifecycle.Why) step {
	return func(s *scene) {
		n := m.in(s).Node
		n.State, n.Leave = machine.Leaving, lifecycle.Leave{Why: why, Held: true, Planned: !why.IsFault()}
		m.in(s).SetNode(n)
	}
}

func (m member) leaves(s *scene) { s.play(m.leavesAs(lifecycle.Replaced)) }
func (m member) isLost(s *scene) { s.play(m.isSilent, m.isSuspected, m.leavesAs(lifecycle.Lost)) }

// These steps change what a machine reports.

func (m member) isSilent(s *scene) { m.in(s).silent = true }
func (m member) reports(s *scene)  { m.in(s).silent = false }
func (m member) fails(s *scene)    { m.in(s).says.Health = machine.Failed }
func (m member) lags(s *scene)     { m.in(s).says.Applied = "" }
func (m member) ends(s *scene)     { m.in(s).says.Running = false }
func (m member) copies(s *scene)   { s.play(m.isNew, m.starts, tick) }

func (m member) setsUp(s *scene)      { m.in(s).says.SetsUp = true }
func (m member) isSetUp(s *scene)     { m.in(s).says.SetsUp = false }
func (m member) hasRebooted(s *scene) { m.in(s).says.Have += "-disk" }

func (m member) starts(s *scene) {
	r := &m.in(s).says
	r.Started, r.Running, r.Health = true, true, machine.Failed
}

func (m member) serves(s *scene) {
	s.play(m.reports, m.starts)
	h := m.in(s)
	h.says.Served, h.says.Health = true, machine.Passed
	if !h.Leaves() {
		h.State, h.WasReady, h.SeemsLost = machine.Up, true, false
	}
}

func (m member) exits(s *scene) {
	m.in(s).says.Exits++
	tick(s)
}

func (m member) exitsThrice(s *scene) { s.play(m.exits, m.exits, m.exits) }

// These steps take a member along its way out, and fail the test if the quorum refuses.

func (m member) getsTurn(s *scene) {
	s.play(m.leaves, tick)
	why := s.Advance(m.in(s).Machine)
	require.Equal(s.t, m.in(s).Attempt(), s.Memo.Turn.Attempt, why)
}

func (m member) isLetGo(s *scene) {
	s.play(m.leaves, tick)
	require.Equal(s.t, goes, m.mayLeave(s))
	m.in(s).Leave.WasLetGo = true
}

// stops is SIGTERM, after which the script no longer reports.
func (m member) stops(s *scene) { s.play(m.isLetGo, m.isSilent, soon) }

func (m member) hasStopped(s *scene) {
	m.stops(s)
	m.in(s).MayWork = false
}

// mayLeave asks as the controller does, and once more when the memo is stored.
func (m member) mayLeave(s *scene) answer {
	h := m.in(s)
	ask := func() string {
		why := s.Advance(h.Machine)
		require.Equal(s.t, why == "", h.Departure.IsReleased(), "its drain goes on exactly if nothing holds it: %s", why)
		h.Leave.Held = h.Leaves() && why != ""
		return why
	}
	why := ask()
	if why != "" && !s.Stored.Equal(s.Memo) {
		tick(s)
		why = ask()
	}
	if why == "" {
		return goes
	}
	concern, _ := s.ConcernOf(h.Machine)
	return answer{why, concern.NeedsPerson}
}

func (m member) isRefused(s *scene) {
	tick(s)
	require.NotEqual(s.t, goes, m.mayLeave(s))
}

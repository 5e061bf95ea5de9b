package members

import (
	"fmt"
	"slices"
	"strings"
	"sync"
	"testing"
	"time"

	"github.com/stretchr/testify/assert"
	"github.com/stretchr/testify/require"
	"github.com/swactor/provisioning"
	"github.com/swactor/provisioning/fakebackend"
	"github.com/swactor/provisioning/internal/test/verify"
	"github.com/swactor/provisioning/members/internal/gang"
)

// rental is the life of one machine of the gang "g".
type rental struct{ from, to time.Time }

// provider keeps the bill of the gang "g", and gives it trouble.
type provider struct {
	*world
	guard   sync.Mutex
	rentals map[provisioning.ExternalKey]*rental
	refusal fakebackend.Outcome // for a create beyond the room
	room    int
	// isDud chooses the new machines that never run the script. With joins, they get ready all the same.
	isDud func(provisioning.LogicalNodeID) bool
	joins bool
}

func (w *world) keepBill() *provider {
	p := &provider{world: w, rentals: make(map[provisioning.ExternalKey]*rental), room: unlimited}
	w.outcome = p.answer
	return p
}

const unlimited = 1000

func (p *provider) answer(c fakebackend.Call) fakebackend.Outcome {
	p.guard.Lock()
	defer p.guard.Unlock()
	r, isRank := p.rentals[c.Key], groupOf(c.Key.Node) == "g"
	switch {
	case c.Kind == provisioning.DestroyLease && r != nil && r.to.IsZero():
		r.to = time.Now()
	case c.Kind == provisioning.CreateLease && isRank && r == nil && !c.AdoptOnly:
		if c.Spec.Index >= p.room {
			return p.refusal
		}
		p.rentals[c.Key] = &rental{from: time.Now()}
	case c.Kind == provisioning.StartBootstrap && p.isDud != nil && p.isDud(c.Key.Node):
		p.set(func() {
			if program := p.programs[c.Key]; p.joins {
				program.scripted = false
			} else {
				program.bootedAt = time.Now().Add(1000 * hour)
			}
		})
	}
	return c.Outcome
}

func (p *provider) change(f func()) {
	p.guard.Lock()
	defer p.guard.Unlock()
	f()
}

func (p *provider) refuse(refusal fakebackend.Outcome, room int) {
	p.change(func() { p.refusal, p.room = refusal, room })
}

func (p *provider) breakBoots(slots string) {
	p.change(func() {
		p.isDud = func(slot provisioning.LogicalNodeID) bool { return strings.HasPrefix(string(slot), slots) }
	})
}

// mend ends all trouble for new machines.
func (p *provider) mend() { p.change(func() { p.room, p.isDud = unlimited, nil }) }

// bill returns the machine time so far. Each period that has begun counts in full.
func (p *provider) bill(period time.Duration) (sum time.Duration) {
	p.guard.Lock()
	defer p.guard.Unlock()
	for _, r := range p.rentals {
		life := time.Since(r.from)
		if !r.to.IsZero() {
			life = r.to.Sub(r.from)
		}
		if period > 0 {
			life = (life/period + 1) * period
		}
		sum += life
	}
	return sum
}

func (w *world) ranks() int {
	return w.count(func(p *program) bool { return groupOf(p.key.Node) == "g" })
}

func (w *world) workingRanks() int {
	return w.count(func(p *program) bool { return groupOf(p.key.Node) == "g" && p.works() })
}

func (w *world) concern() string {
	var texts []string
	for _, c := range Concerns(w.c, "g") {
		texts = append(texts, c.Text)
	}
	return strings.Join(texts, "\n")
}

// obstacle is a reason for which a gang of four cannot be completed.
type obstacle struct {
	name  string
	begin func(*provider) // starts the service too
}

func refusing(refusal fakebackend.Outcome) func(*provider) {
	return func(p *provider) { p.refuse(refusal, 3); p.start() }
}

var obstacles = []obstacle{
	{"quota", refusing(fakebackend.Quota())},
	{"capacity", refusing(fakebackend.OutOfCapacity())},
	{"bad spec", refusing(fakebackend.InvalidSpec())},
	{"rejection", refusing(fakebackend.Rejected())},
	{"cap", func(p *provider) { p.shape.MaxSpendPerHour = 3; p.start() }},
	{"successors never boot", func(p *provider) {
		p.settle()
		p.breakBoots("g-3")
		p.retire("g-3")
	}},
	{"no machine boots", func(p *provider) { p.breakBoots("g"); p.start() }},
	{"boots fail soon", func(p *provider) {
		p.adjust = func(c *provisioning.ControllerConfig) { c.Retry.BootstrapTimeout = 3 * minute }
		p.breakBoots("g")
		p.start()
	}},
	{"machines never report", func(p *provider) { p.joins = true; p.breakBoots("g-3"); p.start() }},
	{"head never works", func(p *provider) { p.breakBoots("head"); p.start() }},
}

// hindrance is one story of a gang of four that cannot be completed for twelve hours.
type hindrance struct {
	obstacle
	spot      bool
	billedPer time.Duration
	zones     int
	restarts  bool // the service does, every ten minutes
}

func (h hindrance) play(t *testing.T) {
	const ranks, span = 4, 12 * hour
	groups := []storyGroup{{id: "g", count: ranks, membership: Gang, billedPer: h.billedPer}}
	if strings.HasPrefix(h.name, "head") {
		groups[0].needs = []provisioning.NodeGroupID{"head"}
		groups = append(groups, storyGroup{id: "head", count: 1})
	}
	play(t, func(w *world) {
		w.inZones([]string{"a", "b", "c"}[:h.zones]...)
		for i := range h.zones {
			w.shape.Group("g").Capacity.Alternatives[i].Shape.Interruptible = h.spot
		}
		p := w.keepBill()
		h.begin(p)
		for range span / (10 * minute) {
			if w.pass(10 * minute); h.restarts {
				w.restart()
			}
		}
		require.Less(w.t, w.workingRanks(), ranks)
		require.NotEmpty(w.t, p.rentals)
		verify.AtMost(w.t, "percent of the bill of the running gang", int(100*p.bill(h.billedPer)/(ranks*span)), 95)

		p.mend()
		if w.shape.MaxSpendPerHour > 0 {
			require.NoError(w.t, w.c.Update(w.t.Context(), func(s *provisioning.ClusterShape) { s.MaxSpendPerHour = ranks }))
		}
		// A try with bad machines may have just begun, and the longest rest follows it.
		limit := max(gang.LongestRest, 2*h.billedPer) + 15*minute
		if p.refusal == fakebackend.OK() {
			limit = 3*hour + 2*h.billedPer
		}
		took := w.until(limit, func() bool { return w.workingRanks() == ranks })
		verify.Note(w.t, "minutes until the gang works", int(took/minute))
	}, groups...)
}

// The short form plays every sixth obstacle in one setting, and the full form plays each in all settings.
func TestAGangThatCannotBeCompletedCostsLessThanOneThatRuns(t *testing.T) {
	verify.Slow(t)
	var settings []hindrance
	for _, zones := range []int{1, 3} {
		for _, spot := range []bool{false, true} {
			settings = append(settings, hindrance{spot: spot, zones: zones, billedPer: hour}, hindrance{spot: spot, zones: zones})
		}
	}
	settings = append(settings, hindrance{zones: 1, billedPer: hour, restarts: true})
	for i, o := range obstacles {
		for j, h := range settings {
			isSample := i%6 == 0 && j == (len(settings)-1+4*i)%len(settings)
			if h.obstacle = o; verify.Full() || isSample {
				t.Run(fmt.Sprintf("%s/spot=%v,period=%v,zones=%d,restarts=%v", h.name, h.spot, h.billedPer, h.zones, h.restarts), h.play)
			}
		}
	}
}

// Hetzner bills each server for at least an hour, and a new project has a small quota. The program does not say so.
// See https://docs.hetzner.com/cloud/billing/faq/.
func TestAGangOverItsQuotaCostsLessEvenWithoutItsBillingPeriod(t *testing.T) {
	verify.Slow(t)
	play(t, func(w *world) {
		p := w.keepBill()
		p.refuse(fakebackend.Quota(), 5)
		w.start()
		w.pass(12 * hour)
		require.NotEmpty(w.t, p.rentals)
		verify.AtMost(w.t, "hours billed", int(p.bill(hour)/hour), 8*12)
	}, gangOf(8))
}

// The image has been deleted since the start. See https://github.com/kubernetes-sigs/kueue/issues/2732.
func TestAGangWhoseSpecHasTurnedBadIsNotBilledForGood(t *testing.T) {
	play(t, func(w *world) {
		p := w.keepBill()
		w.settle()
		p.refuse(fakebackend.InvalidSpec(), 0)
		w.retire("g-3")
		w.until(3*minute, func() bool { return w.LiveTotal() == 0 })
		w.until(10*minute, func() bool {
			return strings.Contains(fmt.Sprintf("%s", w.c.Memos("members/")), `"refusal":"InvalidSpec"`)
		})
		w.pass(hour, func() { require.Zero(w.t, w.LiveTotal()) })

		p.mend()
		w.until(10*minute, w.hasReplaced(8, 4)) // tries that rent nothing stay frequent
	}, gangOf(4))
}

func TestARejectionWithoutACauseCountsAfterFiveMinutes(t *testing.T) {
	play(t, func(w *world) {
		p := w.keepBill()
		p.refuse(fakebackend.Rejected(), 7)
		w.start()
		w.until(minute, func() bool { return w.LiveTotal() == 7 })
		held := w.until(10*minute, func() bool { return w.LiveTotal() == 0 })
		assert.InDelta(w.t, gang.RejectionTime.Seconds(), held.Seconds(), 15)
		w.pass(2*hour - held)
		assert.Less(w.t, p.bill(0), 7*hour)
	}, gangOf(8))
}

func TestTheRestDoubles(t *testing.T) {
	verify.Slow(t)
	for name, c := range map[string]struct {
		spot      bool
		billedPer time.Duration
		refusal   fakebackend.Outcome
		minutes   []int
	}{
		"on demand":               {false, 0, fakebackend.OutOfCapacity(), []int{5, 10, 20, 40, 60, 60}},
		"spot":                    {true, 0, fakebackend.OutOfCapacity(), []int{5, 5, 5}},
		"spot over a quota":       {true, 0, fakebackend.Quota(), []int{5, 10, 20}},
		"spot with started hours": {true, hour, fakebackend.OutOfCapacity(), []int{5, 10, 20, 40, 80, 120, 120}},
		"started days":            {false, 24 * hour, fakebackend.Quota(), []int{120}},
	} {
		t.Run(name, func(t *testing.T) {
			play(t, func(w *world) {
				w.shape.Group("g").Shape.Interruptible = c.spot
				w.keepBill().refuse(c.refusal, 1)
				w.start()
				w.pass(minute)
				for _, want := range c.minutes {
					w.until(5*minute, func() bool { return w.LiveTotal() == 0 })
					rested := w.until(3*hour, func() bool { return w.LiveTotal() > 0 })
					require.InDelta(w.t, want, rested.Minutes(), 1)
				}
			}, storyGroup{id: "g", count: 2, membership: Gang, billedPer: c.billedPer})
		})
	}
}

func TestWhatEndsARest(t *testing.T) {
	for name, c := range map[string]struct {
		act  func(*world)
		ends bool
	}{
		"a retry":    {func(w *world) { require.NoError(w.t, Retry(w.t.Context(), w.c, "g")) }, true},
		"EndRest":    {func(w *world) { EndRest(w.c, "g") }, true},
		"a reload":   {func(w *world) { w.restart(); EndRest(w.c, "g") }, true},
		"a new spec": {func(w *world) { w.setImage("g", "v2") }, true},
		"a new size": {func(w *world) { w.groups[0].count = 3; w.restart() }, true},
		"a new cap": {func(w *world) {
			require.NoError(w.t, w.c.Update(w.t.Context(), func(s *provisioning.ClusterShape) { s.MaxSpendPerHour = 10 }))
		}, true},
		"a restart": {(*world).restart, false},
	} {
		t.Run(name, func(t *testing.T) {
			play(t, func(w *world) {
				w.inZones("a") // which has a price
				p := w.keepBill()
				p.refuse(fakebackend.Quota(), 1)
				w.start()
				w.pass(21 * minute)
				assert.Regexp(w.t, `has 0\. It has given its machines back, because a quota is reached\. `+
					`It rests until 00:(39|40) UTC on January 1, or until a retry; maxRest limits such a rest$`, w.concern())
				p.mend()
				c.act(w)
				took := w.until(30*minute, func() bool { return w.working() == w.groups[0].count })
				assert.Equal(w.t, c.ends, took < bootTime+minute, took)
				w.pass(minute)
				assert.Empty(w.t, w.concern())
				assert.NotContains(w.t, string(w.c.Memos("members/g/state")[0].Value), "rent")
			}, gangOf(2))
		})
	}
}

// The disks of a gang may have its only checkpoint. In each story it waits for long, and has to keep them.
func TestAGangThatCanBeCompletedKeepsItsMachines(t *testing.T) {
	verify.Slow(t)
	const longWait = 2 * hour // the default limit is 110 minutes
	timeout := func(group provisioning.NodeGroupID, policy provisioning.RetryPolicy) func(*provisioning.ControllerConfig) {
		return func(c *provisioning.ControllerConfig) {
			c.GroupRetry = map[provisioning.NodeGroupID]provisioning.RetryPolicy{group: policy}
		}
	}
	bootSlowly := func(p *provider, slot provisioning.LogicalNodeID) {
		p.breakBoots(string(slot))
		p.retire(slot, "g-3")
		p.pass(longWait)
		successor := p.in(slot)
		p.set(func() { successor.bootedAt = time.Now() })
	}
	for name, c := range map[string]struct {
		adjust func(*provisioning.ControllerConfig)
		story  func(*provider)
	}{
		"two successors do not boot": {nil, func(p *provider) {
			p.breakBoots("g-3")
			p.retire("g-3")
			p.pass(59 * minute)
		}},
		"a boot is slow":          {timeout("g", provisioning.RetryPolicy{BootstrapTimeout: 4 * hour}), func(p *provider) { bootSlowly(p, "g-2") }},
		"a boot has no limit":     {timeout("g", provisioning.RetryPolicy{BootstrapTimeout: -1}), func(p *provider) { bootSlowly(p, "g-2") }},
		"a new head boots slowly": {timeout("head", provisioning.RetryPolicy{BootstrapTimeout: 4 * hour}), func(p *provider) { bootSlowly(p, "head-0") }},
		"the head drains slowly": {timeout("head", provisioning.RetryPolicy{DrainTimeout: 4 * hour}), func(p *provider) {
			p.hang("g-3")
			p.in("g-3").crashes = true
			p.stopTime = longWait
			p.retire("head-0")
			p.pass(longWait)
			p.in("g-3").hung = false
		}},
		"the ranks work without their head": {nil, func(p *provider) {
			p.breakBoots("head")
			p.retire("head-0")
			p.pass(longWait)
		}},
		"a rank drains slowly": {timeout("g", provisioning.RetryPolicy{DrainTimeout: 4 * hour}), func(p *provider) {
			p.stopTime = longWait
			p.retire("g-3")
			p.pass(longWait)
		}},
		"the result of a create is unknown": {timeout("g", provisioning.RetryPolicy{AmbiguousCreateTimeout: -1}), func(p *provider) {
			p.refuse(fakebackend.Ambiguous(), 3)
			p.retire("g-3")
			p.pass(longWait)
		}},
		"the provider throttles": {nil, func(p *provider) {
			p.refuse(fakebackend.Throttled(), 3)
			p.retire("g-3")
			p.pass(longWait)
		}},
		"the cluster is paused": {nil, func(p *provider) {
			p.breakBoots("g-3")
			p.retire("g-3")
			p.pass(minute)
			require.NoError(p.t, p.c.Pause(p.t.Context()))
			p.pass(longWait)
			require.NoError(p.t, p.c.Resume(p.t.Context()))
		}},
		"the reports do not arrive": {nil, func(p *provider) {
			mute := func(is bool) {
				for _, rank := range p.live() {
					p.set(func() { rank.unknown = is })
				}
			}
			p.pass(longWait, func() { mute(true) })
			mute(false)
		}},
	} {
		t.Run(name, func(t *testing.T) {
			play(t, func(w *world) {
				w.adjust = c.adjust
				p := w.keepBill()
				w.settle()
				first := w.in("g-0")
				c.story(p)
				p.mend()
				w.until(2*hour, func() bool { return w.working() == 5 })
				assert.True(w.t, slices.Contains(w.live(), first), "the first machine has stayed")
			}, storyGroup{id: "g", count: 4, membership: Gang, needs: []provisioning.NodeGroupID{"head"}}, storyGroup{id: "head", count: 1})
		})
	}
}

func TestAGangWithoutItsHeadRentsAgainOnceThatIsUp(t *testing.T) {
	verify.Slow(t)
	play(t, func(w *world) {
		p := w.keepBill()
		p.breakBoots("head")
		w.start()
		w.pass(minute)
		held := w.until(3*hour, func() bool { return w.ranks() == 0 })
		assert.InDelta(w.t, 110, held.Minutes(), 10)
		w.pass(hour, func() { require.Zero(w.t, w.ranks()) })
		assert.Contains(w.t, w.concern(), `(the group "head" has no machine up). It rests until the groups that it needs are up`)

		p.mend()
		w.until(2*hour, func() bool { return w.working() == 1 })
		w.until(bootTime+minute, func() bool { return w.workingRanks() == 2 })
	}, storyGroup{id: "g", count: 2, membership: Gang, needs: []provisioning.NodeGroupID{"head"}}, storyGroup{id: "head", count: 1})
}

func TestABadImageOfAGangIsHaltedWithoutARest(t *testing.T) {
	verify.Slow(t)
	for _, count := range []int{1, 2, 4} {
		t.Run(fmt.Sprint(count), func(t *testing.T) {
			play(t, func(w *world) {
				p := w.keepBill()
				w.settle()
				w.pass(30 * minute)
				w.set(func() {
					w.outcome = func(c fakebackend.Call) fakebackend.Outcome {
						if c.Kind == provisioning.StartBootstrap && c.Spec.Shape.Image == "dud" {
							w.set(func() { w.programs[c.Key].bootedAt = time.Now().Add(1000 * hour) })
						}
						return p.answer(c)
					}
				})
				w.setImage("g", "dud")
				w.pass(minute)
				w.until(2*hour, func() bool { return w.working() == count }, func() { require.Equal(w.t, count, w.c.Shape().Groups[0].Count) })
				assert.Positive(w.t, w.c.Driver().StatusOf("g").Halted)
			}, gangOf(count))
		})
	}
}

// The controller takes this for an outage, and would need an hour for each rank.
func TestAGangWhoseRanksAllFreezeStartsAfresh(t *testing.T) {
	verify.Slow(t)
	play(t, func(w *world) {
		w.settle()
		for _, p := range w.live() {
			w.cutOff(p.key.Node)
		}
		took := w.until(4*hour, func() bool { return w.working() == 6 })
		verify.Note(w.t, "minutes until the gang works", int(took/minute))
	}, gangOf(6))
}

package pace

import (
	"cmp"
	"container/heap"
	"errors"
	"math/rand/v2"
	"time"

	"github.com/swactor/provisioning"
)

// provider describes a simulated provider. Creates, look-ups and destroys are
// calls to its API. The bootstrap of a machine is not.
//
// Durations are means. The simulation draws each between half and one and a half
// of its mean.
type provider struct {
	rate, burst float64 // calls per second, and the size of the bucket; rate 0 means no limit
	apart       float64 // calls per second of all but creates, which then have a bucket of their own; 0: they share it
	atOnce      int     // creates that may run at a time; 0 means no limit
	queues      bool    // calls wait for their token instead of being refused, as behind RateLimited

	refusesIn   time.Duration // until a refusal arrives
	refusalCost float64       // tokens that a refused call takes
	retryAfter  time.Duration // named in a refusal, or untilToken

	createTakes time.Duration
	boots       time.Duration // from the end of the create until there is an endpoint
	exact       bool          // all machines boot equally long
	looksUp     bool          // the create does not return the endpoint, so each node needs a look-up

	outage [2]time.Duration // when calls fail, since the start
	hangs  bool             // during the outage calls do not return
	full   bool             // during the outage calls are refused

	hourly func(hour int) (rate float64, retryAfter time.Duration) // nil if they do not change
}

// untilToken is a retryAfter: the provider names the time until there is a token,
// in whole seconds.
const untilToken = -1

// api is the state of a simulated provider.
type api struct {
	provider
	creates, others *bucket // the same one unless provider.apart > 0
	creating        int
	requeues        bucket // of clientGo
}

type bucket struct {
	rate, burst, tokens float64
	filled              time.Time
}

func newBucket(rate, burst float64, now time.Time) *bucket {
	return &bucket{rate: rate, burst: burst, tokens: burst, filled: now}
}

// fill adds the tokens for the time since the last call.
func (b *bucket) fill(now time.Time) {
	b.tokens = min(b.burst, b.tokens+b.rate*now.Sub(b.filled).Seconds())
	b.filled = now
}

// reserve takes a token and returns the time until there is one.
func (b *bucket) reserve(now time.Time) time.Duration {
	b.fill(now)
	b.tokens--
	return max(0, time.Duration(-b.tokens/b.rate*float64(time.Second)))
}

// simulation runs a driver against simulated providers in virtual time. It is
// the executor of the driver.
type simulation struct {
	rule   rule
	driver *provisioning.ClusterDriver
	apis   map[provisioning.ProviderKind]*api
	random *rand.Rand
	start  time.Time
	now    time.Time
	events events
	order  uint64

	attempts []attempt // by ID; a map would take a tenth of the CPU time

	calls, refused int
}

// attempt is what the provider knows of an attempt.
type attempt struct {
	last     *call     // the last call
	made, up time.Time // of its machine; zero: there is none
}

type call struct {
	provisioning.Effect
	over bool // it was answered or expired
}

func newSimulation(seed uint64, rule rule, providers map[provisioning.ProviderKind]provider, groups ...provisioning.NodeGroupSpec) (*simulation, error) {
	start := time.Date(2026, 1, 1, 0, 0, 0, 0, time.UTC)
	s := &simulation{
		rule: rule, apis: make(map[provisioning.ProviderKind]*api), random: rand.New(rand.NewPCG(seed, 0)), start: start, now: start,
	}
	for kind, p := range providers {
		a := &api{provider: p, creates: newBucket(p.rate, p.burst, start), requeues: *newBucket(clientGoRate, clientGoBurst, start)}
		a.others = a.creates
		if p.apart > 0 {
			a.others = newBucket(p.apart, max(1, p.apart*p.burst/p.rate), start)
		}
		s.apis[kind] = a
	}
	var err error
	s.driver, err = provisioning.NewClusterDriver(provisioning.ClusterShape{RunID: "pace", Generation: 1, Groups: groups}, provisioning.Config{Retry: rule.retry})
	return s, err
}

func workers(id provisioning.NodeGroupID, provider provisioning.ProviderKind, count int) provisioning.NodeGroupSpec {
	return provisioning.NodeGroupSpec{GroupID: id, Provider: provider, Count: count}
}

// converge lets time pass until the cluster has its desired state. It returns how
// long that took, or false if it takes longer than limit.
func (s *simulation) converge(limit time.Duration) (time.Duration, bool, error) {
	return s.until(limit, func() bool { return s.driver.Converged(s.driver.Generation()) })
}

// until is like converge for any condition.
func (s *simulation) until(limit time.Duration, done func() bool) (time.Duration, bool, error) {
	began := s.now
	for {
		if _, err := s.driver.DriveUntilBlocked(s.now, s); err != nil {
			return 0, false, err
		}
		took := s.now.Sub(began)
		if done() {
			return took, true, nil
		}
		if took > limit {
			return took, false, nil
		}
		next, ok := s.driver.RequeueAt()
		if len(s.events) > 0 && (!ok || s.events[0].at.Before(next)) {
			next, ok = s.events[0].at, true
		}
		if !ok {
			return took, false, errors.New("the cluster has not converged, and nothing more happens")
		}
		if next.After(s.now) {
			s.now = next
		}
		for len(s.events) > 0 && !s.events[0].at.After(s.now) {
			heap.Pop(&s.events).(event).do()
		}
		s.driver.TriggerIfDue(s.now)
	}
}

// of returns an attempt. They are numbered from 1.
func (s *simulation) of(id provisioning.NodeAttemptID) *attempt {
	for len(s.attempts) <= int(id) {
		s.attempts = append(s.attempts, attempt{})
	}
	return &s.attempts[id]
}

// Submit implements [provisioning.EffectExecutor].
func (s *simulation) Submit(e provisioning.Effect) (bool, error) {
	c := &call{Effect: e}
	s.of(e.Operation.Attempt).last = c
	session := provisioning.BootstrapSessionID("session")
	switch e.Kind {
	case provisioning.StartBootstrap:
		s.after(500*time.Millisecond, func() {
			s.succeed(c, provisioning.Completion{Session: session})
			s.after(3*time.Second, func() {
				s.driver.Deliver(provisioning.Observation{Kind: provisioning.SwactorJoined, Node: e.Key.Node, Attempt: e.Key.Attempt, Session: session, Swactor: "agent"})
			})
		})
	case provisioning.BootstrapConvergenceObserved, provisioning.CancelBootstrap:
		s.after(50*time.Millisecond, func() { s.succeed(c, provisioning.Completion{}) })
	default:
		s.after(20*time.Millisecond, func() { s.receive(s.apiOf(e.Spec()), c) })
	}
	return false, nil
}

// apiOf returns the API of a region if there is one of that name, or else that of the provider.
func (s *simulation) apiOf(spec provisioning.LogicalNodeSpec) *api {
	return cmp.Or(s.apis[provisioning.ProviderKind(spec.Shape.Region)], s.apis[spec.Provider])
}

// receive is called when a call reaches the provider.
func (s *simulation) receive(a *api, c *call) {
	if c.over {
		return
	}
	s.calls++
	if a.hourly != nil {
		a.creates.fill(s.now)
		a.creates.rate, a.retryAfter = a.hourly(int(s.now.Sub(s.start).Hours()))
	}
	if since := s.now.Sub(s.start); since >= a.outage[0] && since < a.outage[1] {
		if a.full {
			s.refuse(a, a.creates, c)
		} else if !a.hangs {
			s.after(30*time.Millisecond, func() { s.end(c, c.Failed(errUnavailable)) })
		}
		return
	}
	b := a.others
	if c.Kind == provisioning.CreateLease {
		b = a.creates
	}
	if b.rate > 0 {
		b.fill(s.now)
		switch {
		case b.tokens < 1 && a.queues:
			s.at(s.now.Add(time.Duration((1-b.tokens)/b.rate*float64(time.Second))+1), func() { s.receive(a, c) })
			return
		case b.tokens < 1:
			b.tokens = max(0, b.tokens-a.refusalCost)
			s.refuse(a, b, c)
			return
		}
		b.tokens--
	}
	if c.Kind == provisioning.CreateLease && a.atOnce > 0 && a.creating >= a.atOnce {
		s.refuse(a, b, c)
		return
	}
	s.accept(a, c)
}

var (
	errUnavailable = errors.New("503 service unavailable")
	errTooMany     = errors.New("429 too many requests")
)

func (s *simulation) refuse(a *api, b *bucket, c *call) {
	s.refused++
	after := a.retryAfter
	if after == untilToken {
		after = time.Duration((1-b.tokens)/b.rate*float64(time.Second)).Truncate(time.Second) + time.Second
	}
	if s.rule.clientGo {
		after = max(after, a.requeues.reserve(s.now))
	}
	err := provisioning.NotStarted(errTooMany)
	if s.rule.throttled {
		err = provisioning.Throttled(errTooMany)
	}
	if after > 0 {
		err = provisioning.RetryAfter(err, after)
	}
	s.after(max(a.refusesIn, 30*time.Millisecond), func() { s.end(c, c.Failed(err)) })
}

func (s *simulation) accept(a *api, c *call) {
	if c.over {
		return
	}
	answer := provisioning.Completion{}
	switch c.Kind {
	case provisioning.CreateLease:
		m := s.of(c.Key.Attempt)
		if m.made.IsZero() {
			m.made = s.now.Add(s.about(a.createTakes))
			m.up = m.made.Add(s.about(a.boots))
			if a.exact {
				m.up = m.made.Add(a.boots)
			}
			a.creating++
			s.at(m.made, func() { a.creating-- })
		}
		answer.Lease = provisioning.ProviderLeaseID(c.Key.Node)
		if !a.looksUp {
			answer.Endpoint = &address
		}
		s.at(m.made, func() { s.succeed(c, answer) })
		return
	case provisioning.LookupEndpoint:
		if !s.now.Before(s.of(c.Key.Attempt).up) {
			answer.Endpoint = &address
		}
	case provisioning.DestroyLease:
		s.of(c.Key.Attempt).made = time.Time{}
	}
	s.after(200*time.Millisecond, func() { s.succeed(c, answer) })
}

var address = provisioning.SSHEndpoint{Host: "machine", Port: 22}

func (s *simulation) succeed(c *call, answer provisioning.Completion) {
	answer.Operation, answer.Kind = c.Operation, c.Kind
	s.end(c, answer)
}

func (s *simulation) end(c *call, answer provisioning.Completion) {
	if c.over {
		return
	}
	c.over = true
	s.driver.Deliver(provisioning.Observation{Kind: provisioning.OperationCompleted, Node: c.Key.Node, Attempt: c.Key.Attempt, Completion: answer})
}

// Expire implements [provisioning.EffectExecutor].
func (s *simulation) Expire(id provisioning.OperationID) provisioning.Completion {
	if c := s.of(id.Attempt).last; c.Operation == id {
		c.over = true
	}
	return provisioning.Completion{Operation: id, Class: provisioning.ClassAmbiguous, Message: "no answer before the deadline"}
}

// Retire implements [provisioning.EffectExecutor].
func (s *simulation) Retire(provisioning.NodeAttemptID) {}

// Running implements [provisioning.EffectExecutor].
func (s *simulation) Running() []provisioning.RunningCall { return nil }

// about draws a duration between half and one and a half of mean.
func (s *simulation) about(mean time.Duration) time.Duration {
	return mean/2 + time.Duration(s.random.Int64N(int64(mean)+1))
}

// after calls do after about d.
func (s *simulation) after(d time.Duration, do func()) { s.at(s.now.Add(s.about(d)), do) }

func (s *simulation) at(t time.Time, do func()) {
	s.order++
	heap.Push(&s.events, event{t, s.order, do})
}

type event struct {
	at    time.Time
	order uint64
	do    func()
}

type events []event

func (e events) Len() int { return len(e) }
func (e events) Less(i, j int) bool {
	return e[i].at.Before(e[j].at) || e[i].at.Equal(e[j].at) && e[i].order < e[j].order
}
func (e events) Swap(i, j int) { e[i], e[j] = e[j], e[i] }
func (e *events) Push(x any)   { *e = append(*e, x.(event)) }
func (e *events) Pop() any {
	last := len(*e) - 1
	x := (*e)[last]
	(*e)[last] = event{}
	*e = (*e)[:last]
	return x
}

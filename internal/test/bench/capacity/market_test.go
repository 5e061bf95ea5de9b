// This file is the provider, which takes all measurements.

package capacity

import (
	"math/rand/v2"
	"slices"
	"sort"
	"time"
)

const (
	callTime  = 2 * time.Second // of every call to the provider
	spotPrice = 1.0 / 3         // on demand costs 1
	warmUp    = 30 * time.Minute
)

// setting is what the traces do not say.
type setting struct {
	boot, notice time.Duration
	spotOnly     bool // on demand is sold out, too
	seed         uint64
}

type machine struct {
	pool                int
	readyAt             time.Duration
	ready, doomed, gone bool
	onReady, onNotice   func()
	onLost              func()
}

// score is what the market measures. No policy reports about itself.
type score struct {
	ready, full, cost float64 // shares
	refused, ended    float64 // per node and day; ended are machines that had been ready
}

// market replays a trace in virtual time. The pool after the last is on demand.
type market struct {
	*trace
	setting
	random   *rand.Rand
	now      time.Duration
	events   []event
	machines []*machine
	sum      score
}

type event struct {
	at time.Duration
	do func()
}

func newMarket(t *trace, s setting) *market {
	shuffled := *t // nobody knows beforehand which pool is the best
	turn := int(s.seed) % len(t.pools)
	shuffled.pools = slices.Concat(t.pools[turn:], t.pools[:turn])
	m := &market{trace: &shuffled, setting: s, random: rand.New(rand.NewPCG(s.seed, 1))}
	m.every(t.step, m.reclaim)
	return m
}

func (m *market) onDemand() int { return len(m.pools) }

func (m *market) after(d time.Duration, do func()) {
	at := m.now + d
	i := sort.Search(len(m.events), func(i int) bool { return m.events[i].at > at })
	m.events = slices.Insert(m.events, i, event{at, do})
}

func (m *market) every(d time.Duration, do func()) {
	m.after(d, func() { do(); m.every(d, do) })
}

// advance moves to the next events and runs them, or moves to until if that comes first.
func (m *market) advance(until time.Duration) {
	to := min(until, m.events[0].at)
	if span := (to - max(m.now, warmUp)).Seconds(); span > 0 {
		ready := m.having(func(x *machine) bool { return x.ready })
		dear := m.having(func(x *machine) bool { return x.pool == m.onDemand() })
		m.measure(span, ready, len(m.machines)-dear, dear)
	}
	for m.now = to; m.events[0].at == to; {
		do := m.events[0].do
		m.events = slices.Delete(m.events, 0, 1)
		do()
	}
}

func (m *market) measure(seconds float64, ready, spot, dear int) {
	share := seconds / (m.length() - warmUp).Seconds()
	m.sum.ready += share * float64(min(ready, m.count)) / float64(m.count)
	m.sum.cost += share * (spotPrice*float64(spot) + float64(dear)) / float64(m.count)
	if ready >= m.count {
		m.sum.full += share
	}
}

func (m *market) tick(counter *float64) { *counter += 24 / m.length().Hours() / float64(m.count) }

func (m *market) run() {
	for m.now < m.length() {
		m.advance(m.length())
	}
}

func (m *market) having(is func(*machine) bool) (n int) {
	for _, x := range m.machines {
		if is(x) {
			n++
		}
	}
	return n
}

// free returns how many more machines a pool has. Only the market may ask.
func (m *market) free(pool int) int {
	switch {
	case pool < m.onDemand():
		steps := m.pools[pool]
		return steps[min(int(m.now/m.step), len(steps)-1)] - m.having(func(x *machine) bool { return x.pool == pool && !x.doomed })
	case m.spotOnly:
		return 0
	}
	return 1
}

// create returns a machine, or nil if the pool is sold out.
func (m *market) create(pool int) *machine {
	if m.free(pool) <= 0 {
		m.tick(&m.sum.refused)
		return nil
	}
	nothing := func() {}
	x := &machine{pool: pool, readyAt: m.now + m.boot, onReady: nothing, onNotice: nothing, onLost: nothing}
	m.machines = append(m.machines, x)
	m.after(m.boot, func() {
		if x.ready = !x.gone; x.ready {
			x.onReady()
		}
	})
	return x
}

func (m *market) destroy(x *machine) {
	if x.ready {
		m.tick(&m.sum.ended)
	}
	x.ready, x.gone = false, true
	m.machines = slices.DeleteFunc(m.machines, func(y *machine) bool { return y == x })
}

// reclaim gives notice to random machines of each pool that has shrunk.
func (m *market) reclaim() {
	all := slices.Clone(m.machines)
	m.random.Shuffle(len(all), func(i, j int) { all[i], all[j] = all[j], all[i] })
	for _, x := range all {
		if x.doomed || m.free(x.pool) >= 0 {
			continue
		}
		x.doomed = true
		x.onNotice()
		m.after(m.notice, func() {
			if !x.gone {
				m.destroy(x)
				x.onLost()
			}
		})
	}
}

package fakebackend

import (
	"container/heap"
	"context"
	"time"
)

// event is something that happens at a given time. Events of the same time
// happen in the order in which they were scheduled.
type event struct {
	at    time.Time
	order uint64
	do    func()       // called with the lock held; nil once void
	wakes *blockedCall // the blocked call that do has answered
	hook  func()       // called without the lock
}

func (e *event) void() { e.do = nil }

func (e *event) isVoid() bool { return e.do == nil && e.hook == nil }

type timeline []*event

func (t timeline) Len() int { return len(t) }
func (t timeline) Less(i, j int) bool {
	if !t[i].at.Equal(t[j].at) {
		return t[i].at.Before(t[j].at)
	}
	return t[i].order < t[j].order
}
func (t timeline) Swap(i, j int) { t[i], t[j] = t[j], t[i] }
func (t *timeline) Push(e any)   { *t = append(*t, e.(*event)) }
func (t *timeline) Pop() any {
	old := *t
	e := old[len(old)-1]
	old[len(old)-1] = nil
	*t = old[:len(old)-1]
	return e
}

// schedule calls do after d, with the lock held. The caller holds the lock.
func (b *Backend) schedule(d time.Duration, do func()) *event {
	return b.push(&event{at: b.readClock().Add(d), do: do})
}

func (b *Backend) push(e *event) *event {
	b.endRest()
	b.order++
	e.order = b.order
	heap.Push(&b.timeline, e)
	return e
}

// next returns the earliest event, or nil.
func (b *Backend) next() *event {
	for len(b.timeline) > 0 && b.timeline[0].isVoid() {
		heap.Pop(&b.timeline)
	}
	if len(b.timeline) == 0 {
		return nil
	}
	return b.timeline[0]
}

// Now returns the time of the backend. Only [Backend.AdvanceTo] moves it.
func (b *Backend) Now() time.Time {
	b.mu.Lock()
	defer b.mu.Unlock()
	return b.readClock()
}

// NextDue returns the time of the next event: a slow call returns, a late
// effect happens, a bootstrap reports, or a hook of [Backend.At] is due. It
// returns false if there is none.
func (b *Backend) NextDue() (time.Time, bool) {
	b.mu.Lock()
	defer b.mu.Unlock()
	if e := b.next(); e != nil {
		return e.at, true
	}
	return time.Time{}, false
}

// AdvanceTo moves the time forward to t. Each event up to t happens at its own
// time. If a call that returns runs in a [Work], AdvanceTo waits until it has
// finished or blocks again. A t in the past has no effect.
func (b *Backend) AdvanceTo(t time.Time) {
	b.outsideOfWork("AdvanceTo")
	for b.step(t) {
	}
	b.mu.Lock()
	defer b.mu.Unlock()
	if t.After(b.now) {
		b.now = t
	}
}

// Run moves the time of the backend with the ordinary clock until ctx ends. Events
// may happen 100 ms late. Call it on a goroutine of its own if the rest of the test
// uses the ordinary clock. In a bubble of testing/synctest, leave Config.Start at its
// default, which is when the time of a bubble begins. Elsewhere set it to time.Now().
func (b *Backend) Run(ctx context.Context) {
	tick := time.NewTicker(100 * time.Millisecond)
	defer tick.Stop()
	for {
		b.AdvanceTo(time.Now())
		select {
		case <-tick.C:
		case <-ctx.Done():
			return
		}
	}
}

// step executes the earliest event up to t. It returns false if there is none.
func (b *Backend) step(t time.Time) bool {
	b.mu.Lock()
	e := b.next()
	if e == nil || e.at.After(t) {
		b.mu.Unlock()
		return false
	}
	heap.Pop(&b.timeline)
	if e.at.After(b.now) {
		b.now = e.at
	}
	if e.do != nil {
		e.do()
	}
	b.unlockAndReport()
	if e.wakes != nil {
		b.resume(e.wakes)
	}
	if e.hook != nil {
		e.hook()
	}
	return true
}

// At schedules hook for time t. The goroutine that moves the time calls it. If
// t has passed, hook is called in the next step. A hook must not wait
// for the time to move: end [provisioning.Controller.Run] in it, and call Teardown,
// Close, WaitConverged and WaitReady after Run has returned.
func (b *Backend) At(t time.Time, hook func()) {
	b.mu.Lock()
	defer b.mu.Unlock()
	b.push(&event{at: t, hook: hook})
}

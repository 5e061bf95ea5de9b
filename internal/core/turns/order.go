// This file decides which of the waiting calls is next.

package turns

import (
	"cmp"
	"container/list"
	"slices"
	"time"
)

// Class says how urgent a call is.
type Class int

const (
	Work  Class = iota // it changes something, or a change waits for it
	Poll               // it is repeated until a machine has booted or drained
	List               // it looks at the machines of a run, on a schedule
	Check              // it looks at one machine, on a schedule

	classes
)

// periods says that while Work waits, each other class gets one in so many turns.
var periods = [classes]int{Poll: 8, List: 5, Check: 64}

// lines has a line for each class.
type lines[Party comparable] struct {
	of     [classes]line[Party]
	passed [classes]int // turns that others have got while the class has waited
}

// take removes the next waiter and returns it, or nil. For patience, see [Queue].
func (l *lines[Party]) take(now time.Time, patience time.Duration) *waiter {
	order := [...]Class{Poll, List, Check, Work}
	slices.SortStableFunc(order[:], func(a, b Class) int { return cmp.Compare(l.claim(b), l.claim(a)) })
	for _, class := range order {
		if w := l.of[class].take(now, patience); w != nil {
			l.countTurn(class)
			return w
		}
	}
	return nil
}

func (l *lines[Party]) countTurn(served Class) {
	for class := range classes {
		if l.passed[class]++; class == served || len(l.of[class].places) == 0 {
			l.passed[class] = 0
		}
	}
	if served == Work && l.someOnlyPoll() {
		l.passed[Poll] = max(l.passed[Poll], periods[Poll])
	}
}

// someOnlyPoll reports whether a party waits with polls alone. It pays to put polls behind the work of their own party,
// because its machines boot meanwhile. But the work of others must not starve them, so they then get every other turn.
func (l *lines[Party]) someOnlyPoll() bool {
	for party, p := range l.of[Poll].places {
		if p.waiters.Len() > 0 && l.of[Work].places[party] == nil {
			return true
		}
	}
	return false
}

// claim returns the right of a class to the next turn. It reaches that of Work after one period.
func (l *lines[Party]) claim(class Class) float64 {
	if class == Work {
		return 1
	}
	return float64(l.passed[class]+1) / float64(periods[class])
}

// keepPlaceTime is how long a party keeps its place after its calls have given up.
const keepPlaceTime = time.Hour

// line serves the parties of one class round robin.
//
// A party keeps its place until it is served. Otherwise, once a round takes longer than a call may wait, those that come
// back at an unlucky moment would never be served.
type line[Party comparable] struct {
	order  list.List // of *place[Party], the next one first
	places map[Party]*place[Party]
}

type place[Party comparable] struct {
	party   Party
	waiters list.List // of *waiter, the oldest first
	seenAt  time.Time // when the last one came
}

// waiter is a call in a line.
type waiter struct {
	since time.Time
	// lateAt, if not zero, is when the call has used half of its time. From then on, the other calls of its party go first.
	// Otherwise each would be let through just before its end, which would cut off its request.
	lateAt time.Time
	turn   chan struct{} // closed when it may ask the limiter
}

func (w *waiter) isLate(now time.Time) bool { return !w.lateAt.IsZero() && now.After(w.lateAt) }

// add returns a function that takes the waiter out again.
func (l *line[Party]) add(party Party, w *waiter) (remove func()) {
	p := l.places[party]
	if p == nil {
		if l.places == nil {
			l.places = make(map[Party]*place[Party])
		}
		p = &place[Party]{party: party}
		l.places[party] = p
		l.order.PushBack(p)
	}
	p.seenAt = w.since
	e := p.waiters.PushBack(w)
	return func() { p.waiters.Remove(e) }
}

func (l *line[Party]) take(now time.Time, patience time.Duration) (w *waiter) {
	for e := l.order.Front(); e != nil && w == nil; {
		p, next := e.Value.(*place[Party]), e.Next()
		w = p.take(now, patience)
		if p.waiters.Len() > 0 {
			l.order.MoveToBack(e)
		} else if w != nil || now.Sub(p.seenAt) > keepPlaceTime {
			l.order.Remove(e)
			delete(l.places, p.party)
		}
		e = next
	}
	return w
}

func (p *place[Party]) take(now time.Time, patience time.Duration) *waiter {
	e := p.waiters.Front()
	if e == nil {
		return nil
	}
	for e.Next() != nil && e.Value.(*waiter).isLate(now) {
		e = e.Next()
	}
	if patience > 0 && now.Sub(e.Value.(*waiter).since) >= patience/2 {
		e = p.waiters.Back()
	}
	return p.waiters.Remove(e).(*waiter)
}

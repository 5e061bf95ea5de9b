// Package pacer learns from refusals how fast calls may be made.
package pacer

import (
	"math"
	"time"
)

// Pacer says when the next call may be made. T is a time in nanoseconds.
//
// Each turn shortens the gap between two turns a little, and a refusal lengthens
// it. So the calls are always slightly too fast, and no capacity is left unused.
type Pacer[T ~int64] struct {
	Gap    time.Duration // between two turns
	Next   T             // when the next turn is
	Closed T             // no turn comes before this time, because the provider said so
	Turns  uint32        // so far

	// The last refusal that counted.
	refusedAt    T
	refusedAfter uint32        // turns
	refusedFor   time.Duration // from the call until the next call may be made
	refusals     int           // in a row

	Refused uint64 // calls in total
}

const (
	FirstGap = 10 * time.Millisecond
	// maxRetryWait is the longest wait between two calls while all are refused,
	// unless the provider takes even fewer.
	maxRetryWait = 5 * time.Second
	// MaxLateness is by how much a turn may be late without delaying the next one.
	MaxLateness = 100 * time.Millisecond
)

// Take gives a turn. The next one comes after gap, which is that of the lane or
// longer.
func (l *Pacer[T]) Take(gap time.Duration, now T) {
	if now > plus(l.Next, MaxLateness) { // no node was waiting, which says nothing about the provider
		l.refusedAt, l.refusedAfter = now, l.Turns
	}
	l.Next = plus(max(l.Next, now-T(MaxLateness)), gap)
	l.Turns++
	// Each turn takes a part of the gap: 1/512 for each call since the last refusal, and
	// 1/128 for each second since then, but at most a quarter. The gap must not run away
	// before a refusal can arrive, and refusals that cost much time must be rare.
	accepted := float64(l.Turns - l.refusedAfter - 1) // the last turn may still be refused
	part := min(accepted*float64(l.Gap+250*time.Millisecond)/float64(128*time.Second), 1./4, float64(l.Gap)/(32*float64(l.refusedFor)))
	l.Gap -= time.Duration(part * float64(l.Gap))
}

// Refuse folds a refused call that was sent after the given number of turns.
func (l *Pacer[T]) Refuse(turns uint32, sent, now T, retryAfter time.Duration) {
	l.Refused++
	l.refusedFor = max(time.Duration(now-sent)+retryAfter, FirstGap)
	if retryAfter > 0 {
		l.Closed = max(l.Closed, plus(now, retryAfter))
	}
	if turns <= l.refusedAfter { // it was sent before the last refusal, so it says nothing new
		l.Next = max(l.Next, now, l.Closed)
		return
	}
	if accepted := time.Duration(turns - l.refusedAfter - 1); accepted > 0 {
		needed := time.Duration(sent-l.refusedAt) / (accepted + 1)
		l.Gap = min(max(needed, l.Gap+l.Gap/8), 2*l.Gap)
		l.refusals = 0
	}
	wait := min(math.Ldexp(float64(l.Gap)/8, 2*l.refusals), float64(max(l.Gap, maxRetryWait)))
	l.Next = max(plus(now, time.Duration(wait)), l.Closed)
	l.refusedAt, l.refusedAfter = now, l.Turns
	l.refusals++
}

// PerSecond returns the pace, or 0 if no call was accepted between the last refusals.
func (l *Pacer[T]) PerSecond() float64 {
	if l.refusals <= 1 || l.Turns-l.refusedAfter > 1 {
		return float64(time.Second) / float64(l.Gap)
	}
	return 0
}

// plus adds a duration that is not negative, without overflow.
func plus[T ~int64](t T, d time.Duration) T { return t + min(T(d), math.MaxInt64-t) }

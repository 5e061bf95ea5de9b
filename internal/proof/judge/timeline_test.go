//go:build proof

// This file keeps the virtual time, in which one goroutine runs at a time.

package judge

import (
	"slices"
	"sort"
	"testing/synctest"
	"time"
)

var epoch = time.Date(2000, 1, 1, 0, 0, 0, 0, time.UTC)

// timeline runs events in the order of their times, and then in the order in which
// they were scheduled. All instants are durations since the epoch.
type timeline struct {
	now    time.Duration
	events []event // the next one is last
}

type event struct {
	at time.Duration
	do func()
}

func (t *timeline) after(d time.Duration, do func()) {
	at := t.now + d
	i := sort.Search(len(t.events), func(i int) bool { return t.events[i].at <= at })
	t.events = slices.Insert(t.events, i, event{at, do})
}

// advance runs the next event up to the limit. If there is none, it moves to the limit.
func (t *timeline) advance(limit time.Duration) {
	last := len(t.events) - 1
	if last < 0 || t.events[last].at > limit {
		t.now = limit
		return
	}
	e := t.events[last]
	t.now, t.events = e.at, t.events[:last]
	e.do()
}

// spawn runs f on a goroutine until it returns or blocks.
func spawn(f func()) {
	go f()
	synctest.Wait()
}

// sleep blocks a goroutine of spawn.
func (t *timeline) sleep(d time.Duration) {
	over := make(chan struct{})
	t.after(d, func() {
		close(over)
		synctest.Wait()
	})
	<-over
}

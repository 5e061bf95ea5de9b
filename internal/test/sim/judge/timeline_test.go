//go:build proof

// This file keeps the virtual time, in which one goroutine runs at a time.

package judge

import (
	"slices"
	"sort"
	"strings"
	"sync"
	"testing/synctest"
	"time"
)

// epoch is the time at which the clock of a synctest bubble starts.
var epoch = time.Date(2000, 1, 1, 0, 0, 0, 0, time.UTC)

// timeline runs events in the order of their times, and then in the order in which
// they were scheduled. All instants are durations since the epoch. The clock of the
// bubble keeps step, because the pool and phonehome read it.
type timeline struct {
	now    time.Duration
	events []event // the next one is last
	alarm  *time.Timer

	mu     sync.Mutex
	posts  []post // guarded by mu
	posted chan struct{}
}

type event struct {
	at time.Duration
	do func()
}

// A post is an event from a goroutine that the library has woken.
type post struct {
	sender string
	do     func()
}

// open has to be called inside the bubble.
func (t *timeline) open() {
	t.alarm, t.posted = time.NewTimer(0), make(chan struct{}, 1)
}

func (t *timeline) after(d time.Duration, do func()) {
	at := t.now + d
	i := sort.Search(len(t.events), func(i int) bool { return t.events[i].at <= at })
	t.events = slices.Insert(t.events, i, event{at, do})
}

// post schedules an event for the present instant. Unlike the other methods, it may be
// called out of turn. Posts that arrive together run in the order of their senders, so the
// scheduler of the runtime has no say in a story.
func (t *timeline) post(sender string, do func()) {
	t.mu.Lock()
	defer t.mu.Unlock()
	t.posts = append(t.posts, post{sender, do})
	select {
	case t.posted <- struct{}{}:
	default:
	}
}

// takePosts turns the posts into events. All other goroutines have to be blocked.
func (t *timeline) takePosts() {
	t.mu.Lock()
	defer t.mu.Unlock()
	slices.SortStableFunc(t.posts, func(a, b post) int { return strings.Compare(a.sender, b.sender) })
	for _, p := range t.posts {
		t.after(0, p.do)
	}
	t.posts = t.posts[:0]
	select {
	case <-t.posted:
	default:
	}
}

// advance runs the next event up to the limit. If there is none, it moves to the limit.
// A post ends the move early.
func (t *timeline) advance(limit time.Duration) {
	t.takePosts()
	if last := len(t.events) - 1; last >= 0 {
		limit = min(limit, t.events[last].at)
	}
	if limit > t.now {
		t.alarm.Reset(limit - t.now)
		select {
		case <-t.alarm.C:
		case <-t.posted:
		}
		synctest.Wait()
		t.now = time.Since(epoch)
		t.takePosts()
	}
	if last := len(t.events) - 1; last >= 0 && t.events[last].at <= t.now {
		e := t.events[last]
		t.events = t.events[:last]
		e.do()
	}
}

// spawn runs f on a goroutine until it returns or blocks.
func spawn(f func()) {
	go f()
	synctest.Wait()
}

// resumer returns an event that lets the goroutine which waits for over run until it blocks.
func resumer(over chan struct{}) func() {
	return func() {
		close(over)
		synctest.Wait()
	}
}

// sleep blocks a goroutine of spawn.
func (t *timeline) sleep(d time.Duration) {
	over := make(chan struct{})
	t.after(d, resumer(over))
	<-over
}

// takeTurn blocks a goroutine that the library has woken, until it is the only one to run.
func (t *timeline) takeTurn(sender string) {
	over := make(chan struct{})
	t.post(sender, resumer(over))
	<-over
}

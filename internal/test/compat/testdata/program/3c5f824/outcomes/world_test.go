// This file plays a story in virtual time. The outcome has only what the provider and the jobs see. It uses no
// event or status of the library, because those differ between releases.

package outcomes

import (
	"context"
	"fmt"
	"io"
	"maps"
	"slices"
	"sync"
	"testing"
	"testing/synctest"
	"time"

	p "github.com/swactor/provisioning"
)

// A world holds everything that outlives a process of the user's service. One lock guards the world with its
// groups, machines and jobs. Their methods expect it to be held, unless they take a context or say otherwise.
type world struct {
	story
	ctx        context.Context // ends with the story
	timeline   io.Writer       // nil unless the story is told
	goroutines sync.WaitGroup
	store      memoryStore

	createTime, bootTime time.Duration
	bootTimeout          time.Duration // that the user of a gang sets, or 0
	machineLimit         int           // of the cap or the quota
	groups               []*group

	mu          sync.Mutex
	stopProcess func()
	billed      []*machine // in the order of their creates
	machines    map[p.ExternalKey]*machine
	outages     map[trait]int // how many of each kind are under way
	outcome     outcome
}

// play returns the outcome of a story, or nil if this build lacks one of its kinds of group.
func play(t *testing.T, s story, timeline io.Writer) (result outcome) {
	synctest.Test(t, func(*testing.T) {
		ctx, cancel := context.WithCancel(context.Background())
		w := &world{story: s, ctx: ctx, timeline: timeline, store: memoryStore{},
			machines: map[p.ExternalKey]*machine{}, outages: map[trait]int{}, outcome: outcome{}}
		defer w.goroutines.Wait()
		defer cancel()

		var length time.Duration
		w.locked(func() { length = w.plan() })
		if slices.ContainsFunc(w.groups, func(g *group) bool { return starters[g.kind] == nil }) {
			return
		}
		w.goroutines.Go(func() { w.runService(ctx) })
		time.Sleep(length)
		w.locked(func() { result = w.finalOutcome() })
	})
	return result
}

// finalOutcome adds the machines that are still billed and the jobs that still wait.
func (w *world) finalOutcome() outcome {
	for _, m := range w.billed {
		m.countBill()
	}
	for _, g := range w.groups {
		for _, j := range g.queue {
			g.countWait(j)
		}
	}
	return maps.Clone(w.outcome)
}

// locked takes the lock and calls f.
func (w *world) locked(f func()) {
	w.mu.Lock()
	defer w.mu.Unlock()
	f()
}

// after calls f with the lock after d, unless the story is over by then.
func (w *world) after(d time.Duration, f func()) {
	time.AfterFunc(d, func() {
		if w.ctx.Err() == nil {
			w.locked(f)
		}
	})
}

// tell adds a line to the timeline. It needs no lock.
func (w *world) tell(format string, args ...any) {
	if w.timeline != nil && w.ctx.Err() == nil {
		fmt.Fprintln(w.timeline, time.Now().UTC().Format(time.TimeOnly), fmt.Sprintf(format, args...))
	}
}

// stagger returns up to a millisecond, which depends only on the seed and the name of a call. It needs no lock.
//
// Goroutines that wake at the same instant run in a random order. If three creates began together and took equally
// long, chance would decide which slot gets the dud, and a build would differ from itself. So each call waits a little.
func (w *world) stagger(call ...any) time.Duration {
	return between(w.story, time.Microsecond, time.Millisecond, call...)
}

// sleep reports whether ctx has outlasted d.
func sleep(ctx context.Context, d time.Duration) bool {
	select {
	case <-time.After(d):
	case <-ctx.Done():
	}
	return ctx.Err() == nil
}

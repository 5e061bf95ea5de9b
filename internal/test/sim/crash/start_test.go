//go:build proof

package crash

import (
	"reflect"
	"testing"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/swactor/provisioning"
	"github.com/swactor/provisioning/fakebackend"
	"github.com/swactor/provisioning/internal/test/verify"
)

// armStart has the process crash in its first commit, or not. That is often a commit of
// the start.
func (l *life) armStart() {
	if l.r.IntN(4) == 0 {
		l.store.in, l.store.part = 1, l.r.IntN(4)-1
	}
}

// The configuration file is edited between two processes, an API updates the shape and
// pauses the cluster, and the process also crashes while it starts. The latest shape and
// a confirmed pause stay in force.
func TestCrashesWhileStarting(t *testing.T) {
	runs, starts := verify.Target(2_000, 100), 0
	for seed := range runs {
		l := newLife(t, seed, fakebackend.Config{Class: fakebackend.Class(seed % 2), JoinAfter: time.Duration(seed%3) * 10 * time.Second}, provisioning.Config{})
		l.static = shape(0, 3, 2, "v1")
		l.shape = l.static
		l.start()
		paused := false
		for range 14 {
			l.arm()
			l.through(time.Duration(l.r.IntN(60)) * time.Second)
			l.checkReady()
			if l.driver.Paused() != paused {
				l.fail("paused is %v", !paused)
			}
			next := shape(0, l.r.IntN(5), l.r.IntN(3), []string{"v1", "v2"}[l.r.IntN(2)])
			switch l.r.IntN(5) {
			case 0:
				l.offer(func() error { return l.driver.UpdateDesired(t.Context(), next) })
				l.shape = next
			case 1:
				if !reflect.DeepEqual(next, l.static) { // otherwise the shape of the API stays in force
					l.static, l.shape = next, next
					clear(l.ready) // of the old shape
				}
				l.restart()
			case 2:
				l.store.refuse = l.r.IntN(5)
			default:
				paused = !paused
				set := l.resume
				if paused {
					set = l.pause
				}
				l.offer(set)
			}
		}
		l.store.in, l.store.refuse, l.submits = 0, 0, 0
		l.offer(l.resume)
		l.through(5 * time.Hour)
		l.checkReady()
		l.checkEnd()
		starts += l.starts
	}
	require.Greater(t, starts, runs/2, "crashes while a process starts")
}

func (l *life) pause() error  { return l.driver.Pause(l.t.Context()) }
func (l *life) resume() error { return l.driver.Resume(l.t.Context()) }

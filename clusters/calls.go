// This file runs the hooks that take part in the life of a cluster: Ensure and Finalize (ensure.go), Drain (drain.go) and Check
// (check.go). They call other systems, so each call has a goroutine of its own and a time limit, and holds no lock (K5). An idle
// cluster has only two timers for them.

package clusters

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"sync"
	"sync/atomic"
	"time"

	"github.com/swactor/provisioning"
	"github.com/swactor/provisioning/internal/conditions/assess"
	"github.com/swactor/provisioning/internal/core"
	"github.com/swactor/provisioning/internal/core/seam"
)

// hookTimeout limits each call, and the delay after one that has failed.
const hookTimeout = time.Minute

var (
	errHookHangs = errors.New("its last call has not returned")
	errHookEnds  = errors.New("it has ended its goroutine")
)

// lifeHooks has the state of those hooks for one cluster. Its lock comes after the turn and watch.mu, and no other is taken
// under it.
type lifeHooks struct {
	running sync.WaitGroup
	// listed is the last controller that has been found to know its machines; see hasListed.
	listed atomic.Pointer[provisioning.Controller]

	mu   sync.Mutex
	life context.Context // nil while the cluster has no supervisor

	ensuring ensuring
	checking checking
	drains   map[provisioning.ExternalKey]*drain
}

func (config *Config) hasLifeHooks() bool {
	return config.Ensure != nil || config.Finalize != nil || config.Drain != nil || config.Check != nil
}

func (h *lifeHooks) locked(f func()) {
	h.mu.Lock()
	defer h.mu.Unlock()
	f()
}

// spawn runs f on a new goroutine, and reports whether the cluster has a supervisor that allows it. The caller holds mu.
func (h *lifeHooks) spawn(f func(life context.Context)) bool {
	life := h.life
	if life == nil || life.Err() != nil {
		return false
	}
	h.running.Go(func() { f(life) })
	return true
}

// startHooks allows calls until stop is called, which cancels them and waits for their end.
func (c *cluster) startHooks(life context.Context) (stop func()) {
	h := c.hooks
	if h == nil {
		return func() {}
	}
	life, cancel := context.WithCancel(life)
	h.locked(func() {
		h.life = life
		c.startEnsuring()
		c.startChecking()
	})
	return func() {
		h.locked(func() {
			cancel()
			h.life = nil
			for _, timer := range []*time.Timer{h.ensuring.resync, h.checking.timer} {
				if timer != nil {
					timer.Stop()
				}
			}
		})
		h.running.Wait()
	}
}

// reviewHooks is a part of each look. It starts the calls that s makes due, and returns what the condition has to say about them.
func (c *cluster) reviewHooks(s *snapshot) *assess.Hooks {
	h := c.hooks
	if h == nil {
		return nil
	}
	c.dropDrains(s)
	present := c.viewOf(s)
	h.mu.Lock()
	defer h.mu.Unlock()
	c.noteView(s, present)
	return &assess.Hooks{Wait: c.waitOfHooks(s), IsNew: s.entry.Stage == living && s.entry.holdsGroupsBack(), Warning: h.checking.warning()}
}

// A lane is a series of calls that never overlap, even if one ignores its context.
type lane struct{ isBusy atomic.Bool }

// callLimited calls a hook, and returns soon after its time is over, even if the hook does not.
func callLimited[T any](ctx context.Context, c *cluster, name string, l *lane, hook func(context.Context) (T, error)) (none T, _ error) {
	// After a suspension of the process, the lease knows that it is over before ctx does.
	if err := cmp.Or(cmp.Or(c.manager.lease, ctx).Err(), ctx.Err()); err != nil {
		return none, err
	}
	if !l.isBusy.CompareAndSwap(false, true) {
		return none, errHookHangs
	}
	ctx, cancel := context.WithTimeout(ctx, hookTimeout)
	defer cancel()
	var value T
	result := make(chan error, 1)
	go func() {
		err := errHookEnds
		defer func() {
			l.isBusy.Store(false)
			result <- err
		}()
		err = c.callHook(name, func() (err error) {
			value, err = hook(ctx)
			return err
		})
	}()
	select {
	case err := <-result:
		return value, err
	case <-ctx.Done():
	}
	select {
	case err := <-result:
		return value, err
	case <-time.After(closeTimeout):
		return none, errHookHangs
	}
}

// isFailure is false for the answers that only mean "not yet".
func isFailure(err error) bool {
	isPending := errors.Is(err, provisioning.ErrStillWorking) || errors.Is(err, provisioning.ErrDrainHeld) || err == seam.ErrUnanswered
	return err != nil && !isPending
}

// logFailure logs the first of a series of failures. last is the result of the call before.
func (c *cluster) logFailure(life context.Context, name string, err, last error) {
	if isFailure(err) && !isFailure(last) && life.Err() == nil {
		c.manager.log().Warn("a hook has failed, and is called again", "cluster", c.name, "hook", name, "error", err)
	}
}

// wordsOf returns what a hook has said, for a condition.
func wordsOf(err error) string {
	if words := seam.WordsAround(err, provisioning.ErrStillWorking); words != "" {
		return fmt.Sprintf("%.1000s", words)
	}
	return "it is not done yet"
}

// doubtsStore reports whether the store is known to be in doubt, so that no hook may act on it. A deletion is never resumed, and
// is right whatever the store has forgotten.
func (s *snapshot) doubtsStore() bool {
	if s.controller == nil {
		return true
	}
	doubts := core.Root.Doubts(s.controller)
	return doubts.IsHeld || doubts.IsBehind && s.entry.Stage == living
}

// hasListed reports whether the machines have had their chance to show that the store is old. A run that this process has begun
// has nothing to show.
func (c *cluster) hasListed(ctx context.Context, s *snapshot) bool {
	switch {
	case s.controller == nil:
		return false
	case !s.isInherited, c.hooks.listed.Load() == s.controller:
		return true
	case !s.isListed(), s.entry.AwaitsEnsure && core.Root.AwaitsAnyList(s.controller): // The shape has no groups yet.
		return false
	case s.controller.WaitStored(ctx) != nil: // The pause for an old store begins at the end of the pass that has seen the list.
		return false
	}
	c.hooks.listed.Store(s.controller)
	return true
}

// isActive reports whether Ensure and Check may be called with a snapshot whose controller has listed its machines.
func (s *snapshot) isActive() bool {
	isStored := !errors.Is(s.err, provisioning.ErrStore)
	isPaused := s.controller.Driver().Paused() && s.controller.Status().PausedAll // The first test is much cheaper.
	return s.entry.Stage == living && isStored && !isPaused && !s.doubtsStore()
}

// This file answers a controller that asks the hooks about a machine which has to leave. controller_drain_hooks.go in the root package
// has the order of the steps and their time limits. The controller asks every few seconds, and must not wait for a slow hook, so it
// gets the latest answer while the next call is under way.

package clusters

import (
	"context"
	"errors"
	"maps"
	"slices"
	"time"

	"github.com/swactor/provisioning"
	"github.com/swactor/provisioning/internal/core/seam"
	"github.com/swactor/provisioning/internal/scaling/sizing"
	"github.com/swactor/provisioning/members"
)

const (
	// answerTimeout is how long the controller waits for a hook before it is given the last answer.
	answerTimeout = 2 * time.Second
	// maxDrainDelay limits the delay after a refusal of Drain, which grows with the age of the drain.
	maxDrainDelay = 30 * time.Second
)

var errNotEnsured = errors.New("no call has succeeded since")

// A drain is the state of the hooks for one machine. lifeHooks.mu guards it.
type drain struct {
	lane      lane
	isRunning bool
	answer    error
	beganAt   time.Time
	dueAt     time.Time // of the next call
	ensure    uint64    // the value of ensuring.asked that it waits for, or 0
}

func (c *cluster) drainHooks() (hooks seam.DrainHooks) {
	if c.manager.config.Drain != nil {
		hooks.Drain = func(ctx context.Context, req any) error { return c.askDrain(ctx, req.(provisioning.DrainNodeRequest)) }
	}
	if c.manager.config.Ensure != nil {
		hooks.Ensure = func(ctx context.Context, req any, isListed bool) error {
			return c.awaitEnsure(ctx, req.(provisioning.DrainNodeRequest).Key, isListed)
		}
	}
	return hooks
}

// drainOf adds the state of a machine if there is none. The caller holds the lock.
func (h *lifeHooks) drainOf(key provisioning.ExternalKey) *drain {
	if h.drains == nil {
		h.drains = make(map[provisioning.ExternalKey]*drain)
	}
	if h.drains[key] == nil {
		h.drains[key] = &drain{answer: seam.ErrUnanswered, beganAt: time.Now()}
	}
	return h.drains[key]
}

// dropDrains forgets the machines that are gone.
func (c *cluster) dropDrains(s *snapshot) {
	h := c.hooks
	var gone map[provisioning.ExternalKey]*drain
	h.locked(func() { gone = maps.Clone(h.drains) })
	if len(gone) == 0 || s.controller == nil {
		return
	}
	for _, slot := range s.controller.Billed() {
		delete(gone, slot.Key)
	}
	h.locked(func() {
		maps.DeleteFunc(h.drains, func(key provisioning.ExternalKey, _ *drain) bool { return gone[key] != nil })
	})
}

// askDrain implements seam.DrainHooks.Drain.
func (c *cluster) askDrain(ctx context.Context, req provisioning.DrainNodeRequest) error {
	h := c.hooks
	s := c.shown.Load()
	if s == nil || s.doubtsStore() || errors.Is(s.err, provisioning.ErrStore) {
		return seam.ErrUnanswered
	}

	answered := make(chan struct{})
	h.mu.Lock()
	d := h.drainOf(req.Key)
	isDue := !d.isRunning && !time.Now().Before(d.dueAt)
	if isDue {
		if d.answer == nil { // The machine has had to stay since, and may have got new work.
			d.answer = seam.ErrUnanswered
		}
		d.isRunning = h.spawn(func(life context.Context) {
			defer close(answered)
			c.callDrain(life, s, req, d)
		})
	}
	h.mu.Unlock()

	if isDue {
		awaitAnswer(ctx, answered)
	}
	h.mu.Lock()
	defer h.mu.Unlock()
	return d.answer
}

func awaitAnswer(ctx context.Context, answered <-chan struct{}) {
	select {
	case <-answered:
	case <-ctx.Done():
	case <-time.After(answerTimeout):
	}
}

func (c *cluster) callDrain(life context.Context, s *snapshot, req provisioning.DrainNodeRequest, d *drain) {
	_, err := callLimited(life, c, "Drain", &d.lane, func(ctx context.Context) (none struct{}, _ error) {
		return none, c.manager.config.Drain(ctx, c.name, s.export(), s.memberOf(req))
	})
	c.hooks.mu.Lock()
	defer c.hooks.mu.Unlock()
	d.isRunning = false
	if life.Err() != nil { // A stop of the service is no answer.
		return
	}
	c.logFailure(life, "Drain", err, d.answer)
	d.answer = err
	switch {
	case err == nil: // The consent outlasts a wait for proxies.
		d.dueAt = time.Now().Add(hookTimeout)
	case !errors.Is(err, provisioning.ErrStillWorking):
		d.dueAt = time.Now().Add(min(time.Since(d.beganAt)/4, maxDrainDelay))
	}
}

// memberOf also describes a machine that no list has, such as one that the store had forgotten.
func (s *snapshot) memberOf(req provisioning.DrainNodeRequest) members.Member {
	id, index, _ := sizing.SlotOf(req.Key.Node)
	all := members.List(s.controller, id)
	if i := slices.IndexFunc(all, func(m members.Member) bool { return m.Key == req.Key }); i >= 0 {
		return all[i]
	}
	m := members.Member{Key: req.Key, Index: index, State: members.Leaving}
	if !seam.IsPlaceholder(req.Endpoint.Host, req.Key) {
		m.Host = req.Endpoint.Host
	}
	return m
}

// awaitEnsure implements seam.DrainHooks.Ensure.
func (c *cluster) awaitEnsure(ctx context.Context, key provisioning.ExternalKey, isListed bool) error {
	h := c.hooks
	e := &h.ensuring
	h.mu.Lock()
	defer h.mu.Unlock()
	d := h.drainOf(key)
	if isListed {
		d.ensure = 0
	} else if d.ensure == 0 {
		d.ensure = c.askEnsure()
		called := e.called
		h.mu.Unlock()
		awaitAnswer(ctx, called)
		h.mu.Lock()
	}
	switch {
	case d.ensure != 0 && e.served >= d.ensure:
		return nil
	case e.err != nil:
		return errors.New(wordsOf(e.err))
	}
	return errNotEnsured
}

// This file calls Config.Check, and turns its results into suspicions. The controller decides what follows from those.

package clusters

import (
	"context"
	"hash/crc32"
	"time"

	"github.com/swactor/provisioning"
	"github.com/swactor/provisioning/condition"
	"github.com/swactor/provisioning/internal/core/lifecycle"
)

const (
	checkInterval = 30 * time.Second
	// accusationLife is how long accusations last without a new result. One error must not restart the tolerance of a machine,
	// and an outage of what Check asks must not use it up.
	accusationLife = 2 * time.Minute
)

// checking is the state of the hook.
type checking struct {
	lane       lane
	timer      *time.Timer
	answeredAt time.Time
	err        error // of the last call
}

func (k *checking) warning() string {
	if !isFailure(k.err) {
		return ""
	}
	return "The hook Check fails: " + wordsOf(k.err)
}

// startChecking schedules the first call. Each cluster has its own phase, so that they do not all call at once. The caller holds
// the lock.
func (c *cluster) startChecking() {
	h := c.hooks
	if c.manager.config.Check == nil {
		return
	}
	phase := time.Duration(crc32.ChecksumIEEE([]byte(c.name))) * time.Millisecond % checkInterval
	h.checking.answeredAt = time.Now()
	h.checking.timer = time.AfterFunc(phase, func() { h.locked(func() { h.spawn(c.check) }) })
}

// check calls Check if it may, delivers the result, and schedules the next call.
func (c *cluster) check(life context.Context) {
	h := c.hooks
	k := &h.checking
	beganAt := time.Now()
	defer h.locked(func() { k.timer.Reset(checkInterval - time.Since(beganAt)) })
	s := c.shown.Load()
	if s == nil || s.entry.AwaitsEnsure || !c.hasListed(life, s) {
		return
	}

	var unhealthy map[provisioning.ExternalKey]string
	hasResult := false
	if s.isActive() {
		var err error
		unhealthy, err = callLimited(life, c, "Check", &k.lane, func(ctx context.Context) (map[provisioning.ExternalKey]string, error) {
			return c.manager.config.Check(ctx, c.name, s.export())
		})
		if life.Err() != nil {
			return
		}
		hasResult = err == nil
		c.noteCheck(life, err)
	}
	if !hasResult {
		unhealthy = nil
		h.locked(func() { hasResult = time.Since(k.answeredAt) >= accusationLife })
	}
	if mayHaveSuspects := s.report.Whole.State != condition.Ready; hasResult && (len(unhealthy) > 0 || mayHaveSuspects) {
		accuse(s.controller, unhealthy)
	}
}

// noteCheck records the error of a call, and shows a change of it.
func (c *cluster) noteCheck(life context.Context, err error) {
	k := &c.hooks.checking
	c.hooks.mu.Lock()
	c.logFailure(life, "Check", err, k.err)
	was := k.warning()
	if k.err = err; err == nil {
		k.answeredAt = time.Now()
	}
	isNews := k.warning() != was
	c.hooks.mu.Unlock()
	if isNews {
		c.look()
	}
}

// accuse suspects the unhealthy machines, and withdraws the service's suspicions of all others. It leaves a machine alone that
// is not ready, because a boot has a time limit of its own.
func accuse(c *provisioning.Controller, unhealthy map[provisioning.ExternalKey]string) {
	for _, slot := range c.Billed() {
		n, _ := lifecycle.Find(c.Driver(), slot.Key)
		o := provisioning.Observation{Kind: provisioning.NodeAlive, Node: slot.Key.Node, Attempt: slot.Key.Attempt}
		switch why, isUnhealthy := unhealthy[slot.Key]; {
		case isUnhealthy && n.Phase.IsReady():
			o.Kind, o.Reason = provisioning.NodeSuspected, why
			c.Deliver(o)
		case !isUnhealthy && n.Accusation != "":
			c.Deliver(o)
		}
	}
}

//go:build proof

// This file freezes a process, lets another one take over, and wakes the first one up again.

package judge

import (
	"context"
	"time"

	"github.com/swactor/provisioning"
)

const (
	takeoverTime = 30 * time.Second // until a standby notices that the leader is frozen
	fenceTime    = 3 * time.Second  // that a store takes to say ErrFenced
	hauntTime    = 5 * time.Minute  // from the waking of a former leader until somebody kills it
)

// deposal describes a process that has lost the run without noticing. Unless it has hooks, its store only
// fences, and no lease ends its context. Machines report to its successor.
type deposal struct {
	wakesAt    time.Duration
	storeHangs bool // instead of saying ErrFenced
}

func (w *world) freezeLeader(s step) bool {
	p := w.process
	if p == nil || w.former != nil {
		return false
	}
	p.deposed, p.fuse = &deposal{wakesAt: w.now + s.lasts, storeHangs: s.pick%2 == 0}, 0
	w.process, w.former = nil, p
	if p.endLease != nil {
		w.after(takeoverTime, func() { spawn(func() { p.endLease(provisioning.ErrFenced) }) })
	}
	w.after(takeoverTime, w.start)
	w.after(s.lasts, func() { w.logf("the former leader wakes up: %+v", *p.deposed) })
	w.after(s.lasts+hauntTime, func() {
		if w.former == p {
			w.killFormer()
		}
	})
	return true
}

func (w *world) killFormer() {
	p := w.former
	p.dead, w.former = true, nil
	w.after(0, func() { spawn(p.cancel) })
}

func (p *process) isFrozen() bool { return p.deposed != nil && p.world.now < p.deposed.wakesAt }

// leads reports whether the calls of a process say what the service intends.
func (p *process) leads() bool { return !p.dead && p.deposed == nil }

// reaches reports whether a call of the process gets out. One of a frozen process fails when the
// process wakes up, because no library could take back a call that it has already made.
func (p *process) reaches() bool {
	if !p.isFrozen() {
		return !p.dead
	}
	for p.isFrozen() && !p.dead {
		p.world.sleep(min(time.Minute, p.deposed.wakesAt-p.world.now))
	}
	return false
}

// commitTooLate is the commit of a former leader.
func (p *process) commitTooLate(ctx context.Context) error {
	w := p.world
	w.takeTurn("former store")
	if p.reaches(); !p.deposed.storeHangs {
		w.sleep(fenceTime)
		return provisioning.ErrFenced
	}
	for ctx.Err() == nil && !p.dead {
		w.sleep(10 * time.Second)
	}
	return context.DeadlineExceeded
}

// This file is a service that runs a ClusterDriver and an Executor itself, without a Controller.

package main

import (
	"context"
	"encoding/json"
	"time"

	"github.com/swactor/provisioning"
)

type ownLoop struct {
	process  *process
	executor *provisioning.Executor
	target   provisioning.EffectExecutor // what the driver is given: executor, or a wrapper of it
	wake     chan struct{}
}

func (p *process) startOwnLoop() error {
	c := p.config
	driver, err := provisioning.NewClusterDriver(c.Shape, provisioning.Config{
		Retry: c.Retry, MaxInFlight: c.MaxInFlight, SettleTime: c.SettleTime, MaxLossShare: c.MaxLossShare, Orphans: c.Orphans,
		FirstAttempt: c.FirstAttempt, OnEvent: c.OnEvent, Store: c.Store, Journal: c.Journal,
	})
	if err != nil {
		return err
	}
	p.driver = driver
	p.api = driver
	p.own = &ownLoop{process: p, wake: make(chan struct{}, 1)}
	deliver := func(o provisioning.Observation) {
		if p.h.running != nil && o.Kind == provisioning.OperationCompleted { // the executor recovers only these
			p.h.maybePanic()
		}
		driver.Deliver(o)
		p.own.wakeUp()
	}
	p.own.executor, err = provisioning.NewExecutor(c.Backend, provisioning.ExecutorConfig{Deliver: deliver, Go: c.Go, Context: c.Context})
	p.own.target = p.own.executor
	if p.h.oneIn(2) {
		p.own.target = &unreliableQueue{Executor: p.own.executor, process: p}
	}
	return err
}

func (l *ownLoop) wakeUp() {
	select {
	case l.wake <- struct{}{}:
	default:
	}
}

func (l *ownLoop) run(ctx context.Context) error {
	p := l.process
	for ctx.Err() == nil {
		if p.h.oneIn(4) { // a single pass may leave steps for the next one, which Plan then shows
			ran, err := p.driver.DriveNext(p.Now(), l.target)
			if err != nil {
				return err
			}
			p.note("DriveNext", ran, p.driver.Plan(p.Now()))
		}
		passes, err := p.driver.DriveUntilBlocked(p.Now(), l.target)
		if err != nil {
			return err
		}
		p.note("DriveUntilBlocked", passes)
		until, isDue := p.driver.RequeueAt()
		if !isDue {
			until = p.Now().Add(time.Hour)
		}
		p.Sleep(ctx, until, l.wake)
	}
	return nil
}

// unreliableQueue is a message queue between the driver and the executor. It passes effects on as JSON,
// and it sometimes refuses one, or delivers a recent one again.
type unreliableQueue struct {
	*provisioning.Executor
	process *process
	sent    []provisioning.Effect
}

func (q *unreliableQueue) Submit(effect provisioning.Effect) (queued bool, err error) {
	h := q.process.h
	if h.oneIn(30) {
		return false, errRefused
	}
	text, err := json.Marshal(effect)
	check(err)
	var received provisioning.Effect
	check(json.Unmarshal(text, &received))
	queued, err = q.Executor.Submit(received)
	q.process.note("Submit", text, received.Equal(effect), queued, err)
	q.sent = append(q.sent, received)
	if h.oneIn(4) {
		q.repeat(pick(h.dice, q.sent[max(len(q.sent)-6, 0):]...))
	}
	return queued, err
}

// repeat submits an effect again after a while, sometimes with other contents.
func (q *unreliableQueue) repeat(effect provisioning.Effect) {
	h := q.process.h
	if h.oneIn(5) {
		effect.Key.Node += "0"
	}
	h.after(h.between(0, 10*time.Second), func() {
		queued, err := q.Executor.Submit(effect)
		q.process.note("Submit again", effect.Operation, queued, err)
	})
}

// This file answers the reports of the shims, and gives each machine its variables once.

package agents

import (
	"context"
	"errors"
	"maps"
	"time"

	"github.com/swactor/provisioning"
)

const (
	// shortPause is the time between reports while a job waits for their answer.
	shortPause = time.Second
	// maxEnrollDelay limits the backoff of Enroll.
	maxEnrollDelay = 2 * time.Minute
	// enrollMemory is how long an error of Enroll outlasts the last machine that has met it. That
	// bridges the boot of the next stand-in.
	enrollMemory = 10 * time.Minute
)

// backoff holds the calls of Enroll back for the whole group. While they fail, one machine at a
// time may try.
type backoff struct {
	err       error // of the last call
	delay     time.Duration
	notBefore time.Time
}

// admit reports whether a machine may try now.
func (b *backoff) admit(now time.Time) bool {
	if b.err == nil {
		return true
	}
	if now.Before(b.notBefore) {
		return false
	}
	b.delay = min(2*b.delay, maxEnrollDelay)
	b.notBefore = now.Add(b.delay)
	return true
}

func (b *backoff) note(err error, now time.Time) {
	if b.err == nil && err != nil {
		b.delay, b.notBefore = shortPause, now.Add(shortPause)
	}
	b.err = err
}

// expire forgets an old error. It is for a group without demand, where no call would clear it.
func (b *backoff) expire(now time.Time) {
	if now.Sub(b.notBefore) >= enrollMemory {
		*b = backoff{}
	}
}

func (b *backoff) isRefused() bool { return errors.Is(b.err, provisioning.ErrRejected) }

// answer takes the report of a machine. request ends if the shim stops waiting.
func (t *term) answer(request context.Context, key provisioning.ExternalKey, news report) answer {
	c, now := t.config, time.Now()
	wait, soon := answer{order: orderWait, pause: c.Interval}, answer{order: orderWait, pause: min(c.Interval, shortPause)}
	n, exists := t.controller.Driver().Node(key.Node)
	if !exists || n.Attempt != key.Attempt {
		return wait
	}
	t.mu.Lock()
	m := t.machineOf(key, now)
	m.overSSH = joinedOverSSH(n.Record.Swactor.ID)
	if news.phase != waiting || !m.enrolling { // or the repetition would look like a lost answer
		m.hear(news, c, now)
	}
	mayEnroll := m.last.phase == waiting && !m.Handed && !m.enrolling && !m.closed
	enrolls := mayEnroll && n.Record.Ready && t.enrolls.admit(now) // A1
	m.enrolling = m.enrolling || enrolls
	is := *m
	t.mu.Unlock()

	switch {
	case enrolls:
		if variables := t.enroll(request, m, n.Record.Spec.Boot.Env[ProbeVariable] != ""); variables != nil {
			return answer{order: orderRun, pause: c.Interval, variables: variables}
		}
		return soon
	case mayEnroll && !n.Record.Ready:
		return soon
	case is.lostVariables():
		t.rouse()
	case is.last.phase == running && is.overSSH && is.drained:
		return answer{order: orderStop, pause: c.Interval}
	case is.last.phase == running && is.awaited > 0, is.last.phase == exited && is.verdict == undecided:
		return soon
	case is.last.phase == exited:
		return answer{order: t.conclude(&is), pause: c.Interval}
	}
	return wait
}

// conclude tells the controller what the exit of an agent means, and returns the order for its shim.
//
// phonehome reports the exit of the shim, once no process of the agent is left. sshboot would see
// it only in a check. There the scaler reports a finished agent here, and a failed one once the
// job system has confirmed that it has no job.
func (t *term) conclude(m *machine) order {
	if m.verdict == finished {
		t.tellFinished(m.Key)
	}
	switch {
	case m.overSSH:
		if m.isDone(t.config) {
			t.sinkOf(m.Key).Exited("0")
		}
		return orderWait
	case m.verdict == finished:
		// A shim that has exited cannot tell the next process about its job, which would then count
		// as a failure. So it waits for a memo, which is stored after the two observations.
		ctx, cancel := context.WithTimeout(t.ctx, callTimeout)
		defer cancel()
		if t.controller.SetMemos(ctx, m.memo()) != nil { // the controller reports a store that fails
			return orderWait
		}
	}
	return orderExit
}

// tellFinished reports that a single-use agent has done its job. That also proves its node, which
// no survey may have seen online.
func (t *term) tellFinished(key provisioning.ExternalKey) {
	t.tell(provisioning.NodeProven, key)
	t.tell(provisioning.EndExpected, key)
}

func (t *term) tell(kind provisioning.ObservationKind, key provisioning.ExternalKey) {
	t.controller.Deliver(provisioning.Observation{Kind: kind, Node: key.Node, Attempt: key.Attempt})
}

func (t *term) sinkOf(key provisioning.ExternalKey) provisioning.BootstrapSink {
	return provisioning.BootstrapSink{Node: key.Node, Attempt: key.Attempt, Deliver: t.controller.Deliver}
}

// enroll returns the variables of a machine that is marked as enrolling, or nil (A2).
//
// The first memo records the name before it can be registered. The second records that the
// variables are handed out, before they are. After a crash between the two, nobody has the secret,
// so the machine may try again.
func (t *term) enroll(request context.Context, m *machine, probed bool) map[string]string {
	t.mu.Lock()
	again := m.stored != enrollment{}
	record := enrollment{Key: m.Key, Probed: probed}
	m.stored = record
	t.mu.Unlock()

	var variables map[string]string
	ctx, cancel := context.WithTimeout(t.ctx, 2*callTimeout)
	defer cancel()
	// The controller reports a store that fails, and the shim asks again.
	if t.controller.SetMemos(ctx, record.memo()) == nil {
		variables = t.register(ctx, m.name, again)
	}
	if variables != nil && request.Err() == nil {
		record.Handed = true
		record.Handed = t.controller.SetMemos(ctx, record.memo()) == nil && request.Err() == nil
	}

	t.mu.Lock()
	defer t.mu.Unlock()
	m.enrolling = false
	if !record.Handed || m.closed || m.Handed {
		return nil
	}
	m.enrollment, m.stored = record, record
	m.last, m.heardAt, m.offlineFor = report{probe: noStatus}, time.Now(), 0
	m.enrolledAt = m.heardAt
	return variables
}

// register calls Enroll, and returns nil if that fails. again says that an earlier call may have
// left a registration.
func (t *term) register(ctx context.Context, name agentName, again bool) map[string]string {
	var variables map[string]string
	var err error
	if again {
		err = t.system.remove(ctx, name)
	}
	if err == nil {
		variables, err = t.system.enroll(ctx, name)
	}
	if err == nil {
		err = checkVariables(variables)
	}
	t.mu.Lock()
	defer t.mu.Unlock()
	if t.enrolls.note(err, time.Now()); err != nil {
		return nil
	}
	variables = maps.Collect(maps.All(variables))
	variables["AGENT_NAME"] = name
	return variables
}

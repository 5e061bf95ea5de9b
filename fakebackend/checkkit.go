// This file holds the time and the findings of one case of Check.

package fakebackend

import (
	"context"
	"crypto/rand"
	"fmt"
	"time"

	"github.com/swactor/provisioning"
)

const (
	// grace is how long (in real time) a call may run after its ctx is
	// cancelled (B7).
	grace = 5 * time.Second
	// firstWait is the wait after the first failed call. It doubles up to
	// provisioning.DefaultMaxDelay. It is shorter than the driver's 1 s to keep
	// tests fast.
	firstWait = 10 * time.Millisecond

	// joinTime is how long (in real time) the kit waits for a join if
	// Subject.Advance is set.
	joinTime = 5 * time.Second

	patience        = 2 * time.Minute
	patienceAdvance = 2 * time.Hour

	// smallList is more than the first page of many lists: 20 (DigitalOcean) or
	// 25 (Hetzner, vast.ai). largestPage is the largest first page of a known
	// provider (EC2). Others return 50 or 100 (Linode).
	smallList, largestPage = 30, 1000
)

// kit runs one case on one subject and takes the place of the driver. Like the
// driver, it has its own clock.
type kit struct {
	checkCase
	subject Subject
	id      provisioning.RunID
	secret  string
	ctx     context.Context // of all calls
	began   time.Time       // in real time
	ahead   time.Duration

	attempts []*attempt
	breaches []breach
}

func newKit(ctx context.Context, c checkCase, run provisioning.RunID, subject Subject) *kit {
	if subject.Patience <= 0 {
		subject.Patience = patience + 2*subject.Settle
		if subject.Advance != nil {
			subject.Patience = patienceAdvance
		}
	}
	return &kit{ctx: ctx, checkCase: c, subject: subject, id: run, secret: rand.Text(), began: time.Now()}
}

// rents returns the number of machines that the case rents.
func (k *kit) rents() int {
	if k.checkCase.crowd {
		return k.machines + k.page() + 2
	}
	return k.machines
}

// page returns the number of machines that a page of a list may have.
func (k *kit) page() int {
	if k.subject.Advance != nil {
		return largestPage
	}
	return smallList
}

// checkGroup panics if Subject.Group is not valid.
func (k *kit) checkGroup() {
	k.attempt("", 0, 1)
	k.attempts = nil
}

func (k *kit) result() caseResult {
	result := caseResult{checkCase: k.checkCase, breaches: k.breaches}
	for _, a := range k.attempts {
		if !a.over {
			result.left = append(result.left, a.key)
		}
	}
	return result
}

func (k *kit) fail(format string, args ...any) { k.failAs(k.rule, k.lesson, format, args...) }

func (k *kit) failAs(rule, lesson, format string, args ...any) {
	k.breaches = append(k.breaches, breach{rule, fmt.Sprintf(format, args...), lesson})
}

// fenced calls a function of the subject. If it panics, fenced records a
// failure and returns false. Calls of the backend recover their panics
// themselves.
func (k *kit) fenced(do func()) (ok bool) {
	defer func() {
		if p := recover(); p != nil {
			k.failAs(contract, "fix the Subject: its functions must not panic, and its Group must be valid", "the subject: panic: %v", p)
		}
	}()
	do()
	return true
}

// giveBack tears down what the case has left, as far as possible.
func (k *kit) giveBack() {
	told := len(k.breaches)
	for _, a := range k.attempts {
		k.fenced(func() { a.drop() })
	}
	if told > 0 {
		k.breaches = k.breaches[:told] // only consequences; caseResult.left lists the machines
	}
}

// Time.

func (k *kit) now() time.Time {
	start := time.Date(2026, 1, 1, 0, 0, 0, 0, time.UTC)
	if k.subject.Advance == nil {
		return start.Add(time.Since(k.began))
	}
	return start.Add(k.ahead)
}

// pass lets step pass. In real time it returns early if something changes.
func (k *kit) pass(changed <-chan struct{}, step time.Duration) {
	if k.subject.Advance == nil {
		select {
		case <-changed:
		case <-time.After(step):
		}
		return
	}
	// Give goroutines of the backend a moment before its clock moves.
	select {
	case <-changed:
		return
	case <-time.After(time.Millisecond):
	}
	k.ahead += step
	k.subject.Advance(step)
}

// await waits until done returns true, for at most d, in steps of at most step.
// It calls done again whenever changed receives a value. It returns false if d
// has passed.
func (k *kit) await(d, step time.Duration, changed <-chan struct{}, done func() bool) bool {
	for end := k.now().Add(d); !done(); {
		left := end.Sub(k.now())
		if left <= 0 {
			return false
		}
		k.pass(changed, min(step, left))
	}
	return true
}

// sleep lets d pass.
func (k *kit) sleep(d time.Duration) {
	k.await(d, time.Minute, nil, func() bool { return false })
}

// settle waits until everything in progress must have taken effect. No backend
// may need longer than the driver is ready to wait. In real time it waits for
// the settle time in the cases about it, and for a second in the others.
func (k *kit) settle() {
	switch {
	case k.subject.Advance != nil:
		k.sleep(provisioning.DefaultMaxRetryAfter)
	case k.needSettle:
		k.sleep(k.subject.Settle)
	default:
		k.sleep(time.Second)
	}
}

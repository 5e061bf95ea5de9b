// This file keeps the states of the machines while one controller runs.

package reserve

import (
	"cmp"
	"context"
	"fmt"
	"strings"
	"sync"
	"time"

	"github.com/swactor/provisioning"
	"github.com/swactor/provisioning/internal/core/lifecycle"
)

const (
	// listLag is how long a list may still show the state from before a stop or a start.
	listLag = 5 * time.Minute
	// After maxFailures stops or starts in a row have failed, the group keeps no reserve for suspendTime.
	// Otherwise it would rent and give up machines without end (V6).
	maxFailures = 3
	suspendTime = time.Hour
	// errorMemory is how long the error of a single machine is shown, unless a later call succeeds.
	errorMemory = 10 * time.Minute
)

// Term is the reserve while its tenant serves one controller. It is safe for concurrent use. Status, Err
// and Suspended never wait for the controller, so they may be called under the lock of the tenant.
type Term struct {
	ctx        context.Context
	controller *provisioning.Controller
	backend    provisioning.EffectBackend
	prefix     string
	changed    func(provisioning.ExternalKey)

	mu       sync.Mutex
	machines map[provisioning.ExternalKey]*machine
	failures map[State]int // in a row, of stops under Stopping and of starts under Starting
	trouble  trouble
}

// trouble is the last failure. It is not stored, so a new process tries again at once.
type trouble struct {
	err       error
	until     time.Time
	suspends  bool
	postponed bool // it is only a postponed stop
}

// machine has been stopped at least once.
type machine struct {
	memo
	lease    provisioning.ProviderLeaseID
	refusals int
	cancel   context.CancelFunc // ends its last stop or start; nil if this term has made none
}

// Status is what a tenant has to know about a machine. The zero value stands for a machine that was never stopped.
type Status struct {
	State     State
	Endpoint  provisioning.SSHEndpoint // zero unless the machine has been started again
	Refusals  int                      // of its starts in this term, for lack of capacity or quota
	Postponed bool                     // it runs, and is not to be stopped for now; see ErrPostponed
}

// Attach reads the memos, and goes on with the starts of the last process. The term ends with ctx.
// changed is called whenever the Status of a machine has changed, and must not block.
func (k *Keeper) Attach(ctx context.Context, c *provisioning.Controller, changed func(provisioning.ExternalKey)) *Term {
	k.mu.Lock()
	backend := k.backend
	k.mu.Unlock()
	t := &Term{ctx: ctx, controller: c, backend: backend, prefix: memoPrefix(k.group), changed: changed,
		machines: make(map[provisioning.ExternalKey]*machine), failures: make(map[State]int)}
	if memos := c.Memos(t.prefix); len(memos) > 0 {
		t.resume(memos, c.Driver().NodesOf(k.group))
	}
	k.mu.Lock()
	defer k.mu.Unlock()
	close(k.attached)
	k.term, k.attached = t, make(chan struct{})
	return t
}

func (t *Term) resume(memos []provisioning.Record, nodes []provisioning.ManagedNode) {
	byToken := make(map[string]*provisioning.ManagedNode)
	for i := range nodes {
		byToken[lifecycle.KeyOf(&nodes[i]).Token()] = &nodes[i]
	}
	now := t.now()
	t.mu.Lock()
	defer t.mu.Unlock()
	var stale []provisioning.Record
	for _, r := range memos {
		record := byToken[strings.TrimPrefix(r.Key, t.prefix)]
		if record == nil {
			stale = append(stale, provisioning.Record{Key: r.Key})
			continue
		}
		n := lifecycle.FromRecord(record)
		stored, err := readMemo(r)
		if err != nil {
			t.trouble = trouble{err: err, until: time.Now().Add(errorMemory)}
		}
		if stored.State == Broken {
			t.logGivenUp(n.Key, cmp.Or(err, errUnfinished))
		} else if stored.State != Running && (t.backend == nil || leaseIsOver(&n, now)) { // nobody could start it, or nobody should
			stored.State = Broken
			t.logGivenUp(n.Key, errUnwanted)
		}
		m := &machine{memo: stored, lease: n.Machine.Lease}
		if t.machines[n.Key] = m; m.State == Starting {
			t.launch(n.Key, m)
		} else if m.Postponed {
			t.allowStopLater(n.Key, m)
		}
	}
	if stale != nil {
		go t.store(t.ctx, stale...)
	}
}

// leaseIsOver reports whether the announced end of a machine has passed during a downtime. The controller
// then asks the provider, and forgets the end if the machine lives. A start would make it seem so. The machine
// would get a job, and be destroyed under it when the backend reports the same end again.
func leaseIsOver(n *lifecycle.Node, now time.Time) bool {
	return n.Leave.LeaseOver || n.Leave.LeaseEndsBy(now) // the first pass replaces the end by LeaseOver
}

func (t *Term) now() time.Time { return t.controller.Driver().Clock(time.Now()) }

// store reports whether the memos are stored. It fails only if ctx or the controller has ended. The
// controller itself reports a store that fails, and the next term reads what has arrived.
func (t *Term) store(ctx context.Context, memos ...provisioning.Record) bool {
	return t.ctx.Err() == nil && ctx.Err() == nil && t.controller.SetMemos(ctx, memos...) == nil
}

// Status returns the status of a machine.
func (t *Term) Status(key provisioning.ExternalKey) Status {
	t.mu.Lock()
	defer t.mu.Unlock()
	if m := t.machines[key]; m != nil {
		return Status{m.State, m.Endpoint, m.refusals, m.Postponed}
	}
	return Status{}
}

// States returns the state of each machine that does not run.
func (t *Term) States() map[provisioning.ExternalKey]string {
	t.mu.Lock()
	defer t.mu.Unlock()
	states := make(map[provisioning.ExternalKey]string)
	for key, m := range t.machines {
		if m.State != Running {
			states[key] = string(m.State)
		}
	}
	return states
}

// Err returns the last failure, if it is recent.
func (t *Term) Err() error { return t.currentTrouble().err }

// Suspended reports whether the group is to keep no reserve for now (V6).
func (t *Term) Suspended() bool { return t.currentTrouble().suspends }

func (t *Term) currentTrouble() trouble {
	t.mu.Lock()
	defer t.mu.Unlock()
	if !time.Now().Before(t.trouble.until) {
		return trouble{}
	}
	return t.trouble
}

// report replaces the last failure, unless that has suspended the reserve. err may be nil. The caller holds mu.
func (t *Term) report(err error) {
	if !t.trouble.suspends || !time.Now().Before(t.trouble.until) {
		t.trouble = trouble{err: err, until: time.Now().Add(errorMemory)}
	}
}

// reportPostponed does not replace a recent failure, because a postponement comes again every minute. The caller holds mu.
func (t *Term) reportPostponed(err error) {
	if t.trouble.err == nil || t.trouble.postponed || !time.Now().Before(t.trouble.until) {
		t.trouble = trouble{err: err, until: time.Now().Add(errorMemory), postponed: true}
	}
}

// count takes the result of a stop or a start. The caller holds mu.
func (t *Term) count(call State, err error) {
	if t.failures[call]++; err == nil {
		t.failures[call] = 0
	}
	if t.failures[call] < maxFailures {
		t.report(err)
		return
	}
	err = fmt.Errorf("%w; after %d such failures in a row, the group keeps no reserve for an hour", err, maxFailures)
	t.trouble = trouble{err: err, until: time.Now().Add(suspendTime), suspends: true}
}

// explains reports whether a stop may be why a list has a machine as dead. It also gives up a
// machine that runs although it should not (V4). That is not stored, because the next process would find it too.
func (t *Term) explains(listed provisioning.Machine, listBegan time.Time) bool {
	t.mu.Lock()
	defer t.mu.Unlock()
	m := t.machines[listed.Key]
	if m == nil || m.lease != listed.Lease { // a second machine may have the same key
		return false
	}
	settled := listBegan.Sub(m.Since) >= listLag
	if m.State == Stopped && settled && !listed.Dead {
		m.State = Broken
		t.report(fmt.Errorf("reserve: the machine of %s runs although it was stopped, so it is given up", listed.Key.Node))
		t.changed(listed.Key)
	}
	return m.State != Running || !settled
}

// interrupt ends the call for a machine that is destroyed, and reports whether that has a memo.
func (t *Term) interrupt(key provisioning.ExternalKey, lease provisioning.ProviderLeaseID) bool {
	t.mu.Lock()
	defer t.mu.Unlock()
	m := t.machines[key]
	if m == nil || m.lease != lease {
		return false
	}
	if m.cancel != nil {
		m.cancel()
	}
	return true
}

// forget deletes a machine that is gone. If its memo stays, the next term deletes that.
func (t *Term) forget(ctx context.Context, key provisioning.ExternalKey) {
	t.mu.Lock()
	delete(t.machines, key)
	t.mu.Unlock()
	ctx, cancel := context.WithCancel(ctx)
	defer cancel()
	defer context.AfterFunc(t.ctx, cancel)() // a destroy may outlast Run, and nothing is stored without that
	t.store(ctx, provisioning.Record{Key: t.prefix + key.Token()})
}

// This file stops and starts machines. Each has a goroutine for the time of its stop or start.

package reserve

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"strings"
	"time"

	"github.com/swactor/provisioning"
	"github.com/swactor/provisioning/internal/core"
	"github.com/swactor/provisioning/internal/core/lifecycle"
)

const (
	// callLimit is how long a stop or a start may take in all. No job waits that long for a start that
	// hangs, because it also gets a new machine (V5).
	callLimit = 10 * time.Minute
	// The pauses between the calls. A job waits for a start, so that is asked about more often.
	stopPause, startPause = 5 * time.Second, time.Second
	// maxBackoff is how many times longer a pause gets after errors. It is small, because the starts of one burst
	// come together, and a provider that throttles them admits only a few at each try.
	maxBackoff = 4
	// postponeTime is how long a machine is left running after ErrPostponed.
	postponeTime = time.Minute
)

// ErrPostponed, in an error of StopMachine, says that the machine cannot be stopped yet, and that no call has
// changed it. It keeps running and may take a job. Giving it up would not help, because its successor would be as slow.
// To other callers of StopMachine it is an ErrStillWorking.
var ErrPostponed error = postponed{}

type postponed struct{}

func (postponed) Error() string { return "the stop is postponed" }
func (postponed) Unwrap() error { return provisioning.ErrStillWorking }

// errLeaves ends the stop or start of a machine that the controller gives back anyway.
var errLeaves = errors.New("reserve: the node is not ready any more")

// Stop begins to stop a running machine, which must have no job and get none.
func (t *Term) Stop(key provisioning.ExternalKey) { t.begin(key, Running, Stopping) }

// Start begins to start a stopped machine.
func (t *Term) Start(key provisioning.ExternalKey) { t.begin(key, Stopped, Starting) }

func (t *Term) begin(key provisioning.ExternalKey, from, to State) {
	req, ready := t.request(key)
	now := t.now()
	t.mu.Lock()
	defer t.mu.Unlock()
	m := cmp.Or(t.machines[key], &machine{lease: req.Lease})
	if ready && m.State == from {
		t.machines[key], m.State, m.Since, m.Postponed = m, to, now, false
		t.launch(key, m)
	}
	t.changed(key)
}

// request returns the request for a node that is still ready.
func (t *Term) request(key provisioning.ExternalKey) (req provisioning.FollowRequest, ready bool) {
	n, _ := lifecycle.Find(t.controller.Driver(), key)
	m := &n.Machine
	if !n.IsReady() || m.Endpoint == nil {
		return req, false
	}
	return provisioning.FollowRequest{Key: key, Spec: *n.Spec, Lease: m.Lease, Endpoint: *m.Endpoint, Swactor: m.Agent}, true
}

// launch carries out the stop or the start that the state of a machine announces. The announcement is stored
// before the first call, and the result before anybody sees it (V1). The caller holds mu.
func (t *Term) launch(key provisioning.ExternalKey, m *machine) {
	ctx, cancel := context.WithCancel(t.ctx)
	m.cancel = cancel
	announced, name := m.memo, t.prefix+key.Token()
	go func() {
		defer cancel()
		if core.Root.AwaitRelease(ctx, t.controller) != nil { // the start of the last process may be on record in a copy of its store
			return
		}
		if !t.store(ctx, provisioning.Record{Key: name, Value: announced.text()}) {
			return
		}
		t.logBegin(key, announced.State)
		result, err := t.carryOut(ctx, key, announced)
		if !t.store(ctx, provisioning.Record{Key: name, Value: result.text()}) {
			return
		}
		_, ready := t.request(key)
		if ready { // otherwise the controller's events say why it leaves
			t.logEnd(key, announced.State, result.Since.Sub(announced.Since), err)
		}
		t.mu.Lock()
		defer t.mu.Unlock()
		switch m.memo = result; {
		case !ready: // its destroy may have caused the error
		case result.Postponed:
			t.allowStopLater(key, m)
			t.reportPostponed(err)
		case result.State == Stopped && err != nil:
			m.refusals++
			t.report(err)
		default:
			t.count(announced.State, err)
		}
		t.changed(key)
	}()
}

// allowStopLater lets the sizing ask again for a stop that was postponed.
func (t *Term) allowStopLater(key provisioning.ExternalKey, m *machine) {
	time.AfterFunc(postponeTime, func() {
		t.mu.Lock()
		defer t.mu.Unlock()
		if m.Postponed = false; t.ctx.Err() == nil {
			t.changed(key)
		}
	})
}

// carryOut returns the memo of a machine after its stop or start.
func (t *Term) carryOut(ctx context.Context, key provisioning.ExternalKey, m memo) (memo, error) {
	ctx, cancel := context.WithTimeout(ctx, callLimit)
	defer cancel()
	var err error
	verb := "stop"
	if m.State == Stopping {
		m.State, err = Stopped, t.repeat(ctx, key, m.Endpoint, stopPause, leavesNoStopBehind, Stopper.StopMachine)
		m.SetupFailure = cmp.Or(t.setupFailure(key), m.SetupFailure)
	} else {
		verb, m.State = "start", Running
		if err = t.repeat(ctx, key, m.Endpoint, startPause, mayPass, Stopper.StartMachine); err == nil {
			m.Endpoint, err = t.findEndpoint(ctx, key)
		}
	}
	m.Since = t.now()
	switch {
	case err == nil:
		return m, nil
	case errors.Is(err, ErrPostponed):
		m.State, m.Postponed = Running, true
		return m, fmt.Errorf("reserve: the machine of %s is still billed: %s", key.Node, err.Error())
	case verb == "start" && isSoldOut(err):
		m.State = Stopped
		return m, fmt.Errorf("reserve: cannot start the machine of %s for now: %s", key.Node, err.Error())
	}
	m.State = Broken
	// Only the text is passed on. The classes of a provider's errors mean other things in the Stats of a pool.
	return m, fmt.Errorf("reserve: cannot %s the machine of %s, so it is given up: %s", verb, key.Node, err.Error())
}

// setupFailure returns why the set-up of a machine has failed, if its backend knows that.
func (t *Term) setupFailure(key provisioning.ExternalKey) string {
	req, _ := t.request(key)
	stopper, _ := stopperOf(t.backend, req.Spec.Provider)
	return setupFailures(stopper)[key]
}

// setupFailures looks through the wrappers of other groups for the method of phonehome.
func setupFailures(backend Stopper) map[provisioning.ExternalKey]string {
	switch b := backend.(type) {
	case *hiding:
		return setupFailures(b.Stopper)
	case interface {
		SetupFailures() map[provisioning.ExternalKey]string
	}:
		return b.SetupFailures()
	}
	return nil
}

// findEndpoint returns the address of a machine that has just started. It is repeated even after a
// LeaseLost: the agent has reported, so a provider that still calls the machine stopped only lags.
func (t *Term) findEndpoint(ctx context.Context, key provisioning.ExternalKey) (endpoint provisioning.SSHEndpoint, err error) {
	always := func(error) bool { return true }
	err = t.repeat(ctx, key, endpoint, startPause, always, func(s Stopper, ctx context.Context, req provisioning.FollowRequest) error {
		found, err := s.LookupEndpoint(ctx, provisioning.LookupEndpointRequest{Key: key, Spec: req.Spec, Lease: req.Lease, Now: t.now()})
		switch {
		case err != nil:
			return err
		case found.Endpoint == nil:
			return errors.New("it has no address")
		}
		endpoint = *found.Endpoint
		return nil
	})
	return endpoint, err
}

// leavesNoStopBehind reports whether a call of StopMachine was answered or never sent (V2).
func leavesNoStopBehind(err error) bool {
	return errors.Is(err, provisioning.ErrStillWorking) || errors.Is(err, provisioning.ErrNotStarted) || errors.Is(err, provisioning.ErrThrottled)
}

// mayPass reports whether a start is worth another call. If an earlier call arrives late, it can only start a stopped
// machine, and an inventory finds that (V4).
func mayPass(err error) bool {
	return errors.Is(err, provisioning.ErrThrottled) || !errors.Is(err, provisioning.ErrRejected) && !errors.Is(err, provisioning.ErrLeaseLost)
}

func isSoldOut(err error) bool {
	return errors.Is(err, provisioning.ErrRejected) && (errors.Is(err, provisioning.ErrCapacity) || errors.Is(err, provisioning.ErrQuota))
}

// retryAfter is an error of [provisioning.RetryAfter].
type retryAfter interface {
	error
	RetryAfter() time.Duration
}

// repeat makes a call until it succeeds, again says no to its error, or ctx ends. endpoint is the
// address since the last start, or zero.
func (t *Term) repeat(ctx context.Context, key provisioning.ExternalKey, endpoint provisioning.SSHEndpoint, pause time.Duration,
	again func(error) bool, call func(Stopper, context.Context, provisioning.FollowRequest) error) error {
	for backoff := pause; ; {
		req, ready := t.request(key)
		if !ready {
			return errLeaves
		}
		stopper, ok := stopperOf(t.backend, req.Spec.Provider)
		if !ok {
			return errors.New(noStopper(req.Spec.Provider))
		}
		req.Endpoint = cmp.Or(endpoint, req.Endpoint)
		err := call(stopper, ctx, req)
		if err == nil || !again(err) || errors.Is(err, ErrPostponed) {
			return err
		}
		wait := pause
		if !errors.Is(err, provisioning.ErrStillWorking) {
			wait, backoff = backoff, min(2*backoff, maxBackoff*pause)
		}
		if asked, ok := errors.AsType[retryAfter](err); ok {
			wait = max(wait, asked.RetryAfter())
		}
		select {
		case <-time.After(wait):
		case <-ctx.Done():
			// The text of ErrStillWorking speaks of jobs, so only what the backend has added to it is kept.
			why := fmt.Sprintf("it takes more than %v: %v", callLimit, err)
			return errors.New(strings.Replace(why, ": "+provisioning.ErrStillWorking.Error(), "", 1))
		}
	}
}

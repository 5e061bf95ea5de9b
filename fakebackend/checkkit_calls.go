// This file makes single calls of the backend and checks their answers.

package fakebackend

import (
	"context"
	"fmt"
	"maps"
	"slices"
	"strings"
	"time"

	"github.com/swactor/provisioning"
)

// outcome is the result of a call. If ok is false, the call panicked or has not
// returned, and a failure is recorded. A busy attempt cannot be used anymore.
type outcome struct {
	provisioning.Completion
	err error
	ok  bool
}

func (o outcome) is(classes ...provisioning.FailureClass) bool {
	for _, c := range classes {
		if o.ok && o.Class == c {
			return true
		}
	}
	return false
}

func (o outcome) String() string {
	if o.err == nil {
		return "success"
	}
	if o.RetryAfter > 0 {
		return fmt.Sprintf("%v error %q, to be retried after %v", o.Class, o.err, o.RetryAfter)
	}
	return fmt.Sprintf("%v error %q", o.Class, o.err)
}

// These values of cut have a special meaning. Other values cancel ctx that long
// after the start of the call, in real time.
const (
	atDeadline time.Duration = -2 // at the driver's deadline, in the time of Advance
	atOnce     time.Duration = -1 // before the call starts
)

var cuts = []time.Duration{atOnce, 0, time.Millisecond, 20 * time.Millisecond}

type pendingCall struct {
	attempt  *attempt
	cancel   context.CancelFunc
	returned chan struct{}
	out      outcome               // set before returned is closed
	broke    string                // panic or Goexit; set before returned is closed
	finish   func(outcome) outcome // records the outcome; may be nil
}

func (a *attempt) begin(kind provisioning.OperationKind, cut time.Duration, do func(context.Context, *provisioning.Completion) error) *pendingCall {
	a.sequence++
	a.busy = true
	p := &pendingCall{attempt: a, returned: make(chan struct{}), broke: "left its goroutine (runtime.Goexit)"}
	p.out.Operation, p.out.Kind = a.operation(), kind
	ctx, cancel := context.WithCancel(a.k.ctx)
	p.cancel = cancel
	if cut == atOnce {
		cancel()
	}
	go func() {
		defer close(p.returned)
		defer func() {
			if r := recover(); r != nil {
				p.broke = fmt.Sprintf("panicked: %v", r)
			}
		}()
		err := do(ctx, &p.out.Completion)
		if err != nil {
			p.out.Completion = provisioning.Effect{Operation: p.out.Operation, Kind: kind}.Failed(err)
		}
		p.out.err, p.broke = err, ""
	}()
	return p
}

// end waits for the end of the call, or cancels it as cut says.
func (p *pendingCall) end(cut time.Duration) outcome {
	o := p.await(cut)
	if p.finish != nil {
		o = p.finish(o)
	}
	return o
}

func (p *pendingCall) await(cut time.Duration) outcome {
	defer p.cancel()
	k := p.attempt.k
	switch {
	case cut == atDeadline:
		back := func() bool {
			select {
			case <-p.returned:
				return true
			default:
				return false
			}
		}
		k.await(min(provisioning.DefaultOperationTimeout, k.subject.Patience), time.Second, p.returned, back)
	case cut >= 0:
		select {
		case <-p.returned:
		case <-time.After(cut):
		}
	}
	p.cancel()
	select {
	case <-p.returned:
	case <-time.After(grace):
		k.failAs("B7", "return ctx's error soon after ctx is done: pass ctx to everything that the call waits for",
			"%s was still running %v after its ctx was cancelled", p.name(), grace)
		return outcome{}
	}
	p.attempt.busy = false
	if p.broke != "" {
		k.failAs(contract, "return an error instead: the executor treats a panic as Ambiguous", "%s %s", p.name(), p.broke)
		return outcome{}
	}
	if p.out.err != nil && strings.Contains(p.out.err.Error(), k.secret) {
		k.failAs("B9", "keep boot variables out of errors: errors are logged and stored in the state",
			"an error of %s contains the value of a boot variable", p.name())
	}
	p.out.ok = true
	return p.out
}

func (p *pendingCall) name() string {
	if p.out.Kind == provisioning.NoOperation {
		return "ListMachines"
	}
	return p.out.Kind.String()
}

func (a *attempt) call(kind provisioning.OperationKind, cut time.Duration, do func(context.Context, *provisioning.Completion) error) outcome {
	return a.begin(kind, cut, do).end(cut)
}

func (a *attempt) operation() provisioning.OperationID {
	return provisioning.OperationID{Attempt: a.key.Attempt, Sequence: a.sequence}
}

func (a *attempt) create(cut time.Duration, adoptOnly bool) outcome {
	return a.beginCreate(cut, adoptOnly).end(cut)
}

// soldAfterAll reports a machine although every create of the attempt was
// answered NotStarted. The driver believes those answers and does not look for
// the machine. If the node is no longer desired, the machine is billed forever.
func (a *attempt) soldAfterAll(seen string) {
	a.reached = true // report it only once
	a.k.failAs(contract, "return NotStarted only if the request was certainly never sent; otherwise return the error without a class",
		"every create of a key was answered NotStarted, and %s", seen)
}

func (a *attempt) beginCreate(cut time.Duration, adoptOnly bool) *pendingCall {
	req := provisioning.CreateLeaseRequest{Key: a.key, Spec: a.spec, AdoptOnly: adoptOnly,
		CreatesSent: a.creates, LastCreateAt: a.lastCreateAt, Now: a.k.now()}
	a.over, a.unresolved = false, true
	if !adoptOnly {
		a.creates++
		a.lastCreateAt = req.Now
	}
	p := a.begin(provisioning.CreateLease, cut, func(ctx context.Context, c *provisioning.Completion) error {
		req.Operation = c.Operation
		res, err := a.k.subject.Backend.CreateLease(ctx, req)
		c.Lease, c.Endpoint = res.Lease, res.Endpoint
		return err
	})
	p.finish = func(o outcome) outcome { return a.created(o, adoptOnly) }
	return p
}

// created records the outcome of a create.
func (a *attempt) created(o outcome, adoptOnly bool) outcome {
	if !adoptOnly {
		a.lastCreateAt = a.k.now()
	}
	switch {
	case o.is(provisioning.ClassNotStarted) && !a.reached && !adoptOnly:
		if n, ok := a.live(); ok && n > 0 {
			a.soldAfterAll(machines(n) + " live")
		}
	case succeeded(o) && !a.reached && adoptOnly && a.creates > 0:
		a.soldAfterAll("an AdoptOnly one then found a machine")
	}
	a.reached = a.reached || !o.is(provisioning.ClassNotStarted)
	if o.ok && o.Lease != "" && !slices.Contains(a.leases, o.Lease) {
		a.leases = append(a.leases, o.Lease)
	}
	switch {
	case o.is(provisioning.ClassNone) && o.Lease == "":
		a.k.failAs(contract, "return the lease: without it the machine cannot be destroyed", "CreateLease succeeded without a lease")
		o.ok = false
	case o.is(provisioning.ClassNone):
		a.checkName("lease", string(o.Lease))
		a.lease, a.unresolved = o.Lease, false
		if o.Endpoint != nil {
			a.endpoint = o.Endpoint
			a.checkEndpoint(o)
		}
	case o.is(provisioning.ClassRejected), o.is(provisioning.ClassLeaseLost):
		a.unresolved = false
		if o.Lease != "" {
			a.lease = o.Lease // B11
		}
	}
	return o
}

func (a *attempt) lookup(cut time.Duration) outcome {
	req := provisioning.LookupEndpointRequest{Key: a.key, Spec: a.spec, Lease: a.lease,
		CreatesSent: a.creates, LastCreateAt: a.lastCreateAt, Now: a.k.now()}
	o := a.call(provisioning.LookupEndpoint, cut, func(ctx context.Context, c *provisioning.Completion) error {
		req.Operation = c.Operation
		res, err := a.k.subject.Backend.LookupEndpoint(ctx, req)
		c.Endpoint = res.Endpoint
		return err
	})
	if o.is(provisioning.ClassNone) && o.Endpoint != nil {
		a.endpoint = o.Endpoint
		a.checkEndpoint(o)
	}
	return o
}

// checkEndpoint reports an endpoint without host or port.
func (a *attempt) checkEndpoint(o outcome) {
	if o.Endpoint.Host == "" || o.Endpoint.Port == 0 {
		a.k.failAs(contract, "return no endpoint until both host and port are known: the driver asks again",
			"%v returned the endpoint %q", o.Kind, o.Endpoint)
	}
}

func (a *attempt) start(cut time.Duration) outcome {
	req := provisioning.StartBootstrapRequest{Key: a.key, Spec: a.spec, Lease: a.lease, Endpoint: *a.endpoint,
		CreatesSent: a.creates, LastCreateAt: a.lastCreateAt, Now: a.k.now(),
		Sink: provisioning.BootstrapSink{Node: a.key.Node, Attempt: a.key.Attempt, Deliver: a.seen.record}}
	o := a.call(provisioning.StartBootstrap, cut, func(ctx context.Context, c *provisioning.Completion) error {
		req.Operation = c.Operation
		res, err := a.k.subject.Backend.StartBootstrap(ctx, req)
		c.Session = res.Session
		return err
	})
	switch {
	case o.is(provisioning.ClassNone) && o.Session == "":
		a.k.failAs(contract, "return the session whose observations the sink will receive", "StartBootstrap succeeded without a session")
		o.ok = false
	case o.is(provisioning.ClassNone):
		a.checkName("session", string(o.Session))
		a.session = o.Session
	}
	return o
}

func (a *attempt) converge(cut time.Duration, session provisioning.BootstrapSessionID, swactor provisioning.SwactorID) outcome {
	req := provisioning.BootstrapConvergenceObservedRequest{Key: a.key, Spec: a.spec, Lease: a.lease, Endpoint: *a.endpoint,
		Session: session, Swactor: swactor}
	return a.call(provisioning.BootstrapConvergenceObserved, cut, func(ctx context.Context, c *provisioning.Completion) error {
		req.Operation = c.Operation
		return a.k.subject.Backend.BootstrapConvergenceObserved(ctx, req)
	})
}

func (a *attempt) cancel(cut time.Duration, session provisioning.BootstrapSessionID) outcome {
	req := provisioning.CancelBootstrapRequest{Key: a.key, Spec: a.spec, Lease: a.lease, Endpoint: a.endpoint, Session: session}
	return a.call(provisioning.CancelBootstrap, cut, func(ctx context.Context, c *provisioning.Completion) error {
		req.Operation = c.Operation
		return a.k.subject.Backend.CancelBootstrap(ctx, req)
	})
}

func (a *attempt) destroy(cut time.Duration) outcome { return a.beginDestroy(cut).end(cut) }

// isDestroyed accepts the outcomes of a destroy that the driver does not repeat.
func isDestroyed(o outcome) bool { return o.is(provisioning.ClassNone, provisioning.ClassLeaseLost) }

func (a *attempt) beginDestroy(cut time.Duration) *pendingCall {
	req := provisioning.DestroyLeaseRequest{Key: a.key, Spec: a.spec, Lease: a.lease,
		CreatesSent: a.creates, LastCreateAt: a.lastCreateAt, Now: a.k.now()}
	return a.begin(provisioning.DestroyLease, cut, func(ctx context.Context, c *provisioning.Completion) error {
		req.Operation = c.Operation
		return a.k.subject.Backend.DestroyLease(ctx, req)
	})
}

// drain returns the first answer of DrainNode that is no failure, or its
// LeaseLost.
func (a *attempt) drain() (outcome, bool) {
	req := provisioning.DrainNodeRequest{Key: a.key, Spec: a.spec, Lease: a.lease, Endpoint: *a.endpoint}
	if joined, place := a.seen.first(joined); place >= 0 && !a.unheard {
		req.Swactor = joined.Swactor
	}
	return a.k.repeat(func() outcome {
		return a.call(provisioning.DrainNode, atDeadline, func(ctx context.Context, c *provisioning.Completion) error {
			req.Operation = c.Operation
			return a.k.subject.Backend.(provisioning.Drainer).DrainNode(ctx, req)
		})
	}, func(o outcome) bool { return o.is(provisioning.ClassNone, provisioning.ClassLeaseLost) })
}

// list lists the machines of the run by lease. If cut is true, its ctx is cancelled
// at the first machine.
func (a *attempt) list(cut bool) (map[provisioning.ProviderLeaseID]provisioning.Machine, outcome) {
	found := make(map[provisioning.ProviderLeaseID]provisioning.Machine)
	o := a.call(provisioning.NoOperation, atDeadline, func(ctx context.Context, _ *provisioning.Completion) error {
		ctx, cancel := context.WithCancel(ctx)
		defer cancel()
		for m, err := range a.k.subject.Backend.(provisioning.Lister).ListMachines(ctx, a.key.Run) {
			if err != nil {
				return err
			}
			found[m.Lease] = m
			if cut {
				cancel()
			}
		}
		return nil
	})
	if !o.ok {
		return nil, o // the call may still write to found
	}
	return found, o
}

// checkName reports secrets in a name (B9). It ignores short values, because
// they can occur anywhere.
func (a *attempt) checkName(what, name string) {
	const shortest = 8
	lesson := "derive names from the key alone (Token, Name): lists, logs and bills show them"
	name = strings.ToLower(name)
	for _, variable := range slices.Sorted(maps.Keys(a.spec.Boot.Env)) {
		value := a.spec.Boot.Env[variable]
		if len(value) >= shortest && strings.Contains(name, strings.ToLower(value)) {
			a.k.failAs("B9", lesson, "the name of a %s contains the value of the boot variable %s", what, variable)
		}
	}
	if ref := a.spec.SwarmJoin.JoinTokenRef; len(ref) >= shortest && strings.Contains(name, strings.ToLower(ref)) {
		a.k.failAs("B9", lesson, "the name of a %s contains the reference of the join token", what)
	}
}

// Repeated calls, with the driver's patience.

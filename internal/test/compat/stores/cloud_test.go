// This file plays the provider of all scenarios.

package stores

import (
	"context"
	"errors"
	"fmt"
	"iter"
	"slices"
	"strings"
	"sync"

	p "github.com/swactor/provisioning"
)

// A machine is part of a [snapshot], so its JSON form must not change.
type machine struct {
	Key      p.ExternalKey
	Lease    p.ProviderLeaseID
	Endpoint p.SSHEndpoint
	Image    string `json:",omitempty"`
	Off      bool   `json:",omitempty"`

	// A real provider has only these two texts. A release that derives other ones does not recognize the machine.
	Token, Label string

	Authorization string            `json:",omitempty"` // the header of its reports
	Reports       map[string]string `json:",omitempty"` // the last form for each path; empty if it was silent

	halt func() // ends its software; nil if it has none, or is played by a stand-in
}

// A trouble is a way in which the provider or its machines misbehave.
type trouble string

const (
	noTrouble       trouble = ""
	createsFail     trouble = "creates are refused"
	soldOut         trouble = "there is no capacity"
	spotIsSoldOut   trouble = "there is no capacity for spot machines"
	answersAreLost  trouble = "creates lose their answers"
	createsHang     trouble = "creates do not return"
	destroysFail    trouble = "destroys are refused"
	agentsAreSilent trouble = "new agents do not join"
	jobsAreStuck    trouble = "agents take no jobs, and have no probe"
	nodesWork       trouble = "drains find work"
	secondIsSick    trouble = "the checks of w-1 fail"
	someAreSick     trouble = "the checks of w-0 to w-2 fail, and there is no capacity"
	stopsAreSlow    trouble = "machines do not stop"
	startsAreSlow   trouble = "stopped machines do not start"
	databaseIsDown  trouble = "commands and agents keep exiting"
	allIsDown       trouble = "commands and agents keep exiting, and there is no capacity"
)

const badImage = "bad" // it does not boot

// A cloud is an EffectBackend, a Lister and a Drainer. It notes each change that a service makes to its machines.
type cloud struct {
	// boot, if not nil, starts the software of a new machine. It may change the lease and the endpoint.
	boot func(p.CreateLeaseRequest, *machine)

	mu      sync.Mutex
	rented  []*machine
	trouble trouble
	changes []string
}

func (c *cloud) lock() (unlock func()) {
	c.mu.Lock()
	return c.mu.Unlock
}

func (c *cloud) suffer(what trouble) {
	defer c.lock()()
	c.trouble = what
}

func (c *cloud) suffers(what trouble) bool {
	defer c.lock()()
	return c.trouble == what
}

// note keeps a change in the form "destroy w-0 v1", where the last word is the image, if the machine has one.
func (c *cloud) note(verb string, m machine) {
	defer c.lock()()
	change := strings.TrimSpace(fmt.Sprint(verb, " ", m.Key.Node, " ", m.Image))
	if !slices.Contains(c.changes, change) {
		c.changes = append(c.changes, change)
	}
}

func (c *cloud) noted() []string {
	defer c.lock()()
	return slices.Clone(c.changes)
}

func (c *cloud) machines() []machine {
	defer c.lock()()
	var all []machine
	for _, m := range c.rented {
		all = append(all, *m)
	}
	return all
}

func (c *cloud) find(lease p.ProviderLeaseID) (machine, bool) {
	for _, m := range c.machines() {
		if m.Lease == lease {
			return m, true
		}
	}
	return machine{}, false
}

// remove takes away the machines for which isGone returns true.
func (c *cloud) remove(isGone func(*machine) bool) {
	defer c.lock()()
	c.rented = slices.DeleteFunc(c.rented, func(m *machine) bool {
		if isGone(m) && m.halt != nil {
			m.halt()
		}
		return isGone(m)
	})
}

// vanish takes the machine of a slot away, and tells nobody.
func (c *cloud) vanish(slot p.LogicalNodeID) {
	c.remove(func(m *machine) bool { return m.Key.Node == slot })
}

// adopt returns the machine that an earlier create of a key has made.
func (c *cloud) adopt(key p.ExternalKey) (machine, bool) {
	for _, m := range c.machines() {
		if m.Token == key.Token() {
			return m, true
		}
	}
	return machine{}, false
}

func (c *cloud) rent(req p.CreateLeaseRequest) machine {
	key := req.Key
	m := &machine{
		Key:      key,
		Lease:    p.ProviderLeaseID(fmt.Sprint("machine-", key.Node, "-", key.Attempt)),
		Endpoint: p.SSHEndpoint{Host: fmt.Sprintf("host-%d.invalid", key.Attempt), Port: 2222},
		Image:    req.Spec.Shape.Image,
		Token:    key.Token(),
		Label:    key.Label(),
	}
	c.note("rent", *m)
	if c.boot != nil {
		c.boot(req, m)
	}
	defer c.lock()()
	c.rented = append(c.rented, m)
	return *m
}

func (c *cloud) CreateLease(ctx context.Context, req p.CreateLeaseRequest) (p.CreateLeaseResult, error) {
	m, exists := c.adopt(req.Key)
	switch {
	case exists:
	case req.AdoptOnly:
		return p.CreateLeaseResult{}, p.ErrNothingToAdopt
	case c.suffers(createsFail):
		return p.CreateLeaseResult{}, p.Rejected(errors.New("the account is locked"))
	case c.suffers(soldOut), c.suffers(someAreSick), c.suffers(allIsDown), c.suffers(spotIsSoldOut) && req.Spec.Shape.Interruptible:
		return p.CreateLeaseResult{}, p.Rejected(fmt.Errorf("zone \xe4 <a>: %w", p.ErrCapacity))
	default:
		m = c.rent(req)
	}
	switch {
	case c.suffers(answersAreLost):
		return p.CreateLeaseResult{}, p.Ambiguous(errors.New("connection reset"))
	case c.suffers(createsHang):
		<-ctx.Done()
		return p.CreateLeaseResult{}, ctx.Err()
	}
	return p.CreateLeaseResult{Lease: m.Lease}, nil
}

func (c *cloud) LookupEndpoint(_ context.Context, req p.LookupEndpointRequest) (p.LookupEndpointResult, error) {
	m, exists := c.find(req.Lease)
	if !exists {
		return p.LookupEndpointResult{}, p.LeaseLost(errors.New("no such machine"))
	}
	return p.LookupEndpointResult{Endpoint: &m.Endpoint}, nil
}

func (c *cloud) StartBootstrap(_ context.Context, req p.StartBootstrapRequest) (p.StartBootstrapResult, error) {
	session := p.BootstrapSessionID("session-" + req.Lease)
	switch {
	case req.Spec.Shape.Image == badImage:
		req.Sink.Failed(session, "the image does not boot")
	case !c.suffers(agentsAreSilent):
		req.Sink.Joined(session, p.SwactorID("agent-"+req.Lease))
	}
	return p.StartBootstrapResult{Session: session}, nil
}

func (*cloud) BootstrapConvergenceObserved(context.Context, p.BootstrapConvergenceObservedRequest) error {
	return nil
}

func (*cloud) CancelBootstrap(context.Context, p.CancelBootstrapRequest) error { return nil }

func (c *cloud) DrainNode(_ context.Context, req p.DrainNodeRequest) error {
	if m, exists := c.find(req.Lease); exists {
		c.note("drain", m)
	}
	if c.suffers(nodesWork) {
		return p.ErrStillWorking
	}
	return nil
}

func (c *cloud) DestroyLease(_ context.Context, req p.DestroyLeaseRequest) error {
	if m, exists := c.find(req.Lease); exists {
		c.note("destroy", m)
	}
	if c.suffers(destroysFail) {
		return p.Rejected(errors.New("the machine is locked"))
	}
	c.remove(func(m *machine) bool { return m.Lease == req.Lease })
	return nil
}

func (c *cloud) ListMachines(_ context.Context, run p.RunID) iter.Seq2[p.Machine, error] {
	return func(yield func(p.Machine, error) bool) {
		for _, m := range c.machines() {
			if key, isOurs := run.ParseLabel(m.Label); isOurs && !yield(p.Machine{Lease: m.Lease, Key: key, Dead: m.Off}, nil) {
				return
			}
		}
	}
}

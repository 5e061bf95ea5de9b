//go:build apiserver && unix

// This file has a provider for operators in other processes. It knows no request tokens, so each create rents another machine.

package kube_test

import (
	"bytes"
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"iter"
	"net/http"
	"os"
	"slices"
	"sync"
	"time"

	"github.com/swactor/provisioning"
	"github.com/swactor/provisioning/clusters"
)

const (
	// listLag is how long the lists of the market lack a new machine.
	listLag = 500 * time.Millisecond

	// marketSettleTime also allows for a request that a busy computer delays.
	marketSettleTime = 10 * time.Second
)

type verb string

const (
	rent    verb = "rent"
	destroy verb = "destroy"
	list    verb = "list"
)

// An order is a request to the market. The answer has the machines that it concerns.
type order struct {
	Verb    verb
	Key     provisioning.ExternalKey // a list has only its run
	Lease   provisioning.ProviderLeaseID
	Image   string
	Cluster string

	Sender  int       // the ID of the process
	BeganAt time.Time // when the operator called its backend
}

// A rental is one entry on the bill.
type rental struct {
	order
	rentedAt time.Time
	isOver   bool
}

// A market keeps its own bill, which owes nothing to the records of an operator.
type market struct {
	// intercept is called before an order takes effect, and reports whether it is to do so.
	intercept func(order) bool

	mu   sync.Mutex
	bill []rental
}

func (m *market) ServeHTTP(w http.ResponseWriter, r *http.Request) {
	var o order
	if err := json.NewDecoder(r.Body).Decode(&o); err != nil {
		http.Error(w, err.Error(), http.StatusBadRequest)
		return
	}
	if !m.intercept(o) {
		http.Error(w, "the order is lost", http.StatusBadGateway)
		return
	}
	_ = json.NewEncoder(w).Encode(m.fill(o)) // The sender may have been killed.
}

func (m *market) fill(o order) (machines []provisioning.Machine) {
	m.mu.Lock()
	defer m.mu.Unlock()
	if o.Verb == rent {
		o.Lease = provisioning.ProviderLeaseID(fmt.Sprintf("machine-%05d", len(m.bill)))
		m.bill = append(m.bill, rental{order: o, rentedAt: time.Now()})
		return []provisioning.Machine{{Key: o.Key, Lease: o.Lease}}
	}
	for i, r := range m.bill {
		isListed := !r.isOver && time.Since(r.rentedAt) >= listLag
		switch {
		case o.Verb == destroy && r.Lease == o.Lease:
			m.bill[i].isOver = true
		case o.Verb == list && r.Key.Run == o.Key.Run && isListed:
			machines = append(machines, provisioning.Machine{Key: r.Key, Lease: r.Lease})
		}
	}
	return machines
}

func (m *market) rentals() []rental {
	m.mu.Lock()
	defer m.mu.Unlock()
	return slices.Clone(m.bill)
}

func (m *market) billed() []rental {
	return slices.DeleteFunc(m.rentals(), func(r rental) bool { return r.isOver })
}

// A marketBackend is the URL of a market. Its agents join at once.
type marketBackend string

func (b marketBackend) send(ctx context.Context, o order) (machines []provisioning.Machine, err error) {
	o.Cluster = clusters.NameFromContext(ctx)
	o.Sender = os.Getpid()
	body, err := json.Marshal(o)
	if err != nil {
		return nil, err
	}
	request, err := http.NewRequestWithContext(ctx, http.MethodPost, string(b), bytes.NewReader(body))
	if err != nil {
		return nil, err
	}
	response, err := http.DefaultClient.Do(request)
	if err != nil {
		return nil, provisioning.Ambiguous(err)
	}
	defer response.Body.Close()
	if err := json.NewDecoder(response.Body).Decode(&machines); err != nil {
		return nil, provisioning.Ambiguous(err)
	}
	return machines, nil
}

func (b marketBackend) find(ctx context.Context, key provisioning.ExternalKey) ([]provisioning.Machine, error) {
	machines, err := b.send(ctx, order{Verb: list, Key: key})
	return slices.DeleteFunc(machines, func(m provisioning.Machine) bool { return m.Key != key }), err
}

func unsettled(wait time.Duration) error {
	return provisioning.RetryAfter(provisioning.Ambiguous(errors.New("an earlier create may still take effect")), wait)
}

// CreateLease trusts the records: it looks for an earlier machine only if they know of an earlier create.
func (b marketBackend) CreateLease(ctx context.Context, req provisioning.CreateLeaseRequest) (provisioning.CreateLeaseResult, error) {
	beganAt := time.Now()
	var found []provisioning.Machine
	var err error
	if req.CreatesSent > 0 {
		found, err = b.find(ctx, req.Key)
	}
	switch {
	case err != nil, len(found) > 0:
	case req.CreatesSent > 0 && req.Now.Sub(req.LastCreateAt) < marketSettleTime:
		err = unsettled(marketSettleTime)
	case req.AdoptOnly:
		err = provisioning.ErrNothingToAdopt
	default:
		found, err = b.send(ctx, order{Verb: rent, Key: req.Key, Image: req.Spec.Shape.Image, BeganAt: beganAt})
	}
	if err != nil {
		return provisioning.CreateLeaseResult{}, err
	}
	return provisioning.CreateLeaseResult{Lease: found[0].Lease, Endpoint: marketEndpoint()}, nil
}

func marketEndpoint() *provisioning.SSHEndpoint {
	return &provisioning.SSHEndpoint{Host: "machine.test", Port: 22}
}

func (b marketBackend) DestroyLease(ctx context.Context, req provisioning.DestroyLeaseRequest) error {
	if req.Lease != "" {
		_, err := b.send(ctx, order{Verb: destroy, Lease: req.Lease})
		return err
	}
	found, err := b.find(ctx, req.Key)
	for _, machine := range found {
		_, destroyErr := b.send(ctx, order{Verb: destroy, Lease: machine.Lease})
		err = errors.Join(err, destroyErr)
	}
	if rest := marketSettleTime - req.Now.Sub(req.LastCreateAt); err == nil && req.CreatesSent > 0 && rest > 0 {
		return unsettled(rest)
	}
	return err
}

func (b marketBackend) ListMachines(ctx context.Context, run provisioning.RunID) iter.Seq2[provisioning.Machine, error] {
	return func(yield func(provisioning.Machine, error) bool) {
		machines, err := b.send(ctx, order{Verb: list, Key: provisioning.ExternalKey{Run: run}})
		if err != nil {
			yield(provisioning.Machine{}, err)
		}
		for _, machine := range machines {
			if !yield(machine, nil) {
				return
			}
		}
	}
}

func (marketBackend) LookupEndpoint(context.Context, provisioning.LookupEndpointRequest) (provisioning.LookupEndpointResult, error) {
	return provisioning.LookupEndpointResult{Endpoint: marketEndpoint()}, nil
}

func (marketBackend) StartBootstrap(_ context.Context, req provisioning.StartBootstrapRequest) (provisioning.StartBootstrapResult, error) {
	session := provisioning.BootstrapSessionID(req.Lease)
	req.Sink.Joined(session, provisioning.SwactorID(req.Lease))
	return provisioning.StartBootstrapResult{Session: session}, nil
}

func (marketBackend) BootstrapConvergenceObserved(context.Context, provisioning.BootstrapConvergenceObservedRequest) error {
	return nil
}

func (marketBackend) CancelBootstrap(context.Context, provisioning.CancelBootstrapRequest) error {
	return nil
}

// This file adds to the fake backend what stories do to a provider and its machines.

package memberworld

import (
	"context"
	"errors"
	"iter"
	"time"

	"github.com/swactor/provisioning"
	"github.com/swactor/provisioning/fakebackend"
)

// Provider says how the provider behaves. With the zero value, all calls succeed.
type Provider[M Guest] struct {
	// Create and Destroy give the outcome of a call that would make or end a machine. Only fakebackend.OK lets that happen.
	Create  func(fakebackend.Call) fakebackend.Outcome
	Destroy func(M) fakebackend.Outcome
	// DestroyErr fails each destroy before it reaches the cloud.
	DestroyErr error
	// With OtherAccount, the credentials show no machine whose attempt is at most HiddenUpTo.
	OtherAccount bool
	HiddenUpTo   provisioning.NodeAttemptID
	// StartsTimers lets a new machine end itself, if its create asks for that.
	StartsTimers bool
}

// Take lets the provider take a machine, with its disk.
func (w *World[M]) Take(guest M) {
	m := guest.machine()
	w.Do(func() { m.Off, m.GoneAt = true, time.Now() })
	w.Cloud.Remove(m.Key.Node)
}

// AnswerCreates gives all further creates one outcome.
func (w *World[M]) AnswerCreates(o fakebackend.Outcome) {
	w.Do(func() { w.Create = func(fakebackend.Call) fakebackend.Outcome { return o } })
}

func (w *World[M]) find(key provisioning.ExternalKey) (found M, exists bool) {
	for _, guest := range w.Machines {
		if m := guest.machine(); m.Key == key && !m.IsGone() {
			return guest, true
		}
	}
	return found, false
}

func (w *World[M]) onCall(c fakebackend.Call) fakebackend.Outcome {
	w.Lock()
	defer w.Unlock()
	switch guest, exists := w.find(c.Key); {
	case c.Kind == provisioning.DestroyLease && exists:
		if w.Destroy != nil {
			if outcome := w.Destroy(guest); outcome != fakebackend.OK() {
				return outcome
			}
		}
		guest.machine().GoneAt = time.Now()
	case c.Kind == provisioning.CreateLease && !exists && !c.AdoptOnly:
		if w.Create != nil {
			if outcome := w.Create(c); outcome != fakebackend.OK() {
				return outcome
			}
		}
		w.rent(c)
	}
	return c.Outcome
}

// cloud is the provider under package phonehome.
type cloud[M Guest] struct {
	fakebackend.Lister
	w *World[M]
}

// sighting is what a provider knows of a machine beyond the fake backend.
type sighting struct {
	isHidden, isOff bool
	newHost         string
}

func (c cloud[M]) look(key provisioning.ExternalKey) (s sighting) {
	c.w.Do(func() {
		if guest, exists := c.w.find(key); exists {
			m := guest.machine()
			s = sighting{c.w.OtherAccount && key.Attempt <= c.w.HiddenUpTo, m.isSwitchedOff, m.NewHost}
		}
	})
	return s
}

func (c cloud[M]) CreateLease(ctx context.Context, req provisioning.CreateLeaseRequest) (provisioning.CreateLeaseResult, error) {
	endsAt := time.Now().Add(req.EndAfter)
	defer c.w.Do(func() {
		if guest, exists := c.w.find(req.Key); exists && c.w.StartsTimers && req.EndAfter > 0 {
			guest.machine().EndsAt = endsAt
		}
	})
	return c.Lister.CreateLease(ctx, req)
}

func (c cloud[M]) ListMachines(ctx context.Context, run provisioning.RunID) iter.Seq2[provisioning.Machine, error] {
	return func(yield func(provisioning.Machine, error) bool) {
		for listed, err := range c.Lister.ListMachines(ctx, run) {
			s := c.look(listed.Key)
			if listed.Dead = listed.Dead || s.isOff; !s.isHidden && !yield(listed, err) {
				return
			}
		}
	}
}

func (c cloud[M]) LookupEndpoint(ctx context.Context, req provisioning.LookupEndpointRequest) (provisioning.LookupEndpointResult, error) {
	s := c.look(req.Key)
	if s.isHidden || s.isOff {
		return provisioning.LookupEndpointResult{}, provisioning.LeaseLost(errors.New("no such machine runs"))
	}
	result, err := c.Lister.LookupEndpoint(ctx, req)
	if result.Endpoint != nil && s.newHost != "" {
		result.Endpoint = new(*result.Endpoint)
		result.Endpoint.Host = s.newHost
	}
	return result, err
}

func (c cloud[M]) DestroyLease(ctx context.Context, req provisioning.DestroyLeaseRequest) (err error) {
	c.w.Do(func() { err = c.w.DestroyErr })
	if err != nil || c.look(req.Key).isHidden {
		return err
	}
	return c.Lister.DestroyLease(ctx, req)
}

// Package wiring tests what a program gets from a keeper, in whichever order it wires it up and offers its shapes.
package wiring

import (
	"context"
	"fmt"
	"testing"
	"testing/synctest"
	"time"

	"github.com/swactor/provisioning"
	"github.com/swactor/provisioning/fakebackend"
	"github.com/swactor/provisioning/members"
	"github.com/swactor/provisioning/service"
)

// world is a provider and a store, which outlive the controllers of a test.
type world struct {
	*testing.T
	provider   *fakebackend.Backend
	store      *fakebackend.Store
	controller *provisioning.Controller
}

func play(t *testing.T, story func(*world)) {
	synctest.Test(t, func(t *testing.T) {
		w := &world{T: t, provider: fakebackend.New(fakebackend.Config{DistinctAddresses: true}), store: &fakebackend.Store{}}
		defer w.stop()
		story(w)
	})
}

func group(id provisioning.NodeGroupID, count int, image string) provisioning.NodeGroupSpec {
	return provisioning.NodeGroupSpec{GroupID: id, Count: count, Shape: provisioning.NodeShape{Image: image}}
}

func (w *world) config(groups ...provisioning.NodeGroupSpec) provisioning.ControllerConfig {
	return provisioning.ControllerConfig{Backend: fakebackend.Checker{Drainer: fakebackend.Drainer{Backend: w.provider}},
		Store: w.store, Defaults: service.SafeGroup, Shape: provisioning.ClusterShape{Groups: groups}}
}

func (w *world) keeper(groups ...members.Group) *members.Keeper {
	keeper, err := members.New(groups...)
	must(w.T, err)
	return keeper
}

// start replaces the controller with one that is wired as the manual says.
func (w *world) start(config provisioning.ControllerConfig, groups ...members.Group) error {
	return w.run(service.Safe(w.keeper(groups...).Configure(config)))
}

func (w *world) run(config provisioning.ControllerConfig) (err error) {
	w.stop()
	if w.controller, err = provisioning.NewController(config); err == nil {
		go w.controller.Run(w.Context())
	}
	return err
}

func (w *world) stop() {
	if w.controller != nil {
		_, _ = w.controller.Close(context.Background())
	}
}

// settle waits for five minutes, and checks the number of machines.
func (w *world) settle(want int) {
	w.Helper()
	time.Sleep(5 * time.Minute)
	if got := w.provider.LiveTotal(); got != want {
		w.Fatalf("the provider has %d machines, want %d", got, want)
	}
}

func (w *world) setImage(id provisioning.NodeGroupID, image string) error {
	return w.controller.Update(w.Context(), func(s *provisioning.ClusterShape) { s.Group(id).Shape.Image = image })
}

func (w *world) destroyed(id string) (n int) {
	for i := range 10 {
		n += w.provider.Destroyed(provisioning.LogicalNodeID(fmt.Sprintf("%s-%d", id, i)))
	}
	return n
}

func must(t *testing.T, err error) {
	t.Helper()
	if err != nil {
		t.Fatal(err)
	}
}

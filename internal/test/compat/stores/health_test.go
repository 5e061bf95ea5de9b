// This file has the scenarios that need records of version 2: those with a Zone, a Health, a Capacity and a spending cap.

package stores

import (
	"context"
	"errors"
	"time"

	p "github.com/swactor/provisioning"
)

// A market is a cloud with prices and health checks.
type market struct{ *cloud }

func (m market) CreateLease(ctx context.Context, req p.CreateLeaseRequest) (p.CreateLeaseResult, error) {
	result, err := m.cloud.CreateLease(ctx, req)
	if err == nil && req.Spec.Shape.Interruptible {
		result.PricePerHour = 0.75
	}
	return result, err
}

func (m market) CheckNode(_ context.Context, req p.CheckNodeRequest) error {
	if m.suffers(someAreSick) && req.Key.Node <= "w-2" || m.suffers(secondIsSick) && req.Key.Node == "w-1" {
		return errors.New("no answer")
	}
	return nil
}

var marketProgram = program{open: func(w *world) process {
	workers := p.NodeGroupSpec{
		GroupID: "w", Count: 3,
		Shape:   p.NodeShape{Image: "v1", Zone: "b"},
		Rollout: p.Rollout{Surge: 1, MinReadySeconds: 60, HaltAfter: 2},
		Health:  p.Health{ToleranceSeconds: 1800, MaxAgeSeconds: 10 * 24 * 3600, KeepFailedSeconds: 3 * 3600},
		Capacity: p.Capacity{Spread: true, ReturnAfterSeconds: 600, KeepStandIns: true, Alternatives: []p.Alternative{
			{Name: "spot", PricePerHour: 1, Shape: p.NodeShape{Zone: "a", Interruptible: true}},
			{Name: "on-demand", PricePerHour: 3, Rank: 1, Provider: "cloud"},
		}},
	}
	shape := p.ClusterShape{RunID: run, MaxSpendPerHour: 20, Groups: []p.NodeGroupSpec{workers}}
	return w.openController(p.ControllerConfig{Shape: shape, Backend: market{w.cloud}})
}}

func (w *world) awaitKept(limit time.Duration) {
	w.t.Helper()
	w.await(limit, "the sick machine has left and is kept", func() bool { return w.workers().Kept == 1 })
}

var healthScenarios = []scenario{
	{name: "priced", program: marketProgram, reach: fromReady(3, stay), then: func(w *world) {
		w.assert(w.controller.Status().SpendPerHour == 3*0.75, "the spend is that of the reported prices")
	}},
	{name: "outranked", program: marketProgram, trouble: spotIsSoldOut, reach: fromReady(3, func(w *world) {
		growInto(spotIsSoldOut)(w)
		w.awaitReady(4)
	})},
	{name: "capped", program: marketProgram, reach: fromReady(3, func(w *world) {
		w.update(func(shape *p.ClusterShape) {
			shape.MaxSpendPerHour = 3
			shape.Group("w").Count = 4
		})
	})},
	{name: "stand-in-stays", program: marketProgram, reach: fromReady(3, func(w *world) {
		w.setImage("v2")
		w.wait(20 * time.Minute)
		w.assert(len(w.controller.Driver().Covers("w")) > 0, "a stand-in covers a slot")
	})},
	{name: "fallback-with-alternatives", program: marketProgram,
		reach: fromReady(3, func(w *world) {
			w.update(func(shape *p.ClusterShape) {
				shape.Group("w").Shape.Image = badImage
				shape.Group("w").Health.KeepFailedSeconds = 0
			})
			w.awaitHalt()
		}),
		then: func(w *world) {
			w.cloud.vanish("w-1")
			w.awaitChange("rent w-1 v1")
		},
	},
	{
		name: "suspected", program: marketProgram, trouble: secondIsSick,
		reach: fromReady(3, func(w *world) {
			w.cloud.suffer(secondIsSick)
			w.wait(15 * time.Minute)
		}),
		then: func(w *world) { w.awaitKept(25 * time.Minute) }, // the 30 minutes of the tolerance do not begin again
	},
	{name: "kept", program: marketProgram, reach: fromReady(3, func(w *world) {
		w.cloud.suffer(secondIsSick)
		w.awaitKept(time.Hour)
		w.cloud.suffer(noTrouble)
		w.wait(10 * time.Minute)
	})},
	{name: "noticed", program: marketProgram, reach: fromReady(3, func(w *world) {
		w.assert(w.controller.LeaseEnds(w.keyOf("w-1").Token(), 12*time.Hour), "the notice is taken")
		w.wait(time.Minute)
	})},
	{
		name: "retired", program: marketProgram, trouble: nodesWork,
		reach: fromReady(3, func(w *world) {
			w.cloud.suffer(nodesWork)
			w.must(w.controller.Retire(w.ctx, w.keyOf("w-1"), "disk <é>"))
			w.wait(10 * time.Minute)
		}),
		underWay: []string{"drain w-1 v1"},
	},
}

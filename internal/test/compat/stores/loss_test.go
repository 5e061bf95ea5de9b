// This file has the scenarios of machines that fail, finish or disappear.

package stores

import (
	"bytes"
	"time"

	p "github.com/swactor/provisioning"
	"github.com/swactor/provisioning/internal/test/compat/stores/internal/fixture"
)

var limitedProgram = program{open: func(w *world) process {
	workers := p.NodeGroupSpec{GroupID: "w", Count: 10, Shape: p.NodeShape{Image: "v1"}, Health: p.Health{ToleranceSeconds: 300, MaxUnreplaced: 2}}
	return w.openController(p.ControllerConfig{
		Shape:      p.ClusterShape{RunID: run, Groups: []p.NodeGroupSpec{workers, {GroupID: "slow"}}},
		Backend:    market{w.cloud},
		Retry:      p.RetryPolicy{DrainTimeout: 48 * time.Hour},
		GroupRetry: map[p.NodeGroupID]p.RetryPolicy{"slow": {DrainTimeout: 72 * time.Hour}},
	})
}}

var lossScenarios = []scenario{
	{
		name: "finished", program: marketProgram, trouble: destroysFail,
		reach: fromReady(3, func(w *world) {
			w.cloud.suffer(destroysFail)
			for _, slot := range []p.LogicalNodeID{"w-1", "w-2"} {
				w.controller.Deliver(p.Observation{Kind: p.EndExpected, Node: slot, Attempt: w.keyOf(slot).Attempt})
			}
			p.BootstrapSink{Node: "w-1", Attempt: w.keyOf("w-1").Attempt, Deliver: w.controller.Deliver}.Exited("0")
			w.wait(time.Minute)
		}),
		underWay: []string{"destroy w-1 v1"},
	},
	{
		name: "spot-machine-lost-in-its-boot", program: marketProgram, trouble: soldOut,
		reach: fromReady(3, func(w *world) {
			w.cloud.suffer(agentsAreSilent)
			w.setImage("v2")
			w.cloud.suffer(soldOut)
			w.cloud.vanish("w-3")
			w.assert(w.controller.Lost(w.keyOf("w-3").Token(), "it was reclaimed"), "the loss is taken")
			w.await(time.Hour, "the loss is excused", func() bool {
				return bytes.Contains(fixture.Encode(w.t, w.controller.Snapshot()), []byte(`"excused":1`))
			})
		}),
	},
	{name: "at-max-unreplaced", program: limitedProgram, trouble: someAreSick, reach: fromReady(10, func(w *world) {
		w.cloud.suffer(someAreSick)
		w.await(6*time.Hour, "the group is at its limit", func() bool { return w.workers().AtLimit != "" })
		w.wait(time.Minute)
	})},
}

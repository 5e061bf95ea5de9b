// This file has the scenarios in which a service tests whether a machine is to blame for its silence or its exits.

package stores

import (
	"context"
	"slices"
	"time"

	p "github.com/swactor/provisioning"
	"github.com/swactor/provisioning/agents"
	"github.com/swactor/provisioning/members"
)

const witnessSlot p.LogicalNodeID = "w/witness-0"

var loneServer = keeperProgram(needsDatabase, p.NodeGroupSpec{Count: 1}, members.Group{})

var blameScenarios = []scenario{
	{name: "witness", program: loneServer, reach: fromReady(1, rentWitness), then: awaitWitness},
	{name: "witnessed", program: loneServer, reach: fromReady(1, hearWitness), then: trustWitness},
	{
		name: "witnesses-are-refused", program: loneServer, trouble: soldOut,
		reach: fromReady(1, refuseWitnesses), then: giveUpWithoutWitness,
	},
	{
		name: "command-is-tested", program: loneServer, trouble: databaseIsDown,
		reach: fromReady(1, beginExitTest("memo/members/w/state", `"exitTest"`)), then: keepExitTest, underWay: []string{"rent w-0 v1"},
	},
	{
		name: "agent-is-tested", trouble: databaseIsDown,
		program: scalerProgram(func(_ *world, config *agents.Config) {
			config.Max = 1
			config.MaxExits = agents.AutoExits
		}),
		reach: fromReady(1, beginExitTest("memo/agents-exits/w/", "1")), then: keepExitTest,
		underWay: []string{"rent w-0 v1", "enroll w-0-*"},
	},
}

// rentWitness cuts the network, so the witness cannot report either.
func rentWitness(w *world) {
	w.network.connect(nil)
	w.awaitChange("rent " + string(witnessSlot) + " v1")
	w.wait(time.Minute)
}

// awaitWitness expects that the same witness is waited for while the network is down, and that it is given back in the end.
func awaitWitness(w *world) {
	w.network.connect(nil)
	w.expectKept(5*time.Minute, witnessSlot)
	w.expectChanges()
	isWitness := func(slot p.BilledSlot) bool { return slot.Key.Node == witnessSlot }
	w.assert(slices.ContainsFunc(w.controller.Billed(), isWitness), "the witness is on the bill")
	w.await(2*time.Hour, "the witness is given back", func() bool { return w.leaseOf(witnessSlot) == "" })
}

// hearWitness silences only the server, and ends as soon as the report of a witness has shown that.
func hearWitness(w *world) {
	w.assert(w.commands().SetSilent(w.keyOf("w-0"), true), "the server falls silent")
	w.awaitState(time.Hour, `"witnessed":true`)
	w.network.connect(nil)
}

// trustWitness expects that the server is given up without a second witness, although nothing reports any more.
func trustWitness(w *world) {
	w.network.connect(nil)
	isGivenUp := func() bool {
		server, _ := w.controller.Explain("w-0")
		return server.Intent != p.Active
	}
	w.assert(!isGivenUp(), "the server is still within its tolerance")
	w.await(15*time.Minute, "the server is given up", isGivenUp)
	w.expectChanges()
}

func refuseWitnesses(w *world) {
	w.cloud.suffer(soldOut)
	w.network.connect(nil)
	w.awaitRecord(time.Hour, "memo/provisioning/outage", `"refusals":5`)
}

// giveUpWithoutWitness expects that a restart does not begin the count of refusals anew.
func giveUpWithoutWitness(w *world) {
	w.network.connect(nil)
	w.wait(time.Minute)
	w.awaitRecord(time.Second, "memo/provisioning/outage", `"refusals":5`)
	w.await(2*time.Hour, "the server is given up", func() bool {
		server, _ := w.controller.Explain("w-0")
		return server.Intent != p.Active || server.Attempt > 1
	})
}

func (c *cloud) lacksDatabase() bool { return c.suffers(databaseIsDown) || c.suffers(allIsDown) }

// runWhileDatabaseIsUp is the command needsDatabase.
func (c *commands) runWhileDatabaseIsUp(ctx context.Context) int {
	for {
		select {
		case <-ctx.Done():
			return 143
		case <-time.After(30 * time.Second):
		}
		if c.cloud.lacksDatabase() {
			return 1
		}
	}
}

// beginExitTest returns steps after which the only machine has been given back as a test, and has no successor yet.
func beginExitTest(key, text string) func(*world) {
	return func(w *world) {
		w.wait(20 * time.Minute)
		w.cloud.suffer(allIsDown)
		w.awaitRecord(time.Hour, key, text)
		w.await(time.Hour, "the machine is given back", func() bool { return len(w.cloud.machines()) == 0 })
		w.wait(time.Minute)
	}
}

// keepExitTest expects that the successor is replaced after an hour of exits, and not after ten minutes as in a first test.
func keepExitTest(w *world) {
	w.await(10*time.Minute, "the slot gets a machine", func() bool { return w.leaseOf("w-0") != "" })
	w.expectKept(50*time.Minute, "w-0")
	w.awaitSuccessor(time.Hour, "w-0")
}

// This file has the scenarios of a members.Keeper without a manager. They need records of version 3 or 4.

package stores

import (
	"fmt"
	"net/http"
	"time"

	p "github.com/swactor/provisioning"
	"github.com/swactor/provisioning/members"
	"github.com/swactor/provisioning/phonehome"
)

// These are the commands of members. Any other one runs until it is stopped, and passes its checks.
const (
	healthCheck        = "check"
	failsChecks        = "fail-checks"
	failsWhenRestarted = "fail-checks-when-restarted"
	killsMachine       = "kill-machine"
	stopsSlowly        = "stop-slowly"
	succeeds           = "succeed"
	succeedsOnce       = "succeed-once"
	fails              = "fail"
	complains          = "complain-and-fail"
	secondIsDone       = "succeed-on-w-1"
	secondFailsOnce    = "fail-once-on-w-1"
	needsDatabase      = "exit-without-database"
	secondWrites       = "write-on-w-1"
)

// keeperProgram supervises the group "w", whose machines run a command.
func keeperProgram(command string, machines p.NodeGroupSpec, group members.Group) program {
	return program{install: installMembers, open: func(w *world) process {
		machines, group := machines, group
		machines.GroupID = "w"
		machines.Shape.Image = "v1"
		machines.Boot = members.Boot(members.Commands{Command: []string{command}, Health: []string{healthCheck}})
		group.ID = "w"
		keeper, err := members.New(group)
		w.must(err)
		backend, err := phonehome.New(w.cloud, home)
		w.must(err)
		shape := p.ClusterShape{RunID: run, Groups: []p.NodeGroupSpec{machines}}
		opened := w.openController(keeper.Configure(p.ControllerConfig{Backend: backend, Shape: shape}))

		routes := http.NewServeMux()
		routes.Handle("POST /home", backend)
		routes.Handle("POST /home/members", keeper.Handler(backend.Authenticate))
		opened.handler = routes
		return opened
	}}
}

var (
	three    = p.NodeGroupSpec{Count: 3, Health: p.Health{ToleranceSeconds: 3600}}
	together = p.NodeGroupSpec{Count: 3, Capacity: p.Capacity{
		Together:     true,
		Alternatives: []p.Alternative{{Name: "a"}, {Name: "b", Shape: p.NodeShape{Zone: "b"}}},
	}}

	quorumProgram = keeperProgram("database", three, members.Group{Membership: members.Quorum})
	gangProgram   = keeperProgram("train", together, members.Group{Membership: members.Gang})
)

// taskProgram gives its task no Version, so a digest of the spec says whether it has run.
func taskProgram(command string, membership members.Membership) program {
	task := &members.Task{MaxRestarts: 1, MaxDuration: 2 * time.Hour}
	return keeperProgram(command, p.NodeGroupSpec{Count: 3}, members.Group{Membership: membership, Count: 3, Task: task})
}

func (w *world) retire(slot p.LogicalNodeID) {
	w.t.Helper()
	w.must(w.controller.Retire(w.ctx, w.keyOf(slot), "old"))
	w.wait(2 * time.Minute)
}

// expectUp expects that the keeper lists a number of members as healthy.
func expectUp(count int) func(*world) {
	return func(w *world) {
		w.await(5*time.Minute, fmt.Sprint(count, " members are up"), func() bool {
			up := 0
			for _, member := range members.List(w.controller, "w") {
				if member.State == members.Up {
					up++
				}
			}
			return up == count
		})
	}
}

func expectResult(want members.Result) func(*world) {
	return func(w *world) {
		w.wait(time.Minute)
		got := members.ResultOf(w.controller, "w")
		isSame := got.Ended == want.Ended && got.Done == want.Done && got.Failures == want.Failures
		w.assert(isSame, fmt.Sprintf("the result is %+v, and not %+v", want, got))
	}
}

var keeperScenarios = []scenario{
	{name: "quorum", program: quorumProgram, reach: fromReady(3, stay), then: expectUp(3)},
	{name: "gang", program: gangProgram, reach: fromReady(3, stay), then: expectUp(3)},
	{name: "held-drain", program: quorumProgram, then: expectUp(2), reach: fromReady(3, func(w *world) {
		w.cloud.suffer(secondIsSick)
		w.wait(2 * time.Minute)
		w.retire("w-0")
	})},
	{
		name: "retired-while-held", program: quorumProgram, trouble: secondIsSick,
		reach: fromReady(3, func(w *world) {
			w.cloud.suffer(secondIsSick)
			w.wait(2 * time.Minute)
			w.controller.Deliver(p.Observation{Kind: p.AgentFailed, Node: "w-0", Attempt: w.keyOf("w-0").Attempt, Reason: "it crashes"})
			w.retire("w-0")
			w.awaitState(time.Second, `"retired":true`)
		}),
		then: func(w *world) { w.awaitState(time.Second, `"retired":true`) },
	},
	{
		name: "turn-is-taken", program: quorumProgram, trouble: destroysFail,
		reach: fromReady(3, func(w *world) {
			w.cloud.suffer(destroysFail)
			w.retire("w-0")
			w.retire("w-1")
		}),
		underWay: []string{"destroy w-0 v1"},
	},
	{
		name:     "hand-over",
		program:  keeperProgram("database", three, members.Group{Membership: members.Quorum, Leave: []string{"move"}}),
		reach:    fromReady(3, func(w *world) { w.retire("w-0") }),
		underWay: []string{"hand-over w-0 v1"},
	},
	{
		name:    "has-handed-over",
		program: keeperProgram("database", three, members.Group{Membership: members.Quorum, Leave: []string{succeeds}}),
		trouble: destroysFail,
		reach: fromReady(3, func(w *world) {
			w.cloud.suffer(destroysFail)
			w.retire("w-0")
		}),
		underWay: []string{"destroy w-0 v1"},
	},
	{
		name: "turn-of-a-sick-member", program: quorumProgram, trouble: destroysFail,
		reach: fromReady(3, func(w *world) {
			w.cloud.suffer(secondIsSick)
			w.wait(2 * time.Minute)
			w.cloud.suffer(destroysFail)
			w.retire("w-1")
		}),
		underWay: []string{"destroy w-1 v1"},
	},
	{
		name:    "sick-single-database",
		program: keeperProgram(failsChecks, p.NodeGroupSpec{Count: 1}, members.Group{Membership: members.Quorum}),
		reach:   waitFor(5 * time.Minute),
	},
	{
		name:    "gang-rests",
		program: keeperProgram("train", p.NodeGroupSpec{Count: 3}, members.Group{Membership: members.Gang, Count: 3, BilledPer: time.Hour}),
		trouble: soldOut,
		reach: fromReady(3, func(w *world) {
			w.cloud.suffer(soldOut)
			w.retire("w-0")
			w.await(3*time.Hour, "the incomplete gang gives its machines back", func() bool { return len(w.cloud.machines()) == 0 })
		}),
	},
	{name: "quorum-is-missing", program: quorumProgram, reach: fromReady(3, func(w *world) {
		w.update(func(shape *p.ClusterShape) { shape.Groups = []p.NodeGroupSpec{} })
		w.wait(10 * time.Minute)
		w.assert(len(w.cloud.machines()) == 3, "the members keep their disks")
	})},
	{name: "share-is-done", program: taskProgram(secondIsDone, ""), reach: waitFor(10 * time.Minute), then: expectResult(members.Result{Done: 1})},
	{name: "task-has-ended", program: taskProgram(succeeds, ""), reach: waitFor(10 * time.Minute), then: expectResult(members.Result{Ended: true, Done: 3})},
	{name: "rank-is-done", program: taskProgram(secondIsDone, members.Gang), reach: waitFor(2 * time.Minute), then: expectResult(members.Result{Done: 1})},
	{name: "second-round", program: taskProgram(secondFailsOnce, members.Gang), reach: waitFor(15 * time.Minute), then: expectResult(members.Result{Failures: 1})},
}

// This file has the scenarios of a manager whose clusters run, change or go as planned.

package stores

import (
	"bytes"
	"errors"
	"testing/fstest"
	"time"

	p "github.com/swactor/provisioning"
	"github.com/swactor/provisioning/clusters"
	"github.com/swactor/provisioning/internal/test/compat/stores/internal/fixture"
	"github.com/swactor/provisioning/members"
)

var clusterScenarios = []scenario{
	{name: "shop", program: manager, reach: openShop, then: keepShop},
	{name: "settings", program: manager, reach: applySettings, then: func(w *world) { w.expectSpec("settings", settingsSpec()) }},
	{
		name: "removed-group", program: manager, reach: removeGroup,
		underWay: []string{"destroy cache-0"},
	},
	{
		name: "deleted-cluster", program: manager, reach: deleteCluster,
		underWay: []string{"destroy web-?"},
		then:     func(w *world) { w.awaitDeletion("shop") },
	},
	{name: "canceled-task", program: manager, reach: cancelTask, then: keepCancellation},
	{name: "task-loses-machines", program: manager, reach: disturbTask},
	{name: "task-reuses-machine", program: manager, reach: reuseMachine},
	{name: "drain-awaits-proxy", program: manager, reach: drainBehindProxy, underWay: []string{"drain web-2"}},
	{name: "retained-quorum", program: manager, reach: retainQuorum},
	{name: "switchover", program: manager, reach: beginSwitchover, underWay: []string{"hand-over db-0 v1"}},
	{name: "extra-slot", program: manager, reach: finishSwitchover},
}

// withFiles returns a group of one machine whose program has a setup, and files with the given page.
func withFiles(command, page string, group members.Group) clusters.Group {
	group.Program = &members.Program{
		Commands: members.Commands{Command: []string{command}, Health: []string{healthCheck}},
		Setup:    []string{succeeds},
		Files:    fstest.MapFS{"page": {Data: []byte(page)}},
	}
	return clusters.Group{Machines: p.NodeGroupSpec{Count: 1}, Members: group}
}

func shopSpec(page string) clusters.Spec {
	return clusters.Spec{Groups: clusters.Groups{
		"db":     withFiles("database", "schema", members.Group{Membership: members.Quorum}),
		"web":    withFiles("serve", page, members.Group{Needs: []p.NodeGroupID{"db"}}),
		"report": withFiles(succeeds, "schema", members.Group{Needs: []p.NodeGroupID{"db"}, Task: &members.Task{MaxDuration: -1}}),
	}}
}

// openShop leaves a database, a server with its second program, and a task that has ended.
func openShop(w *world) {
	for _, page := range []string{"first", "second"} {
		w.reach("shop", shopSpec(page).Groups)
		w.wait(5 * time.Minute)
	}
}

func keepShop(w *world) {
	w.expectSpec("shop", shopSpec("second"))
	w.expectReport()
}

func (w *world) expectReport() {
	result := members.ResultOf(w.get("shop").Controller, "report")
	w.assert(result.Ended && result.Done == 1, "the task keeps its result")
}

// expectSpec expects that a cluster has a Spec, and that applying it again would restart nothing.
func (w *world) expectSpec(name string, want clusters.Spec) {
	cluster := w.get(name)
	w.must(cluster.Err)
	fixture.Whole(w.t, "spec", want, cluster.Spec)
	plan, err := w.manager().Plan(w.ctx, name, want)
	w.must(err)
	w.assert(len(plan.Restarts) == 0, "the same spec restarts nothing")
}

// settingsSpec has the settings that shopSpec lacks, and no machines. The store has most of them under their Go names.
func settingsSpec() clusters.Spec {
	task := &members.Task{MaxRestarts: 2, MaxDuration: 6 * time.Hour, Leader: true, Version: "v1", Outputs: "results", MaxOutputs: 1 << 20, KeepFor: time.Minute}
	spec := clusters.Spec{MaxSpendPerHour: 5, Groups: clusters.Groups{}}
	for id, settings := range map[p.NodeGroupID]members.Group{
		"shards": {Membership: members.Quorum, Leave: []string{"move", "--all"}},
		"head":   {Sidecar: true, WaitForAddress: true},
		"train": {
			Membership: members.Gang, Needs: []p.NodeGroupID{"head"}, Task: task,
			BilledPer: time.Hour, StopTimeout: 5 * time.Minute, MaxRest: 10 * time.Minute,
		},
	} {
		group := withFiles("serve", "schema", settings)
		group.Machines = p.NodeGroupSpec{Capacity: p.Capacity{Alternatives: []p.Alternative{{Name: "spot", PricePerHour: 0.5}}}}
		group.RetryPolicy.DrainTimeout = 3 * time.Hour
		spec.Groups[id] = group
	}
	head := spec.Groups["head"].Members.Program
	head.Env = map[string]string{"NAME": "it's"}
	head.Change = []string{"reload"}
	head.CheckOnce = true
	head.ReplacesMachines = true
	return spec
}

func applySettings(w *world) { w.must(w.manager().Apply(w.ctx, "settings", settingsSpec())) }

func removeGroup(w *world) {
	groups := servers("serve")
	groups["cache"] = withFiles("serve", "cached", members.Group{})
	w.reach("shop", groups)
	w.cloud.suffer(destroysFail)
	w.apply("shop", servers("serve"))
	w.awaitChange("destroy cache-0")
}

func deleteCluster(w *world) {
	w.reach("shop", servers("serve"))
	w.cloud.suffer(destroysFail)
	w.must(w.manager().Delete(w.ctx, "shop"))
	w.wait(2 * time.Minute)
}

func (w *world) awaitDeletion(name string) {
	w.await(2*time.Hour, "the deletion ends", func() bool {
		_, err := w.manager().Get(name)
		return errors.Is(err, clusters.ErrNotFound)
	})
}

// cancelTask ends a gang with a sidecar, whose machines are kept for the next run.
func cancelTask(w *world) {
	head := running("serve", 1, "")
	head.Members.Sidecar = true
	train := running("train", 2, members.Gang)
	train.Members.Needs = []p.NodeGroupID{"head"}
	train.Members.Task = &members.Task{Leader: true, MaxDuration: 6 * time.Hour, KeepFor: time.Hour}
	w.apply("shop", clusters.Groups{"head": head, "train": train})
	w.awaitStart("train")
	w.wait(5 * time.Minute)
	w.must(members.Cancel(w.ctx, w.get("shop").Controller, "train"))
	w.wait(10 * time.Minute)
}

func keepCancellation(w *world) {
	w.assert(members.ResultOf(w.get("shop").Controller, "train").Canceled, "the task stays canceled")
}

// disturbTask takes away the machine of a task, and then that of the group which it needs.
func disturbTask(w *world) {
	task := running("render", 1, "")
	task.Members.Needs = []p.NodeGroupID{"head"}
	task.Members.Task = &members.Task{MaxRestarts: 3, MaxDuration: 6 * time.Hour}
	w.apply("shop", clusters.Groups{"head": running("serve", 1, ""), "render": task})
	w.awaitStart("render")
	for _, command := range []string{"render", "serve"} {
		w.wait(time.Minute)
		key := w.startsOf(command)[0].Key
		w.cloud.vanish(key.Node)
		w.assert(w.get("shop").Controller.Lost(key.Token(), "it was reclaimed"), "the loss is taken")
		w.wait(5 * time.Minute)
	}
}

// reuseMachine runs a second version of a task on the machine that the first one has kept.
func reuseMachine(w *world) {
	for _, command := range []string{succeeds, "render"} {
		task := running(command, 1, "")
		task.Members.Task = &members.Task{MaxDuration: 6 * time.Hour, KeepFor: time.Hour}
		w.apply("shop", clusters.Groups{"render": task})
		w.wait(5 * time.Minute)
	}
	w.assert(len(w.startsOf("render")) == 1 && w.startsOf("render")[0].Key.Attempt == 1, "the second run has the first machine")
}

// drainBehindProxy lets a server leave while its proxy has not applied the new list.
func drainBehindProxy(w *world) {
	site := func(count int) clusters.Groups {
		proxy := running("proxy", 1, "")
		proxy.Members.Needs = []p.NodeGroupID{"web"}
		proxy.Members.Program.Change = []string{succeeds}
		return clusters.Groups{"web": running("serve", count, ""), "proxy": proxy}
	}
	w.reach("shop", site(3))
	w.wait(time.Minute)
	w.apply("shop", site(2))
	w.await(time.Minute, "the drain is held", func() bool {
		return bytes.Contains(fixture.Encode(w.t, w.get("shop").Controller.Snapshot()), []byte(`"held":"`))
	})
}

// retainQuorum leaves the disk of a database whose count is 0.
func retainQuorum(w *world) {
	w.reach("shop", database(1))
	w.apply("shop", database(0))
	w.wait(5 * time.Minute)
}

// movingDatabase returns a single database that gets its successor before it leaves.
func movingDatabase(image, leave string) clusters.Groups {
	group := running("database", 1, members.Quorum)
	group.Machines.Shape.Image = image
	group.Members.Switchover = true
	group.Members.Leave = []string{leave}
	return clusters.Groups{"db": group}
}

// beginSwitchover leaves the old member in its leave command.
func beginSwitchover(w *world) {
	w.reach("shop", movingDatabase("v1", "move"))
	w.apply("shop", movingDatabase("v2", "move"))
	w.awaitStart("move")
	w.wait(20 * time.Second)
}

// finishSwitchover leaves the only member in the slot beyond the count.
func finishSwitchover(w *world) {
	w.reach("shop", movingDatabase("v1", succeeds))
	w.apply("shop", movingDatabase("v2", succeeds))
	w.awaitChange("destroy db-0 v1")
	w.wait(5 * time.Minute)
}

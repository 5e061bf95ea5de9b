// This file has the scenarios in which a manager is killed in the middle of some trouble.

package stores

import (
	"bytes"
	"context"
	"errors"
	"fmt"
	"maps"
	"regexp"
	"slices"
	"strings"
	"time"

	p "github.com/swactor/provisioning"
	"github.com/swactor/provisioning/clusters"
	"github.com/swactor/provisioning/fakebackend"
	"github.com/swactor/provisioning/internal/test/compat/stores/internal/fixture"
	"github.com/swactor/provisioning/members"
)

var troubleScenarios = []scenario{
	{name: "vanished-quorum", program: manager, reach: loseLastMember, then: foundNothing},
	{name: "vanished-in-service", program: manager, trouble: createsFail, reach: loseMemberInService, then: startAfresh},
	{name: "moved-head", program: manager, reach: moveHead, then: restartInTurn},
	{name: "removed-task", program: manager, reach: addTaskAgain, then: runTaskAgain, underWay: []string{"refuse render-0"}},
	{name: "outage", program: manager, reach: cutNetwork, then: spaceTrials},
	{name: "ending-outage", program: manager, reach: mendNetwork, then: endOutage},
	{name: "replaced-controller", program: manager, reach: replaceController, then: keepOrphan},
	{name: "forgotten-quorum", program: manager, reach: loseStore, then: recognizeBadge, underWay: []string{"refuse db-0"}},
	{name: "abandoned-run", program: manager, reach: abandonDeletion, then: freeName, underWay: []string{"refuse db-0"}},
	{name: "half-discarded", program: manager, reach: interruptRepair, then: finishRepair, underWay: []string{"refuse web-?"}},
	{name: "options", program: manager, reach: applyOptions, then: keepOptions},
}

// loseLastMember takes the machine of a database away while a count of 0 holds it.
func loseLastMember(w *world) {
	w.reach("shop", clusters.Groups{"idle": running("serve", 0, "")}) // so that the journal has a change of the groups
	w.reach("shop", database(1))
	w.apply("shop", database(0))
	w.wait(time.Minute)
	w.cloud.vanish("db-0")
	w.wait(30 * time.Minute)
}

// foundNothing expects that only an erase lets a new member create an empty database.
func foundNothing(w *world) {
	w.wait(5 * time.Minute)
	w.apply("shop", database(1))
	w.awaitStart("database")
	w.assert(w.startsOf("database")[0].Env["SWACTOR_FOUNDING"] == "0", "the new member founds no empty database")
}

// loseMemberInService takes the machine of a database away while it is wanted. The provider refuses a successor.
func loseMemberInService(w *world) {
	w.reach("shop", database(1))
	w.cloud.suffer(createsFail)
	w.cloud.vanish("db-0")
	w.awaitRecord(time.Hour, "cluster/shop/run/memo/members/db/state", `"vanished"`)
	w.assert(w.get("shop").Controller.Lost(w.startsOf("database")[0].Key.Token(), "it was deleted"), "the member is given up")
	w.wait(10 * time.Minute)
}

// startAfresh expects that a count of 0 is the order to begin anew, which it would not be after "retained".
func startAfresh(w *world) {
	w.wait(time.Minute)
	w.apply("shop", database(0))
	w.wait(30 * time.Minute)
	w.cloud.suffer(noTrouble)
	w.apply("shop", database(1))
	w.awaitStart("database")
	w.assert(w.startsOf("database")[0].Env["SWACTOR_FOUNDING"] == "1", "the new member founds a database")
}

// moveHead replaces the machine that a quorum needs. The checks of the members were failing before, so they restart in turn.
func moveHead(w *world) {
	quorum := running("database", 3, members.Quorum)
	quorum.Members.Needs = []p.NodeGroupID{"head"}
	w.reach("shop", clusters.Groups{"head": running("serve", 1, ""), "db": quorum})
	w.commands().breakChecksOf("database")
	w.wait(5 * time.Minute)
	w.cloud.vanish("head-0")
	w.await(time.Hour, "a member restarts", func() bool { return len(w.startsOf("database")) == 4 })
	w.wait(15 * time.Second)
}

// restartInTurn expects that the member which has restarted keeps the rest of its time to start.
func restartInTurn(w *world) {
	const key = "cluster/shop/run/memo/members/db/state"
	permit := regexp.MustCompile(`"restart":\{.*?\}`)
	stored := permit.Find(w.restored[key])
	w.wait(time.Minute)
	w.assert(bytes.Equal(stored, permit.Find(w.records()[key])), "the member keeps its turn")
	w.await(5*time.Minute, "its turn ends", func() bool { return !bytes.Equal(stored, permit.Find(w.records()[key])) })
}

func renderTask() clusters.Groups {
	task := running("render", 1, "")
	task.Members.Task = &members.Task{MaxDuration: -1}
	return clusters.Groups{"render": task, "idle": running("serve", 0, "")}
}

// addTaskAgain removes a task, and brings it back while a pause keeps its machine.
func addTaskAgain(w *world) {
	w.stopCommitsAfter(`"(removed)"`)
	w.apply("shop", renderTask())
	w.awaitStart("render")
	w.must(w.get("shop").Controller.PauseAll(w.ctx))
	w.apply("shop", clusters.Groups{"idle": running("serve", 0, "")})
	w.wait(time.Minute)
	err := w.manager().Apply(w.ctx, "shop", clusters.Spec{Groups: renderTask()})
	w.assert(err == nil || errors.Is(err, p.ErrStore), fmt.Sprint("only the store fails, where Apply returns ", err))
}

func runTaskAgain(w *world) {
	w.wait(time.Minute)
	w.must(w.get("shop").Controller.Resume(w.ctx))
	w.awaitStart("render")
}

// stuckInSetup returns a group whose machine reports, but never gets ready.
func stuckInSetup() clusters.Groups {
	group := running("serve", 1, "")
	group.Members.Program.Setup = []string{"hang"}
	return clusters.Groups{"web": group}
}

// cutNetwork silences four clusters, until the grace is over and the first trial has cost a machine.
func cutNetwork(w *world) {
	web := running("serve", 1, "")
	web.RetryPolicy.DrainTimeout = 10 * time.Second // with the default of an hour, the machine would go just as the second trial begins
	for _, name := range []string{"a", "b", "c"} {
		w.reach(name, clusters.Groups{"web": web})
	}
	w.apply("d", stuckInSetup()) // its boot gets the time of the outage back
	w.wait(2 * time.Minute)
	w.network.connect(nil)
	w.await(2*time.Hour, "a machine is given up", func() bool { return slices.Contains(w.cloud.noted(), "destroy web-0") })
	w.wait(10 * time.Second)
}

// spaceTrials expects that the next trial comes an hour after the last one, and not at the start.
func spaceTrials(w *world) {
	w.network.connect(nil)
	countFirstMachines := func() (count int) {
		for _, machine := range w.cloud.machines() {
			if machine.Key.Attempt == 1 {
				count++
			}
		}
		return count
	}
	countSuspected := func() (count int) {
		for _, controller := range controllersOf(w.manager()) {
			count += controller.Driver().StatusOf("web").Suspected
		}
		return count
	}
	suspected := countSuspected()
	w.wait(55 * time.Minute)
	isSameTrial := suspected > 0 && countSuspected() == suspected
	w.assert(isSameTrial && countFirstMachines() == 3, "the three other silent machines are kept, and none is on trial")
	w.await(time.Hour, "the next trial follows", func() bool { return countFirstMachines() == 2 })
}

// mendNetwork silences three clusters for ten minutes, and ends when they have been back for a minute.
func mendNetwork(w *world) {
	for _, name := range []string{"a", "b", "c"} {
		w.reach(name, clusters.Groups{"web": running("serve", 1, "")})
	}
	w.network.connect(nil)
	w.wait(10 * time.Minute)
	w.start() // which connects the machines again
	w.wait(time.Minute)
	w.assert(w.hasOutageOnRecord(), "the outage is not over yet")
}

func (w *world) hasOutageOnRecord() bool {
	isOutage := func(key string) bool { return strings.Contains(key, "/outage") }
	return slices.ContainsFunc(slices.Collect(maps.Keys(w.records())), isOutage)
}

func endOutage(w *world) {
	w.wait(5 * time.Minute)
	w.assert(!w.hasOutageOnRecord(), "the outage is over")
	w.expectChanges()
}

// replaceController makes the manager replace a controller that has just seen an orphan. The next one has that in its journal.
func replaceController(w *world) {
	w.reach("shop", servers("serve"))
	w.wait(time.Hour)
	shop := w.get("shop")
	orphan := p.ExternalKey{Run: shop.RunID, Node: "gone-0", Attempt: 1}
	unlock := w.cloud.lock()
	w.cloud.rented = append(w.cloud.rented, &machine{Key: orphan, Lease: "gone", Token: orphan.Token(), Label: orphan.Label()})
	unlock()
	w.await(time.Hour, "a list shows the orphan", func() bool {
		defer w.lock()()
		return strings.Contains(w.journals["shop"].String(), "gone-0")
	})
	_, err := shop.Controller.Close(w.ctx)
	w.must(err)
	w.wait(time.Minute)
}

// keepOrphan expects that the orphan stays, because nothing says that it has no data.
func keepOrphan(w *world) {
	w.awaitReason(time.Hour, "shop", "DataRetained")
	w.assert(len(w.cloud.machines()) == 4, "all machines are kept")
}

func loseStore(w *world) {
	w.reach("shop", database(1))
	w.wait(time.Minute)
	w.store = new(fakebackend.Store) // the running manager keeps the other one
}

// recognizeBadge expects that the member tells its cluster, and that this keeps an empty database from taking the name.
func recognizeBadge(w *world) {
	w.wait(time.Minute)
	key := w.cloud.machines()[0].Key
	forgotten := w.manager().Forgotten()
	w.assert(len(forgotten) == 1, "the forgotten machine is heard")
	w.assert(forgotten[0].Cluster == "shop" && forgotten[0].Key == key, "the badge names the cluster and the key")
	w.assert(forgotten[0].HasData, "the machine is known to have data")

	err := w.manager().Apply(w.ctx, "shop", clusters.Spec{Groups: database(1)})
	_, isHeld := errors.AsType[*clusters.ForgottenError](err)
	w.assert(isHeld, fmt.Sprint("the name is held, where Apply returns ", err))
}

// abandonDeletion forgets a cluster whose deletion a pause holds up, so its member goes on reporting.
func abandonDeletion(w *world) {
	w.reach("shop", database(1))
	w.must(w.get("shop").Controller.PauseAll(w.ctx))
	w.must(w.manager().Delete(w.ctx, "shop"))
	_, err := w.manager().Forget(w.ctx, "shop")
	w.must(err)
}

func freeName(w *world) {
	w.wait(3 * time.Minute)
	w.assert(len(w.manager().Forgotten()) == 1, "the abandoned machine is heard")
	w.reach("shop", database(1))
}

// interruptRepair damages a record, and lets the store fail just before the repair has deleted its mark.
func interruptRepair(w *world) {
	w.reach("shop", servers("serve"))
	w.stop()
	w.must(w.store.Commit(w.t.Context(), []p.Record{{Key: "cluster/shop/run/shape", Value: []byte("damaged")}}))
	w.store = markKeeper{w.store}
	w.start()
	w.wait(time.Minute)
	err := w.manager().Apply(w.ctx, "shop", clusters.Spec{Groups: servers("serve")})
	w.assert(errors.Is(err, p.ErrStore), fmt.Sprint("the repair is interrupted, where Apply returns ", err))
}

const discardMark = "cluster/shop/run/discarded"

// A markKeeper is a store whose commits fail at the deletion of discardMark.
type markKeeper struct{ p.Store }

func (s markKeeper) Commit(ctx context.Context, changes []p.Record) error {
	at := slices.IndexFunc(changes, func(r p.Record) bool { return r.Key == discardMark && r.Value == nil })
	if at < 0 {
		return s.Store.Commit(ctx, changes)
	}
	return errors.Join(s.Store.Commit(ctx, changes[:at]), errors.New("the disk fails"))
}

func finishRepair(w *world) {
	w.wait(time.Minute)
	_, err := w.manager().Get("shop")
	w.assert(errors.Is(err, p.ErrStoreCorrupt), fmt.Sprint("the cluster counts as damaged, where its error is ", err))
	w.apply("shop", servers("serve"))
	w.assert(w.records()[discardMark] == nil, "the repair deletes the mark")
}

// optionsSpec has the rarer options of a program, and a group without one. It has no machines.
func optionsSpec() clusters.Spec {
	task := running("render", 0, "")
	task.Members.Task = &members.Task{MaxDuration: -1, Outputs: "results"}
	task.Members.Needs = []p.NodeGroupID{"head"}
	program := task.Members.Program
	program.Setup = []string{"install"}
	program.Env = map[string]string{"VERSION": "1"}
	program.SetupInputs = []string{"VERSION"}
	program.Change = []string{"reload"}
	program.ChangeInTurn = true
	program.Collect = []string{"*.model"}
	ownAgent := clusters.Group{Machines: p.NodeGroupSpec{Boot: p.BootSpec{StartSwactorCommand: "agent"}}}
	return clusters.Spec{Groups: clusters.Groups{"head": running("serve", 0, ""), "render": task, "agents": ownAgent}}
}

func applyOptions(w *world) { w.must(w.manager().Apply(w.ctx, "shop", optionsSpec())) }

func keepOptions(w *world) {
	shop := w.get("shop")
	w.must(shop.Err)
	fixture.Whole(w.t, "spec", optionsSpec(), shop.Spec)
	plan, err := w.manager().Plan(w.ctx, "shop", optionsSpec())
	w.must(err)
	w.assert(len(plan.Restarts) == 0, "the same spec restarts nothing")
}

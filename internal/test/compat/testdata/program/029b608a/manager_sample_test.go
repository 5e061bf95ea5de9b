// This file starts the checkout on snapshots of a manager of 029b608a, each of which was taken in the middle of some trouble.

package compat

import (
	"bytes"
	"compress/gzip"
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"os"
	"regexp"
	"slices"
	"strings"
	"testing"
	"time"

	p "github.com/swactor/provisioning"
	"github.com/swactor/provisioning/clusters"
	"github.com/swactor/provisioning/fakebackend"
	"github.com/swactor/provisioning/members"
)

// A managerTrouble is a state in which the release was killed. Only the release runs before, and only the checkout runs after.
type managerTrouble struct {
	name          string
	before, after func(*managerWorld)
	// has lists what the snapshot is kept for. Each pattern has to match a line of [snapshot.lines].
	has []string
}

var managerTroubles = slices.Concat(deployTroubles, clusterTroubles)

var clusterTroubles = []managerTrouble{
	{"vanished-quorum", loseLastMember, foundNothing, []string{
		`cluster/shop/run/memo/members/db/state .*"vanished":"retained"`,
		`journal .*"groups":\{.*"stateful":\["db"\]`,
	}},
	{"vanished-in-service", loseMemberInService, startAfresh, []string{`cluster/shop/run/memo/members/db/state .*"vanished":"in service"`}},
	{"moved-head", moveHead, restartInTurn, []string{`cluster/shop/run/memo/members/db/state .*"restart":\{"attempt":\d+,"grantedAt":\d+\}`}},
	{"removed-task", addTaskAgain, runTaskAgain, []string{`cluster/shop/run/memo/members/render/task .*"version":"\(removed\)"`}},
	{"outage", cutNetwork, spaceTrials, []string{
		`archive/outage/0 \{"since":.*"trial":.*"trialAt":`,
		`journal .*"NodeExcused"`,
	}},
	{"ending-outage", mendNetwork, endOutage, []string{`archive/outage/0 .*"endsAt":`}},
	{"replaced-controller", replaceController, keepOrphan, []string{`journal .*"sightings":\[\{"machine":.*"since":.*"watched":true`}},
	{"forgotten-quorum", loseStore, recognizeBadge, []string{`report .*badge=.*data=1`}},
	{"abandoned-run", abandonDeletion, freeName, []string{`archive/abandoned/`, `report .*badge=.*data=1`}},
	{"half-discarded", interruptRepair, finishRepair, []string{`cluster/shop/run/discarded `}},
	{"options", applyOptions, keepOptions, []string{
		`cluster/shop/spec .*"SetupInputs":.*"ChangeInTurn":true.*"Collect":.*"ownAgents":true`,
	}},
}

func TestRecordTroubleSample(t *testing.T) {
	snapshots := map[string]snapshot{}
	for _, trouble := range managerTroubles {
		virtual(t, trouble.name, func(t *testing.T) {
			w := newManagerWorld(t)
			w.start()
			trouble.before(w)
			snapshots[trouble.name] = w.takeSnapshot()
			snapshots[trouble.name].expect(t, trouble.has)
		})
	}
	if t.Failed() {
		return
	}
	var file bytes.Buffer
	packer := gzip.NewWriter(&file)
	must(t, json.NewEncoder(packer).Encode(snapshots))
	must(t, packer.Close())
	must(t, os.WriteFile(*sample, file.Bytes(), 0o644))
}

func TestTroubleSample(t *testing.T) {
	text, err := gzip.NewReader(bytes.NewReader(read(t, *sample)))
	must(t, err)
	var snapshots map[string]snapshot
	must(t, json.NewDecoder(text).Decode(&snapshots))
	for _, trouble := range managerTroubles {
		virtual(t, trouble.name, func(t *testing.T) {
			s := snapshots[trouble.name]
			s.expect(t, trouble.has)
			s.readJournals(t)
			w := restoreWorld(t, s)
			w.start()
			trouble.after(w)
		})
	}
}

// lines returns "KEY VALUE" for each record, "report FORM" for each report, and "journal LINE" for each line of a journal.
func (s snapshot) lines() string {
	var text strings.Builder
	for key, value := range s.Records {
		fmt.Fprintf(&text, "%s %s\n", key, value)
	}
	for _, machine := range s.Machines {
		for _, form := range machine.Reports {
			fmt.Fprintln(&text, "report", form)
		}
	}
	for _, journal := range s.Journals {
		for line := range strings.Lines(journal.Text) {
			text.WriteString("journal " + line)
		}
	}
	return text.String()
}

func (s snapshot) expect(t *testing.T, patterns []string) {
	lines := s.lines()
	for _, pattern := range patterns {
		if !regexp.MustCompile("(?m)^" + pattern).MatchString(lines) {
			t.Fatalf("the snapshot lacks %s", pattern)
		}
	}
}

// readJournals expects that each journal can be replayed, and has the same bill.
func (s snapshot) readJournals(t *testing.T) {
	for name, journal := range s.Journals {
		billed, err := p.BilledInJournal(strings.NewReader(journal.Text))
		must(t, err)
		same(t, "the bill of "+name, journal.Billed, plain(t, billed))
		report, err := p.Replay(strings.NewReader(journal.Text))
		must(t, err)
		if report.Difference != nil { // a later release may correct a decision
			t.Log("note: the replay decides differently:", report.Difference)
		}
	}
}

func servers(command string) clusters.Groups {
	return clusters.Groups{"web": running(command, 3, "")}
}

func singleDatabase(count int) clusters.Groups {
	return clusters.Groups{"db": running("database", count, members.Quorum)}
}

// loseLastMember takes the machine of a database away while a count of 0 holds it.
func loseLastMember(w *managerWorld) {
	w.reach("shop", clusters.Groups{"idle": running("serve", 0, "")}) // so that the journal has a change of the groups
	w.reach("shop", singleDatabase(1))
	w.apply("shop", singleDatabase(0))
	time.Sleep(time.Minute)
	w.cloud.Remove("db-0")
	time.Sleep(30 * time.Minute)
}

// foundNothing expects that only an erase lets a new member create an empty database.
func foundNothing(w *managerWorld) {
	time.Sleep(5 * time.Minute)
	w.apply("shop", singleDatabase(1))
	w.await(time.Hour, "a new member starts", func() bool { return len(w.startsOf("database")) > 0 })
	w.assert(w.startsOf("database")[0].Env["SWACTOR_FOUNDING"] == "0", "the new member founds no empty database")
}

// loseMemberInService takes the machine of a database away while it is wanted. The provider refuses a successor.
func loseMemberInService(w *managerWorld) {
	w.reach("shop", singleDatabase(1))
	w.refusesCreates.Store(true)
	w.cloud.Remove("db-0")
	w.awaitRecord(time.Hour, "cluster/shop/run/memo/members/db/state", `"vanished"`)
	w.assert(w.get("shop").Controller.Lost(w.startsOf("database")[0].Key.Token(), "it was deleted"), "the member is given up")
	time.Sleep(10 * time.Minute)
}

// startAfresh expects that a count of 0 is the order to begin anew, which it would not be after "retained".
func startAfresh(w *managerWorld) {
	w.refusesCreates.Store(true)
	time.Sleep(time.Minute)
	w.apply("shop", singleDatabase(0))
	time.Sleep(30 * time.Minute)
	w.refusesCreates.Store(false)
	w.apply("shop", singleDatabase(1))
	w.await(time.Hour, "a new member starts", func() bool { return len(w.startsOf("database")) > 0 })
	w.assert(w.startsOf("database")[0].Env["SWACTOR_FOUNDING"] == "1", "the new member founds a database")
}

// moveHead replaces the machine that a quorum needs. The checks of the members were failing before, so they restart in turn.
func moveHead(w *managerWorld) {
	quorum := running("database", 3, members.Quorum)
	quorum.Members.Needs = []p.NodeGroupID{"head"}
	w.reach("shop", clusters.Groups{"head": running("serve", 1, ""), "db": quorum})
	w.breakChecksOf("database")
	time.Sleep(5 * time.Minute)
	w.cloud.Remove("head-0")
	w.await(time.Hour, "a member restarts", func() bool { return len(w.startsOf("database")) == 4 })
	time.Sleep(15 * time.Second)
}

// restartInTurn expects that the member which has restarted keeps the rest of its time to start.
func restartInTurn(w *managerWorld) {
	const key = "cluster/shop/run/memo/members/db/state"
	permit := regexp.MustCompile(`"restart":\{.*?\}`)
	stored := permit.Find(w.restored[key])
	time.Sleep(time.Minute)
	w.assert(bytes.Equal(stored, permit.Find(w.records()[key])), "the member keeps its turn")
	w.await(5*time.Minute, "its turn ends", func() bool { return !bytes.Equal(stored, permit.Find(w.records()[key])) })
}

func renderTask() clusters.Groups {
	task := running("render", 1, "")
	task.Members.Task = &members.Task{}
	return clusters.Groups{"render": task, "idle": running("serve", 0, "")}
}

// addTaskAgain removes a task, and brings it back while a pause keeps its machine.
func addTaskAgain(w *managerWorld) {
	w.stopCommitsAfter(`"(removed)"`)
	w.apply("shop", renderTask())
	w.await(time.Hour, "the task starts", func() bool { return len(w.startsOf("render")) > 0 })
	must(w.t, w.get("shop").Controller.PauseAll(w.ctx))
	w.apply("shop", clusters.Groups{"idle": running("serve", 0, "")})
	time.Sleep(time.Minute)
	err := w.Apply(w.ctx, "shop", clusters.Spec{Groups: renderTask()})
	w.assert(err == nil || errors.Is(err, p.ErrStore), fmt.Sprint("only the store fails, where Apply returns ", err))
}

func runTaskAgain(w *managerWorld) {
	time.Sleep(time.Minute)
	must(w.t, w.get("shop").Controller.Resume(w.ctx))
	w.await(2*time.Hour, "the task runs again", func() bool { return len(w.startsOf("render")) > 0 })
}

// stuckInSetup returns a group whose machine reports, but never gets ready.
func stuckInSetup() clusters.Groups {
	group := running("serve", 1, "")
	group.Members.Program.Setup = []string{"hang"}
	return clusters.Groups{"web": group}
}

// cutNetwork silences four clusters, until the grace is over and the first trial has cost a machine.
func cutNetwork(w *managerWorld) {
	for _, name := range []string{"a", "b", "c"} {
		w.reach(name, clusters.Groups{"web": running("serve", 1, "")})
	}
	w.apply("d", stuckInSetup()) // its boot gets the time of the outage back
	time.Sleep(2 * time.Minute)
	w.connect(nil)
	w.await(2*time.Hour, "a machine is given up", func() bool { return w.cloud.Destroyed("web-0") > 0 })
}

// spaceTrials expects that the next trial comes an hour after the last one, and not at the start.
func spaceTrials(w *managerWorld) {
	w.connect(nil)
	countFirstMachines := func() (count int) {
		for _, machine := range w.cloud.Machines() {
			if machine.Key.Attempt == 1 {
				count++
			}
		}
		return count
	}
	trial := regexp.MustCompile(`"trial":"\w+"`).Find(w.restored[outageRecord])
	time.Sleep(55 * time.Minute)
	isSameTrial := bytes.Contains(w.records()[outageRecord], trial)
	w.assert(isSameTrial && countFirstMachines() == 3, "the three other silent machines are kept, and none is on trial")
	w.await(time.Hour, "the next trial follows", func() bool { return countFirstMachines() == 2 })
}

// mendNetwork silences three clusters for ten minutes, and ends when they have been back for a minute.
func mendNetwork(w *managerWorld) {
	for _, name := range []string{"a", "b", "c"} {
		w.reach(name, clusters.Groups{"web": running("serve", 1, "")})
	}
	w.connect(nil)
	time.Sleep(10 * time.Minute)
	w.start() // which connects the machines again
	w.awaitRecord(time.Hour, outageRecord, `"endsAt"`)
	time.Sleep(time.Minute)
}

const outageRecord = "archive/outage/0"

func endOutage(w *managerWorld) {
	w.await(5*time.Minute, "the outage is over", func() bool { return w.records()[outageRecord] == nil })
	w.assert(w.cloud.Destroyed("web-0") == 0, "all machines are kept")
}

// replaceController makes the manager replace a controller that has just seen an orphan. The next one has that in its journal.
func replaceController(w *managerWorld) {
	w.reach("shop", servers("serve"))
	time.Sleep(time.Hour)
	shop := w.get("shop")
	w.cloud.Add(p.ExternalKey{Run: shop.RunID, Node: "gone-0", Attempt: 1})
	w.await(time.Hour, "a list shows the orphan", func() bool { return strings.Contains(w.takeSnapshot().Journals["shop"].Text, "gone-0") })
	_, err := shop.Controller.Close(w.ctx)
	must(w.t, err)
	time.Sleep(time.Minute)
}

// keepOrphan expects that the orphan stays, because nothing says that it has no data.
func keepOrphan(w *managerWorld) {
	w.awaitReason(time.Hour, "shop", "DataRetained")
	w.assert(w.cloud.LiveTotal() == 4, "all machines are kept")
}

func loseStore(w *managerWorld) {
	w.reach("shop", singleDatabase(1))
	time.Sleep(time.Minute)
	w.store = new(fakebackend.Store) // the running manager keeps the other one
}

// recognizeBadge expects that the member tells its cluster, and that this keeps an empty database from taking the name.
func recognizeBadge(w *managerWorld) {
	time.Sleep(time.Minute)
	key := w.cloud.Machines()[0].Key
	forgotten := w.Forgotten()
	w.assert(len(forgotten) == 1, "the forgotten machine is heard")
	w.assert(forgotten[0].Cluster == "shop" && forgotten[0].Key == key, "the badge names the cluster and the key")
	w.assert(forgotten[0].HasData, "the machine is known to have data")

	err := w.Apply(w.ctx, "shop", clusters.Spec{Groups: singleDatabase(1)})
	_, isHeld := errors.AsType[*clusters.ForgottenError](err)
	w.assert(isHeld, fmt.Sprint("the name is held, where Apply returns ", err))
}

// abandonDeletion forgets a cluster whose deletion a pause holds up, so its member goes on reporting.
func abandonDeletion(w *managerWorld) {
	w.reach("shop", singleDatabase(1))
	must(w.t, w.get("shop").Controller.PauseAll(w.ctx))
	must(w.t, w.Delete(w.ctx, "shop"))
	_, err := w.Forget(w.ctx, "shop")
	must(w.t, err)
}

func freeName(w *managerWorld) {
	time.Sleep(3 * time.Minute)
	w.assert(len(w.Forgotten()) == 1, "the abandoned machine is heard")
	w.reach("shop", singleDatabase(1))
}

// interruptRepair damages a record, and lets the store fail just before the repair has deleted its mark.
func interruptRepair(w *managerWorld) {
	w.reach("shop", servers("serve"))
	w.stop()
	must(w.t, w.store.Commit(w.t.Context(), []p.Record{{Key: "cluster/shop/run/shape", Value: []byte("damaged")}}))
	w.store = markKeeper{w.store}
	w.start()
	time.Sleep(time.Minute)
	err := w.Apply(w.ctx, "shop", clusters.Spec{Groups: servers("serve")})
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

func finishRepair(w *managerWorld) {
	time.Sleep(time.Minute)
	_, err := w.Get("shop")
	w.assert(errors.Is(err, p.ErrStoreCorrupt), fmt.Sprint("the cluster counts as damaged, where its error is ", err))
	w.apply("shop", servers("serve"))
	w.assert(w.records()[discardMark] == nil, "the repair deletes the mark")
}

// optionsSpec has what the entry of a cluster could not have before 029b608a. It has no machines.
func optionsSpec() clusters.Spec {
	task := running("render", 0, "")
	task.Members.Task = &members.Task{Outputs: "results"}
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

func applyOptions(w *managerWorld) { must(w.t, w.Apply(w.ctx, "shop", optionsSpec())) }

func keepOptions(w *managerWorld) {
	shop := w.get("shop")
	must(w.t, shop.Err)
	same(w.t, "the spec", plain(w.t, optionsSpec()), plain(w.t, shop.Spec))
	plan, err := w.Plan(w.ctx, "shop", optionsSpec())
	must(w.t, err)
	w.assert(len(plan.Restarts) == 0, "the same spec restarts nothing")
}

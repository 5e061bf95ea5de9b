// This file has the scenarios in which a store may be a copy or a backup. They need records of version 5.

package stores

import (
	"context"
	"maps"
	"slices"
	"strings"
	"time"

	p "github.com/swactor/provisioning"
	"github.com/swactor/provisioning/clusters"
	"github.com/swactor/provisioning/fakebackend"
	"github.com/swactor/provisioning/internal/core"
	"github.com/swactor/provisioning/phonehome"
)

var (
	original  = p.Place{Location: "production"}
	elsewhere = p.Place{Location: "staging"}
	backup    = p.Place{Location: "production", BackupMark: "monday"}

	partlyKnown = p.Place{Location: "table of a system", PartialLocation: "table"}
)

// A placedStore has the same place in each world.
type placedStore struct {
	p.Store
	place p.Place
}

func (s placedStore) Place() p.Place { return s.place }

// at returns the program with its store at a place.
func (plain program) at(place p.Place) program {
	return program{open: plain.open, install: func(w *world) {
		w.store = placedStore{w.store, place}
		if plain.install != nil {
			plain.install(w)
		}
	}}
}

// moveTo starts the next process on the same records at another place.
func (w *world) moveTo(place p.Place) {
	w.stop()
	w.store = placedStore{w.store, place}
	w.start()
}

// homeProgram has three machines that report to a home.
func homeProgram(home phonehome.Config) program {
	return program{install: installAgents, open: func(w *world) process {
		backend, err := phonehome.New(w.cloud, home)
		w.must(err)
		workers := p.NodeGroupSpec{GroupID: "w", Count: 3, Boot: p.BootSpec{StartSwactorCommand: "agent"}}
		opened := w.openController(p.ControllerConfig{Backend: backend, Shape: p.ClusterShape{RunID: run, Groups: []p.NodeGroupSpec{workers}}})
		opened.handler = backend
		return opened
	}}
}

// standby is a program that has begun to wait for the store some time before any world begins.
func standby(waited time.Duration, count int) program {
	return program{open: func(w *world) process {
		config := p.ControllerConfig{Backend: w.cloud, Shape: p.ClusterShape{RunID: run, Groups: []p.NodeGroupSpec{{GroupID: "w", Count: count}}}}
		core.Root.HostOf(&config).StartedAt = time.Date(2000, 1, 1, 0, 0, 0, 0, time.UTC).Add(-waited)
		return w.openController(config)
	}}
}

var otherHome = phonehome.Config{URL: "https://staging.test/home", Secret: home.Secret}

var originScenarios = []scenario{
	{
		name: "same-origin", program: homeProgram(home).at(original),
		reach: fromReady(3, reportElsewhere), then: expectNoHold, underWay: []string{"rent w/witness-0"},
	},
	{
		name: "copied-store", program: homeProgram(home).at(original), upgraded: new(homeProgram(home).at(elsewhere)),
		reach: fromReady(3, reportElsewhere), then: expectHold(p.HeldUnheard),
	},
	{
		name: "other-home", program: homeProgram(home).at(original), upgraded: new(homeProgram(otherHome).at(original)),
		reach: fromReady(3, reportElsewhere), then: expectHold(p.HeldUnheard),
	},
	{
		name: "restored-backup", program: threeWorkers.at(original), upgraded: new(threeWorkers.at(backup)),
		reach: fromReady(3, restoreBackup), then: expectHold(p.HeldOutdated),
	},
	{
		name: "resumed-backup", program: threeWorkers.at(original), upgraded: new(threeWorkers.at(backup)),
		reach: fromReady(3, resumeBackup), then: expectNoHold,
	},
	{
		name: "proven-move", program: manager.at(original), upgraded: new(manager.at(elsewhere)),
		reach: proveMove, then: followProof, underWay: []string{"rent web/witness-0"},
	},
	{
		name: "deployed-by-a-standby", program: standby(time.Hour, 3).at(partlyKnown), upgraded: new(standby(2*time.Hour, 1).at(p.Place{Location: "table"})),
		reach: fromReady(3, stay), then: expectNoHold,
	},
	{name: "paused-and-restored", program: manager, reach: restoreDuringPause, then: keepPause},
	{
		name: "dismissed-member", program: quorumProgram.at(original), upgraded: new(quorumProgram.at(backup)),
		reach: fromReady(3, dismissMember), then: keepDismissed,
	},
	{name: "deleted-after-a-takeover", program: manager, reach: deleteInherited, then: destroyLateMachine},
}

// reportElsewhere leaves the snapshot without reports, as if the machines sent them to another service.
func reportElsewhere(w *world) { w.network.connect(nil) }

// expectHold expects that a controller does not act on a higher count.
func expectHold(want p.Hold) func(*world) {
	return func(w *world) {
		w.setCount(4)
		w.wait(30 * time.Minute)
		w.assert(w.controller.Status().Hold == want, "the hold is "+string(want))
		w.expectChanges()
	}
}

func expectNoHold(w *world) {
	w.setCount(4)
	w.await(time.Minute, "the controller acts on a higher count", func() bool { return w.leaseOf("w-3") != "" })
}

// restoreBackup leaves a held controller, whose journal has an order that it has not carried out.
func restoreBackup(w *world) {
	w.moveTo(backup)
	w.setCount(4)
	w.wait(5 * time.Minute)
	w.assert(w.controller.Status().Hold == p.HeldOutdated, "the controller is held")
}

func resumeBackup(w *world) {
	w.moveTo(backup)
	w.must(w.controller.Claim(w.ctx))
	w.must(w.controller.Resume(w.ctx))
	w.wait(10 * time.Minute)
}

// proveMove moves the store of a manager, and kills the process once the machine of one cluster has proven the move. That of
// the other cluster is silent.
func proveMove(w *world) {
	w.reach("heard", clusters.Groups{"web": running("serve", 1, "")})
	w.reach("unheard", clusters.Groups{"web": running("silent", 1, "")})
	w.assert(w.commands().SetSilent(w.startsOf("silent")[0].Key, true), "the machine falls silent")
	w.stop()
	w.store = &stoppingStore{Store: w.store, last: []byte(`"proven"`)}
	w.moveTo(elsewhere)
	w.awaitRecord(5*time.Minute, "cluster/heard/run/shape", `"proven"`)
	reportElsewhere(w)
}

func followProof(w *world) {
	w.wait(3 * time.Minute)
	w.assert(w.get("unheard").Controller.Status().Hold == "", "the proof also releases the other cluster")
}

// restoreDuringPause lets a paused cluster find a machine that its store lacks, which is a second reason for the pause.
func restoreDuringPause(w *world) {
	w.reach("shop", servers("serve"))
	shop := w.get("shop")
	w.must(shop.Controller.Pause(w.ctx))
	w.stop()
	w.cloud.plant(p.ExternalKey{Run: shop.RunID, Node: "web-3", Attempt: 50})
	w.start()
	w.awaitRecord(time.Hour, "cluster/shop/run/shape", `"alsoAsked":true`)
	w.awaitRecord(time.Minute, "cluster/shop/run/shape", `"restores":1`)
}

// keepPause expects that the end of the restore leaves the pause that a person has asked for.
func keepPause(w *world) {
	w.apply("shop", servers("serve"))
	ctx, cancel := context.WithTimeout(w.ctx, time.Hour)
	defer cancel()
	w.must(w.manager().Resume(ctx))
	w.assert(w.get("shop").Controller.Status().Paused, "the cluster stays paused")
}

// plant adds a machine that no process of this world has rented. It runs nothing.
func (c *cloud) plant(key p.ExternalKey) {
	defer c.lock()()
	c.rented = append(c.rented, &machine{Key: key, Lease: "planted", Token: key.Token(), Label: key.Label()})
}

// fourthMember is younger than the others, so they show that it has been in the same quorum.
var fourthMember = p.ExternalKey{Run: run, Node: "w-3", Attempt: 4}

// dismissMember restores a backup that has a member which has left since.
func dismissMember(w *world) {
	w.setCount(4)
	w.awaitReady(4)
	w.wait(2 * time.Minute)
	w.assert(w.keyOf("w-3") == fourthMember, "w-3 has the fourth machine")
	old := w.records()
	w.setCount(3)
	w.awaitChange("destroy w-3 v1")
	w.wait(2 * time.Minute)

	w.stop()
	w.store = new(fakebackend.Store)
	old.commitTo(w.t, w.store)
	w.moveTo(backup)
	w.setCount(3)
	w.must(w.controller.Resume(w.ctx))
	w.awaitRecord(time.Hour, "memo/members/w/state", `"dismissed":4`)
	w.wait(30 * time.Minute)
}

// keepDismissed expects that the member is taken back if it turns up again, because it may have the latest data.
func keepDismissed(w *world) {
	w.cloud.suffer(createsFail)
	w.setCount(4)
	w.cloud.plant(fourthMember)
	w.await(time.Hour, "the member gets its slot back", func() bool { return w.keyOf("w-3") == fourthMember })
	w.expectChanges()
}

// deleteInherited deletes a cluster that an earlier process has had.
func deleteInherited(w *world) {
	w.reach("shop", servers("serve"))
	w.start()
	w.must(w.manager().Delete(w.ctx, "shop"))
	w.awaitDeletion("shop")
	w.assert(lateRun(w.records()) != "", "the run stays on record")
}

// lateRun returns the deleted run that some records have, or "".
func lateRun(r records) p.RunID {
	for _, key := range slices.Sorted(maps.Keys(r)) {
		if run, isLate := strings.CutPrefix(key, "archive/late/"); isLate {
			return p.RunID(run)
		}
	}
	return ""
}

func destroyLateMachine(w *world) {
	w.cloud.plant(p.ExternalKey{Run: lateRun(w.restored), Node: "web-3", Attempt: 4})
	w.await(5*time.Minute, "the machine that an earlier process has rented is destroyed", func() bool { return len(w.cloud.machines()) == 0 })
}

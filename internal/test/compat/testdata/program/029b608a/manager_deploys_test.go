// This file has those snapshots of a manager that were taken in the middle of a deploy.

package compat

import (
	"fmt"
	"net/http"
	"regexp"
	"strings"
	"time"

	p "github.com/swactor/provisioning"
	"github.com/swactor/provisioning/clusters"
	"github.com/swactor/provisioning/members"
	"github.com/swactor/provisioning/status"
)

const (
	webProgram = "cluster/shop/run/memo/members//programs/web/state"
	dbProgram  = "cluster/shop/run/memo/members//programs/db/state"
)

var deployTroubles = []managerTrouble{
	{"lost-canary", loseCanary, holdDeploy, []string{
		webProgram + ` .*"permits":\{"0":\{"release":.*"losses":\{"all":1,"unexcused":1\}`,
		`report .*protocol=2`,
	}},
	{"absent-canary", loseCanaryForGood, keepAbsence, []string{webProgram + ` .*"absent":\d+`}},
	{"failing-canary", deployFailingProgram, keepDeadline, []string{
		webProgram + ` .*"deployedAt":.*"previous":.*"used":true.*"timers":\{"0":\{"attempt":\d+,"failing":`,
	}},
	{"stopping-canary", deployOverSlowStop, keepGrace, []string{
		webProgram + ` .*"grace":\d+.*"excused":true`,
		`report .*kept_change=1`,
	}},
	{"failing-restart", restartIntoFailure, blameRestart, []string{webProgram + ` .*"onlyRestarted":true`}},
	{"rebooted-canary", rebootCanary, keepReboots, []string{webProgram + ` .*"resets":1,"reboots":1`}},
	{"sick-quorum", deployToSickQuorum, keepOldTimers, []string{dbProgram + ` .*"old":true`}},
	{"crashing-program", replaceCrashingProgram, keepPermitsOfTheDown, []string{webProgram + ` .*"wasDown":true`}},
	{"corrected-program", correctProgram, endHalt, []string{webProgram + ` .*"endsHalt":true`}},
	{"troubled-setups", troubleSetups, explainSetups, []string{`report .*phase=setup`, `report .*setup_failed=1`, `report .*setup_waived=1`}},
}

// loseCanary deploys a program that takes its first machine down. The provider refuses to replace that machine.
func loseCanary(w *managerWorld) {
	w.reach("shop", servers("serve"))
	w.refusesCreates.Store(true)
	w.apply("shop", servers(killsMachine))
	w.await(time.Hour, "the slot of the canary asks for a new machine", func() bool { return w.cloud.Calls("web-0", p.CreateLease) > 1 })
}

// holdDeploy expects that the empty slot stays the canary, and that its second loss fails the deploy.
func holdDeploy(w *managerWorld) {
	w.refusesCreates.Store(true)
	time.Sleep(3 * time.Minute)
	w.assert(w.hasTold("order=run"), "the other servers are heard")
	w.assert(!w.hasTold("order=stop"), "the other servers wait for the successor of the canary")

	w.refusesCreates.Store(false)
	w.awaitReason(time.Hour, "shop", "CanariesLost")
	w.assert(len(w.startsOf(killsMachine)) == 1, "the canary that was lost before the upgrade still counts")
	w.assert(!w.hasTold("order=stop"), "the program reaches no other server")
}

// loseCanaryForGood takes the machine of a canary out of service. The provider refuses to destroy it, so the slot gets no other.
func loseCanaryForGood(w *managerWorld) {
	w.reach("shop", servers("serve"))
	w.refusesDestroys.Store(true)
	w.apply("shop", servers(failsChecks))
	w.await(time.Hour, "the canary starts", func() bool { return len(w.startsOf(failsChecks)) > 0 })
	w.assert(w.get("shop").Controller.Lost(w.startsOf(failsChecks)[0].Key.Token(), "it was reclaimed"), "the canary is given up")
	w.awaitRecord(time.Hour, webProgram, `"absent"`)
}

func keepAbsence(w *managerWorld) {
	w.refusesDestroys.Store(true)
	w.awaitRewrite(webProgram, `"absent":`)
}

// deployFailingProgram lets a canary fail its checks for seven of the ten minutes that it has.
func deployFailingProgram(w *managerWorld) {
	w.reach("shop", servers("serve"))
	w.reach("shop", servers("serve-better"))
	w.apply("shop", servers(failsChecks))
	w.await(time.Hour, "the canary starts", func() bool { return len(w.startsOf(failsChecks)) > 0 })
	time.Sleep(7 * time.Minute)
}

// keepDeadline expects that the canary gets only the rest of its time.
func keepDeadline(w *managerWorld) {
	w.awaitReason(6*time.Minute, "shop", "ProgramFails")
	w.assert(!w.hasTold("order=stop"), "the program reaches no other server")
	w.assert(w.cloud.LiveTotal() == 3, "all servers keep their machines")
}

// deployOverSlowStop deploys to spot machines whose command takes long to stop, and which change their hook in turn.
func deployOverSlowStop(w *managerWorld) {
	proxies := func(command, change string) clusters.Groups {
		group := running(command, 3, "")
		group.Machines.Shape.Interruptible = true
		group.RetryPolicy.DrainTimeout = 4 * time.Minute
		group.Members.Program.Change = []string{succeeds, change}
		group.Members.Program.ChangeInTurn = true
		return clusters.Groups{"web": group}
	}
	w.reach("shop", proxies(stopsSlowly, "old"))
	w.apply("shop", proxies("serve", "new"))
	time.Sleep(time.Minute)
}

// keepGrace expects that the canary keeps its time to stop, and that the loss of a spot machine says nothing against the program.
func keepGrace(w *managerWorld) {
	time.Sleep(time.Minute)
	w.assert(w.hasTold("swactor_grace=240"), "the canary keeps its time to stop")
	w.refusesCreates.Store(true)
	w.cloud.Remove("web-0")
	w.awaitRecord(time.Hour, webProgram, `"losses":{"all":1}`)
}

// restartIntoFailure restarts a program whose checks fail from then on.
func restartIntoFailure(w *managerWorld) {
	w.reach("shop", servers(failsWhenRestarted))
	time.Sleep(5 * time.Minute)
	must(w.t, members.Restart(w.ctx, w.get("shop").Controller, "web"))
	time.Sleep(3 * time.Minute)
}

func blameRestart(w *managerWorld) { w.awaitReason(time.Hour, "shop", "RestartFails") }

func rebootCanary(w *managerWorld) {
	deployFailingProgram(w)
	canary := w.startsOf(failsChecks)[0].Key
	w.assert(w.machines.PowerOff(canary) && w.machines.PowerOn(canary), "the canary reboots")
	time.Sleep(3 * time.Minute)
}

func keepReboots(w *managerWorld) { w.awaitRewrite(webProgram, `"resets":1`, `"reboots":1`) }

// deployToSickQuorum changes the program of a quorum whose members all fail their checks.
func deployToSickQuorum(w *managerWorld) {
	w.reach("shop", singleDatabase(3))
	w.breakChecksOf("database")
	time.Sleep(5 * time.Minute)
	w.apply("shop", clusters.Groups{"db": running(failsChecks, 3, members.Quorum)})
	time.Sleep(90 * time.Second)
}

func keepOldTimers(w *managerWorld) { w.awaitRewrite(dbProgram, `"old":true`) }

// replaceCrashingProgram deploys to machines whose commands keep exiting. The new ones run, but do not pass yet.
func replaceCrashingProgram(w *managerWorld) {
	w.apply("shop", servers(fails))
	time.Sleep(5 * time.Minute)
	w.apply("shop", servers(failsChecks))
	time.Sleep(2 * time.Minute)
}

func keepPermitsOfTheDown(w *managerWorld) { w.awaitRewrite(webProgram, `"wasDown":true`) }

// correctProgram replaces a program that has never worked. The release dies before it can end a halt of the rollout.
func correctProgram(w *managerWorld) {
	w.stopCommitsAfter(`"endsHalt"`)
	w.apply("shop", servers(failsChecks))
	time.Sleep(2 * time.Minute)
	w.apply("shop", servers("serve"))
	time.Sleep(time.Second)
}

func endHalt(w *managerWorld) {
	w.await(time.Minute, "the mark is taken away", func() bool { return !strings.Contains(string(w.records()[webProgram]), "endsHalt") })
}

// troubleSetups leaves three machines: one in its setup, one whose setup has failed, and one whose old setup has failed in an undo.
func troubleSetups(w *managerWorld) {
	withSetup := func(setup string) clusters.Groups {
		group := running("serve", 1, "")
		group.Members.Program.Setup = []string{setup}
		return clusters.Groups{"web": group}
	}
	w.reach("waived", withSetup(succeedsOnce))
	w.apply("waived", withSetup("hang"))
	w.await(time.Hour, "the new setup begins", func() bool { return len(w.startsOf("hang")) > 0 })
	w.reach("waived", withSetup(succeedsOnce))
	w.apply("slow", withSetup("hang"))
	w.apply("failed", withSetup(fails))
	time.Sleep(2 * time.Minute)
}

// explainSetups expects that the status tells the three cases apart. Only its sentences show that, so update the patterns when they change.
func explainSetups(w *managerWorld) {
	time.Sleep(2 * time.Minute)
	for name, pattern := range map[string]string{"slow": "setup has not finished", "failed": "setup has exited|exited .* in its setup", "waived": "setup .* (undo|rollback)"} {
		page := facts{}.call(w.t, status.ClustersHandler(w.Manager, 0), "GET", "cluster="+name+"/status.json", http.StatusOK)
		w.assert(regexp.MustCompile(pattern).Match(page), fmt.Sprintf("the status of %s has %q: %s", name, pattern, page))
	}
}

// This file has the scenarios in which a manager is killed in the middle of a deploy.

package stores

import (
	"fmt"
	"net/http"
	"net/http/httptest"
	"regexp"
	"strings"
	"time"

	"github.com/swactor/provisioning/clusters"
	"github.com/swactor/provisioning/fakebackend"
	"github.com/swactor/provisioning/members"
	"github.com/swactor/provisioning/status"
)

const (
	webProgram = "cluster/shop/run/memo/members//programs/web/state"
	dbProgram  = "cluster/shop/run/memo/members//programs/db/state"
)

var deployScenarios = []scenario{
	{name: "lost-canary", program: manager, trouble: createsFail, reach: loseCanary, then: holdDeploy},
	{name: "absent-canary", program: manager, trouble: destroysFail, reach: loseCanaryForGood, then: keepAbsence, underWay: []string{"destroy web-0", "stop web-[12]"}},
	{name: "failing-canary", program: manager, reach: deployFailingProgram, then: keepDeadline},
	{name: "stopping-canary", program: manager, reach: deployOverSlowStop, then: keepGrace, underWay: []string{"stop web-0"}},
	{name: "failing-restart", program: manager, reach: restartIntoFailure, then: blameRestart},
	{name: "rebooted-canary", program: manager, reach: rebootCanary, then: keepReboots},
	{name: "sick-quorum", program: manager, reach: deployToSickQuorum, then: keepOldTimers, underWay: []string{"stop db-0"}},
	{name: "crashing-program", program: manager, reach: replaceCrashingProgram, then: keepPermitsOfTheDown},
	{name: "corrected-program", program: manager, reach: correctProgram, then: endHalt, underWay: []string{"deploy web-?"}},
	{name: "confirmed-ahead", program: manager, reach: resumeInSilence, then: keepConfirmation, underWay: []string{"deploy web-?"}},
	{name: "troubled-setups", program: manager, reach: troubleSetups, then: explainSetups, underWay: []string{"deploy web-0"}},
}

// loseCanary deploys a program that takes its first machine down. The provider refuses to replace that machine.
func loseCanary(w *world) {
	w.reach("shop", servers("serve"))
	w.cloud.suffer(createsFail)
	w.apply("shop", servers(killsMachine))
	w.await(time.Hour, "the slot of the canary asks for a new machine", func() bool {
		canary, _ := w.get("shop").Controller.Explain("web-0")
		return canary.Attempt > 3
	})
	w.wait(10 * time.Second)
}

// holdDeploy expects that the empty slot stays the canary, and that its second loss fails the deploy.
func holdDeploy(w *world) {
	w.wait(3 * time.Minute)
	w.assert(w.network.hasTold("order=run"), "the other servers are heard")
	w.assert(!w.network.hasTold("order=stop"), "the other servers wait for the successor of the canary")

	w.cloud.suffer(noTrouble)
	w.awaitReason(time.Hour, "shop", "CanariesLost")
	w.assert(len(w.startsOf(killsMachine)) == 1, "the canary that was lost before the upgrade still counts")
	w.assert(!w.network.hasTold("order=stop"), "the program reaches no other server")
}

// loseCanaryForGood takes the machine of a canary out of service. The provider refuses to destroy it, so the slot gets no other.
func loseCanaryForGood(w *world) {
	w.reach("shop", servers("serve"))
	w.cloud.suffer(destroysFail)
	w.apply("shop", servers(failsChecks))
	w.awaitStart(failsChecks)
	w.assert(w.get("shop").Controller.Lost(w.startsOf(failsChecks)[0].Key.Token(), "it was reclaimed"), "the canary is given up")
	w.awaitRecord(time.Hour, webProgram, `"absent"`)
}

func keepAbsence(w *world) { w.awaitRewrite(webProgram, `"absent":`) }

// deployFailingProgram lets a canary fail its checks for seven of the ten minutes that it has.
func deployFailingProgram(w *world) {
	w.reach("shop", servers("serve"))
	w.reach("shop", servers("serve-better"))
	w.apply("shop", servers(failsChecks))
	w.awaitStart(failsChecks)
	w.wait(7 * time.Minute)
}

// keepDeadline expects that the canary gets only the rest of its time.
func keepDeadline(w *world) {
	w.awaitReason(6*time.Minute, "shop", "ProgramFails")
	w.assert(!w.network.hasTold("order=stop"), "the program reaches no other server")
	w.assert(len(w.cloud.machines()) == 3, "all servers keep their machines")
}

// deployOverSlowStop deploys to spot machines whose command takes long to stop, and which change their hook in turn.
func deployOverSlowStop(w *world) {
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
	w.wait(time.Minute)
}

// keepGrace expects that the canary keeps its time to stop, and that the loss of a spot machine says nothing against the program.
func keepGrace(w *world) {
	w.wait(time.Minute)
	w.assert(w.network.hasTold("swactor_grace=240"), "the canary keeps its time to stop")
	w.cloud.suffer(createsFail)
	w.cloud.vanish("web-0")
	w.awaitRecord(time.Hour, webProgram, `"losses":{"all":1}`)
}

// restartIntoFailure restarts a program whose checks fail from then on.
func restartIntoFailure(w *world) {
	w.reach("shop", servers(failsWhenRestarted))
	w.wait(5 * time.Minute)
	w.must(members.Restart(w.ctx, w.get("shop").Controller, "web"))
	w.wait(3 * time.Minute)
}

func blameRestart(w *world) { w.awaitReason(time.Hour, "shop", "RestartFails") }

func rebootCanary(w *world) {
	deployFailingProgram(w)
	canary := w.startsOf(failsChecks)[0].Key
	w.assert(w.commands().PowerOff(canary) && w.commands().PowerOn(canary), "the canary reboots")
	w.wait(3 * time.Minute)
}

func keepReboots(w *world) { w.awaitRewrite(webProgram, `"resets":1`, `"reboots":1`) }

// deployToSickQuorum changes the program of a quorum whose members all fail their checks.
func deployToSickQuorum(w *world) {
	w.reach("shop", database(3))
	w.commands().breakChecksOf("database")
	w.wait(5 * time.Minute)
	w.apply("shop", clusters.Groups{"db": running(failsChecks, 3, members.Quorum)})
	w.wait(90 * time.Second)
}

func keepOldTimers(w *world) { w.awaitRewrite(dbProgram, `"old":true`) }

// replaceCrashingProgram deploys to machines whose commands keep exiting. The new ones run, but do not pass yet.
func replaceCrashingProgram(w *world) {
	w.apply("shop", servers(fails))
	w.wait(5 * time.Minute)
	w.apply("shop", servers(failsChecks))
	w.wait(2 * time.Minute)
}

func keepPermitsOfTheDown(w *world) { w.awaitRewrite(webProgram, `"wasDown":true`) }

// correctProgram replaces a program that has never worked. The process dies before it can end a halt of the rollout.
func correctProgram(w *world) {
	w.stopCommitsAfter(`"endsHalt"`)
	w.apply("shop", servers(failsChecks))
	w.wait(2 * time.Minute)
	w.apply("shop", servers("serve"))
	w.wait(time.Second)
}

func endHalt(w *world) {
	w.await(time.Minute, "the mark is taken away", func() bool { return !strings.Contains(string(w.records()[webProgram]), "endsHalt") })
}

// troubleSetups leaves three machines: one in its setup, one whose setup has failed, and one whose old setup has failed in an undo.
func troubleSetups(w *world) {
	withSetup := func(setup string) clusters.Groups {
		group := running("serve", 1, "")
		group.Members.Program.Setup = []string{setup}
		return clusters.Groups{"web": group}
	}
	w.reach("waived", withSetup(succeedsOnce))
	w.apply("waived", withSetup("hang"))
	w.awaitStart("hang")
	w.reach("waived", withSetup(succeedsOnce))
	w.apply("slow", withSetup("hang"))
	w.apply("failed", withSetup(fails))
	w.wait(2 * time.Minute)
}

// explainSetups expects that the status tells the three cases apart. Only its sentences show that, so update the patterns when they change.
func explainSetups(w *world) {
	w.wait(2 * time.Minute)
	for name, pattern := range map[string]string{"slow": "setup has not finished", "failed": "setup has exited|exited .* in its setup", "waived": "setup .* (undo|rollback)"} {
		w.expectInStatus(name, pattern)
	}
}

func (w *world) expectInStatus(cluster, pattern string) {
	w.t.Helper()
	answer := httptest.NewRecorder()
	request := httptest.NewRequest(http.MethodGet, "http://localhost/cluster="+cluster+"/status.json", nil)
	status.ClustersHandler(w.manager(), 0).ServeHTTP(answer, request)
	page := answer.Body.Bytes()
	w.assert(regexp.MustCompile(pattern).Match(page), fmt.Sprintf("the status of %s has %q: %s", cluster, pattern, page))
}

// resumeInSilence ends a restore while no machine is heard. The next process then finds a command that the backup lacks.
func resumeInSilence(w *world) {
	w.reach("shop", servers("serve"))
	older := w.records()
	w.reach("shop", servers("serve-better"))
	w.stop()
	w.store = new(fakebackend.Store)
	older.commitTo(w.t, w.store)
	w.start()
	w.network.connect(nil)
	w.must(w.get("shop").Controller.Pause(w.ctx))
	w.apply("shop", servers("serve-best"))
	w.must(w.manager().Resume(w.ctx))
	w.start()
	w.awaitRecord(time.Minute, webProgram, `"superseded"`)
}

// keepConfirmation expects that the hooks of that command, which the store does not know either, hold nothing.
func keepConfirmation(w *world) {
	w.wait(time.Minute)
	w.assert(!strings.Contains(string(w.records()[webProgram]), `"unknown"`), "no program waits for a confirmation")
}
